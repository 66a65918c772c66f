"""Runs the cases of `.ci/tolerance`."""

import base64
import contextlib
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

from cases import all_cases, leaf, root
from issue import AUTHORITY, Certificate
from server import TAGS, Case, Server

BINARY = os.path.abspath(os.environ["ROADSTEAD_BIN"])
PULL = "virtual_registries/container/1"
results = []


def report(title: str, is_right: bool, detail: str = "") -> None:
    results.append(is_right)
    print(f"   ok      {title}" if is_right else f"   FAILED  {title}\n           {detail[-900:]}", flush=True)


def eventually(condition, seconds: int = 30) -> bool:
    deadline = time.monotonic() + seconds
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.02)
    return bool(condition())


class Roadstead(contextlib.AbstractContextManager):
    def __init__(self, settings: str = "", upstream: str = "127.0.0.1:1", scheme: str = "http", **environment):
        self.folder = Path(tempfile.mkdtemp(dir=".")).absolute()
        with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_server(("127.0.0.1", 0)) as admin:
            self.host, admin_host = (f"127.0.0.1:{one.getsockname()[1]}" for one in (listener, admin))
        self.url = f"{scheme}://{self.host}"
        (self.folder / "serve.toml").write_text(settings)
        command = [BINARY, "serve", "--config", "serve.toml", "--data-dir", "data", "--upstream", f"one=https://{upstream}"]
        command += ["--listen", self.host, "--admin-listen", admin_host, "--allow-upstream-network", "127.0.0.0/8"]
        with open(self.folder / "log", "w") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log, env=os.environ | environment)

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()

    def log(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def token(self) -> str:
        return (self.folder / "data/admin-token").read_text().strip()

    def send(self, path: str, method: str = "GET", body: dict | None = None, headers: dict | None = None) -> tuple[int, str]:
        headers = {"PRIVATE-TOKEN": self.token(), "Content-Type": "application/json"} if body else headers or {}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=UNVERIFIED) as response:
                return response.status, ""
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except OSError as error:
            return 0, str(error)

    def ready(self) -> "Roadstead":
        assert eventually(lambda: self.send("/v2/")[0] in (200, 401)), self.log()
        return self

    def pulls(self) -> bool:
        return self.ready().send(f"/v2/{PULL}/team/app/manifests/1")[0] == 200


UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def skopeo(image: str, *options: str) -> str | None:
    """Reads the manifest, the configuration and all tags. Returns the error."""
    result = subprocess.run(["skopeo", "inspect", *options, f"docker://{image}:1"], capture_output=True, timeout=60)
    if result.returncode != 0:
        return result.stderr.decode(errors="replace").strip()
    return None if json.loads(result.stdout)["RepoTags"] == TAGS else "tags are missing"


def compare(case: Case, roadstead: Roadstead) -> None:
    server = Server(case)
    trusted = "".join(certificate.pem for certificate in case.trusted)
    Path("trusted/ca.crt").write_text(trusted)
    direct = skopeo(f"{server.host}/team/app", "--cert-dir", "trusted")
    logged = len(roadstead.log())
    status, error = roadstead.send("/api/v1/upstreams/1", "PATCH", {"url": f"https://{server.host}", "ca": trusted})
    if status == 200:
        error = skopeo(f"{roadstead.host}/{PULL}/team/app-{len(results)}", "--tls-verify=false")
    if case.error and error:
        is_right = eventually(lambda: case.error in roadstead.log()[logged:] + error, seconds=2)
    else:
        is_right = not case.error and not error and bool(server.requests)
    agrees = bool(direct) == bool(error)
    verdict = ("refused" if error else "accepted") + ("" if agrees else ", unlike skopeo")
    warning = next((line for line in roadstead.log()[logged:].splitlines() if " INFO " not in line), "")
    detail = f"log: {warning[-400:]}\n           through Roadstead: {str(error)[-200:]}\n           direct: {str(direct)[-200:]}"
    report(f"{case.title}: {verdict}", is_right and (agrees or not case.is_as_skopeo), detail)
    if "pin the server" in roadstead.log()[logged:]:
        roadstead.send("/api/v1/upstreams/1", "PATCH", {"ca": case.chain[0].pem})
        error = skopeo(f"{roadstead.host}/{PULL}/team/app-{len(results)}", "--tls-verify=false")
        report(f"{case.title}: accepted when pinned", not error, f"{error}\n{roadstead.log()[logged:]}")


def other_settings() -> None:
    """Every setting that takes an authority accepts a self-signed certificate on P-521."""
    certificate = leaf(None, AUTHORITY, kind="P-521")
    ca = certificate.path
    server = Server(Case("", [certificate], []))

    def is_requested(part: str) -> bool:
        return eventually(lambda: any(part in target for target in server.requests))

    with Roadstead(f'upstream_ca = "{ca}"', server.host) as roadstead:
        report("upstream_ca", roadstead.pulls(), roadstead.log())
        roadstead.send("/api/v1/gitlab", "PUT", {"url": f"https://{server.host}", "rules": [{"project": "**", "group_id": 1, "role": "reader"}]})
        issuer = f"https://{server.host}"
        roadstead.send("/api/v1/identity_providers", "POST", {"name": "ci", "kind": "gitlab", "issuer": issuer, "audience": "a"})
        parts = [{"alg": "RS256", "kid": "1"}, {"iss": issuer, "aud": "a", "sub": "job", "exp": int(time.time()) + 600}, "signature"]
        id_token = b".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=") for part in parts)
        for title, credentials, path in [
            ("GitLab", b"gitlab-ci-token:glcbt-64_token", "/api/v4/job"),
            ("an identity provider", b"oidc:" + id_token, "/.well-known/openid-configuration"),
        ]:
            answer = roadstead.send("/jwt/auth", headers={"Authorization": "Basic " + base64.b64encode(credentials).decode()})
            report(f"upstream_ca for {title}", is_requested(path), str(answer))
    with Roadstead(f'upstream_ca = "{ca}"', "registry.example", HTTPS_PROXY=f"https://{server.host}") as roadstead:
        roadstead.pulls()
        report("upstream_ca for a proxy", is_requested("registry.example:443"), roadstead.log())
    with Roadstead("", server.host, SSL_CERT_FILE=str(ca)) as roadstead:
        report("a self-signed certificate among the authorities of the system", roadstead.pulls(), roadstead.log())
    public = root()
    for title, issued, is_valid in [
        ("an authority of the system", leaf(public), True),
        ("it is refused for another name", Certificate("server", "subjectAltName=DNS:example.com", by=public), False),
    ]:
        with Roadstead("", Server(Case("", [issued], [])).host, SSL_CERT_FILE=str(public.path)) as roadstead:
            report(title, roadstead.pulls() == is_valid, roadstead.log())
    flat = Certificate("root", AUTHORITY + ",pathlen:0")
    middle = Certificate("middle", AUTHORITY, by=flat)
    for_clients = root("extendedKeyUsage=clientAuth")
    for title, chain, authority in [("path length", [leaf(middle), middle], flat), ("purpose", [leaf(for_clients)], for_clients)]:
        with Roadstead("", Server(Case("", chain, [])).host, SSL_CERT_FILE=str(authority.path)) as roadstead:
            report(f"the {title} of an authority of the system applies", not roadstead.pulls(), roadstead.log())
    other = Certificate("other", "basicConstraints=CA:FALSE", "subjectAltName=DNS:other.example")
    with Roadstead("", Server(Case("", [leaf(other)], [])).host, SSL_CERT_FILE=str(other.path)) as roadstead:
        report("the installed certificate of a server signs no other", not roadstead.pulls(), roadstead.log())

    client = Certificate("client")
    tls = {"load_verify_locations": client.path, "verify_mode": ssl.CERT_REQUIRED}
    host = Server(Case("", [certificate], [], tls=tls)).host
    files = f'ca = "{ca}"\nclient_certificate = "{client.path}"\nclient_key = "{client.key}"'
    with Roadstead(f'[[upstream_connection]]\nhost = "{host}"\n{files}', host) as roadstead:
        report("ca of a connection, with a client certificate of version 1", roadstead.pulls(), roadstead.log())

    bucket = f'[storage.s3]\nbucket = "images"\nendpoint = "https://{server.host}"\n'
    keys = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
    with Roadstead(bucket, **keys) as roadstead:
        report("a bucket without ca is refused", eventually(lambda: "set ca in" in roadstead.log()), roadstead.log())
    with Roadstead(f'{bucket}ca = "{ca}"', **keys) as roadstead:
        report("ca of a bucket", is_requested("/images/"), roadstead.log())

    own = leaf(None, AUTHORITY)
    with Roadstead(scheme="https", ROADSTEAD_TLS_CERTIFICATE=str(own.path), ROADSTEAD_TLS_KEY=str(own.key)) as roadstead:
        (roadstead.folder / "docker-credential-roadstead").symlink_to(BINARY)
        environment = {"HOME": str(roadstead.folder), "PATH": str(roadstead.folder), "ROADSTEAD_URL": roadstead.ready().url}

        def run(*command) -> subprocess.CompletedProcess:
            return subprocess.run([BINARY, *command], input=roadstead.token(), capture_output=True, text=True, env=environment)

        result = run("login", "--ca", ca)
        report("login --ca with another certificate is refused", "UnknownIssuer" in result.stderr, result.stderr)
        result = run("login", "--ca", own.path)
        report("login --ca", result.returncode == 0, result.stderr)
        result = run("upstream", "list")
        report("a command after the login", result.returncode == 0, result.stderr)


def main() -> None:
    def is_selected(title: str) -> bool:
        return not sys.argv[1:] or any(word in title for word in sys.argv[1:])

    with tempfile.TemporaryDirectory(prefix="roadstead-tolerance.") as folder, contextlib.chdir(folder):
        os.mkdir("trusted")
        with Roadstead() as roadstead:
            roadstead.ready()
            for case in all_cases():
                if is_selected(case.title):
                    compare(case, roadstead)
        if is_selected("settings"):
            other_settings()
    print(f"\n{sum(results)} passed, {results.count(False)} failed")
    sys.exit(not all(results))


main()
