"""A CI runner's pod on a real Kubernetes, with Roadstead outside the cluster. This process runs on the cluster's machine.

The node and the pod are configured as the guides describe. Their images are assembled from packages, and no controller takes part.
"""

import contextlib
import gzip
import hashlib
import http.server
import json
import os
import re
import subprocess
import threading
import tomllib

import yaml
from installed import PROGRAMS, run, wait_until
from releases import REPOSITORY

GUIDES = ("docs/guides/builders.md", "docs/guides/provision-runners.md", "docs/guides/shared-runners.md")
PAGES = "".join((REPOSITORY / page).read_text() for page in GUIDES)
JOBS = {"glcbt-web": "platform/web", "glcbt-checkout": "shop/checkout"}
ORIGINS_ADDRESS, SERVER_ADDRESS = "10.77.0.2", "10.77.0.3"
ORIGIN_HOSTS = ["registry-1.docker.io", "ghcr.io"]

# Keeps the value of each parameter in a file.
AWS = """#!/bin/bash -eu
file=parameter${4//\\//-}
case $2 in
put-parameter) if [[ $8 == file://* ]]; then cat "${8#file://}"; else echo "$8"; fi >"$file" ;;
get-parameter) cat "$file" ;;
esac
"""

# Each of these scripts fills the folder `root` of an image, after BASE.
BASE = """
    rm -rf root; cp -a $KUBERNETES_DIR/images/busybox root; mkdir -p root/usr/bin
    add_programs() {
        cp "$@" root/usr/bin
        for library in $(ldd "$@" | grep -o '\\s/[^ ]*' | sort -u); do install -D $library root$library; done
    }
"""
# The engine trusts the origins, so that they would log a bypass.
DIND = """
    add_programs $DOCKER_PACKAGES/usr/{bin/docker,sbin/dockerd,sbin/docker-proxy} $(command -v containerd{,-shim-runc-v2} runc)
    install -D {,root/etc/ssl/certs/}origins.pem
"""
DIND_CONFIG = {"Entrypoint": ["sh", "-c", 'exec "$@" --bridge=none --iptables=false --ip6tables=false', "sh"], "Volumes": {"/var/lib/docker": {}}}
RUNNER = """
    add_programs $DOCKER_PACKAGES/usr/bin/docker
    install -D {$DOCKER_PACKAGES,root}/usr/libexec/docker/cli-plugins/docker-buildx
    mkdir -p root/etc root/home/runner/externals
    echo runner:x:1001:1001::/tmp:/bin/sh >root/etc/passwd; echo docker:x:123:runner >root/etc/group
    printf '#!/bin/sh\\nexec sleep 3600\\n' | install /dev/stdin root/home/runner/run.sh
"""


def block_after(marker):
    return re.search(rf"(?s)<!-- {marker} -->\n```\w+\n(.*?)```", PAGES)[1]


class Node:
    """The cluster's machine, with the boot script of the page."""

    def __init__(self, directory):
        self.directory = directory
        self.environment = os.environ | {"PATH": f"{directory}:{PROGRAMS}:{os.environ['PATH']}", "HOME": str(directory)}
        for name, script in {"aws": AWS, "configure-roadstead": block_after("file: boot")}.items():
            (directory / name).write_text(script)
            (directory / name).chmod(0o755)

    def shell(self, script, check=True, **variables):
        return run("bash", "-euo", "pipefail", "-c", script, check=check, cwd=self.directory, env=self.environment | variables)

    def as_admin(self, script):
        token = (self.directory / "roadstead-data/admin-token").read_text().strip()
        return self.shell(script, ROADSTEAD_URL="https://images.example.com", ROADSTEAD_TOKEN=token).stdout

    @contextlib.contextmanager
    def server(self, name, host, command):
        """Runs a command that serves `host` with the certificate NAME.pem, and writes its output to NAME.log."""
        with open(self.directory / f"{name}.log", "a") as log:
            process = subprocess.Popen(command.split(), stdout=log, stderr=log, cwd=self.directory, env=self.environment)
        try:
            probe = f"curl --silent --user-agent roadstead/probe --cacert {name}.pem https://{host}/v2/"
            wait_until(lambda: self.shell(probe, check=False).returncode == 0, f"{host} responds")
            yield process
        finally:
            process.kill()
            process.wait()

    def add_host(self, name, address, hosts):
        """Gives the machine a further address with DNS names, and creates the certificate NAME.pem for them."""
        self.shell(f"""
            ip address replace {address} dev lo
            echo {address} {" ".join(hosts)} >>$KUBERNETES_DIR/hosts
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
                -addext subjectAltName=DNS:{",DNS:".join(hosts)} -keyout {name}.key -out {name}.pem""")

    def publish(self, image, script, config={}):
        """Pushes an image with one layer to the registry behind both origins."""
        layout = self.directory / "image"
        layout.mkdir(exist_ok=True)

        def blob(kind, content):
            digest = hashlib.sha256(content).hexdigest()
            (layout / digest).write_bytes(content)
            return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

        self.shell(f"{BASE}\n{script}\ntar --create --file layer.tar --directory root .")
        layer = (self.directory / "layer.tar").read_bytes()
        settings = {
            "architecture": run("dpkg", "--print-architecture").stdout.strip(),
            "os": "linux",
            "config": {"Env": ["PATH=/bin:/usr/bin"]} | config,
            "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": blob("config.v1+json", json.dumps(settings).encode()),
            "layers": [blob("layer.v1.tar+gzip", gzip.compress(layer, compresslevel=1))],
        }
        (layout / "manifest.json").write_text(json.dumps(manifest))
        self.shell(f"skopeo copy --insecure-policy --dest-tls-verify=false dir:image docker://ghcr.io/{image}")

    def direct_requests(self):
        """What the origins have logged about clients other than Roadstead and `publish`. The node does not trust their certificate."""
        lines = (self.directory / "origins.log").read_text().splitlines()
        return [line for line in lines if re.search(r'HTTP/[\d.]+" \d+|TLS handshake', line) and not re.search('(?i)"(roadstead|skopeo)/', line)]


def commands(name):
    return re.sub(r"(?m)^\$ ", "", block_after(f"commands: {name}"))


@contextlib.contextmanager
def origins_and_roadstead(node):
    """Yields the process of Roadstead. Leaves the node unconfigured."""
    node.add_host("origins", ORIGINS_ADDRESS, ORIGIN_HOSTS)
    node.add_host("server", SERVER_ADDRESS, ["images.example.com"])
    node.environment["ROADSTEAD_CA"] = str(node.directory / "server.pem")
    http = {"addr": f"{ORIGINS_ADDRESS}:443", "tls": {"certificate": "origins.pem", "key": "origins.key"}}
    registry = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{node.directory}/registry"}}, "http": http}
    (node.directory / "registry.json").write_text(json.dumps(registry))
    serve = f"roadstead serve --listen {SERVER_ADDRESS}:443 --tls-certificate server.pem --tls-key server.key"
    serve += f" --upstream-ca origins.pem --allow-upstream-network {ORIGINS_ADDRESS}"

    with node.server("origins", "ghcr.io", "docker-registry serve registry.json"), node.server("server", "images.example.com", serve) as roadstead:
        try:
            yield roadstead
        except Exception:
            print(node.shell("kubectl events; kubectl logs runner --container dind --tail 15", check=False).stdout)
            raise
        finally:
            node.shell("kubectl delete pods --all --grace-period 1; rm -rf /etc/containerd/certs.d/* /etc/docker-in-docker")


def job(script, check=True):
    return run("kubectl", "exec", "runner", "--container", "runner", "--", "sh", "-ec", script, check=check)


def build(base):
    return f"echo FROM {base} | docker build --pull -"


def test_a_docker_in_docker_sidecar_builds_unchanged_names(directory):
    node = Node(directory)
    with origins_and_roadstead(node) as roadstead:
        for image in ("library/alpine:3.20", "library/debian:12", "library/hello-world:latest", "org/tool:1", "library/rotated:1", "library/fallback:1"):
            node.publish(image, f"echo {image} >root/name")
        node.publish("library/docker:28-dind", DIND, DIND_CONFIG)
        node.publish("actions/actions-runner:latest", RUNNER, {"User": "runner"})
        node.as_admin(commands("store") + "roadstead rule create 'deny docker.io/library/hello-world'")

        node.shell(commands("node"))
        report = node.shell(commands("verify")).stdout
        assert " ".join(report.split()).count("a CRI pull") >= 2, report
        template = yaml.safe_load(block_after("values: sidecar"))["template"]
        run("kubectl", "create", "--filename", "-", input=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "runner"}} | template))
        run("kubectl", "wait", "pod/runner", "--for", "condition=Ready", "--timeout", "4m")

        job(r"printf 'FROM debian:12\nCOPY --from=ghcr.io/org/tool:1 /name /tool\n' | docker build --tag app -")
        assert job("docker run --rm app cat /name /tool").stdout == "library/debian:12\norg/tool:1\n"
        for image in ("library/docker:28-dind", "ghcr.io/actions/actions-runner:latest", "library/debian:12", "ghcr.io/org/tool:1"):
            wait_until(lambda: "token:linux-runners" in node.as_admin(f"roadstead image who {image}"), f"the pull of {image} is recorded")

        # Neither the sidecar's builds nor the kubelet get a denied image.
        refused = job(build("hello-world"), check=False)
        assert refused.returncode and "403 Forbidden" in refused.stderr, refused
        run("kubectl", "run", "denied", "--image", "hello-world")
        wait_until(lambda: "403 Forbidden" in run("kubectl", "events", "--for", "pod/denied").stdout, "the kubelet's pull is refused")
        run("kubectl", "delete", "pod", "denied")

        # A new secret reaches the running sidecar. Its builder keeps the settings for the names that it has just used.
        node.as_admin(commands("rotate").replace("token rotate", "token rotate --overlap 0s"))
        wait_until(lambda: job(build("alpine:3.20"), check=False).returncode, "the previous secret is refused")
        node.shell(commands("node"))
        job(build("rotated:1"))

        # In an outage, a new machine is held back only in enforce mode. `--root` gives the script a machine without any files.
        roadstead.kill()
        (directory / "new-machine").mkdir()
        new_machine = "configure-roadstead dind --root new-machine"
        assert node.shell(new_machine, check=False).returncode
        assert job(build("alpine:3.20"), check=False).returncode
        assert node.direct_requests() == []

        node.shell("aws ssm put-parameter --name /roadstead/linux-runners/mode --type String --value fallback --overwrite")
        node.shell(new_machine)
        node.shell(commands("node"))
        job(build("fallback:1"))
        wait_until(node.direct_requests, "the origin has logged the sidecar's pull")


class GitLab(http.server.BaseHTTPRequestHandler):
    """Answers `GET /api/v4/job` for JOBS."""

    def do_GET(self):
        project = JOBS.get(self.headers["job-token"])
        body = json.dumps({"id": 7, "status": "running", "web_url": f"http://{self.headers['host']}/{project}/-/jobs/7"}).encode()
        self.send_response_only(200 if project else 401)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)


def start_job(name, image, job_token):
    """Creates the pull secret and the pod of a job, as GitLab's Kubernetes executor does with the guide's settings."""
    runner = tomllib.loads(block_after("file: kubernetes"))["runners"][0]
    logins = json.loads(runner["environment"][0].removeprefix("DOCKER_AUTH_CONFIG=").replace("$CI_JOB_TOKEN", job_token))["auths"]
    secret = {"kind": "Secret", "type": "kubernetes.io/dockercfg", "stringData": {".dockercfg": json.dumps(logins)}}
    container = {"name": "build", "image": image, "command": ["true"], "imagePullPolicy": runner["kubernetes"]["pull_policy"].title()}
    pod = {"kind": "Pod", "spec": {"restartPolicy": "Never", "imagePullSecrets": [{"name": name}], "containers": [container]}}
    for item in (secret, pod):
        run("kubectl", "create", "--filename", "-", input=json.dumps({"apiVersion": "v1", "metadata": {"name": name}} | item))


def assert_job_passes(name, image, job_token):
    start_job(name, image, job_token)
    run("kubectl", "wait", f"pod/{name}", "--for", "jsonpath={.status.phase}=Succeeded", "--timeout", "2m")


def test_jobs_of_two_teams_pull_an_unchanged_name_with_their_own_tokens(directory):
    node = Node(directory)
    gitlab = http.server.ThreadingHTTPServer(("127.0.0.1", 0), GitLab)
    threading.Thread(target=gitlab.serve_forever, daemon=True).start()

    with origins_and_roadstead(node):
        node.publish("library/python:3.13", "echo python >root/name")
        for group in ("platform", "shop"):
            node.as_admin(f"roadstead sign-in create gitlab-job 'project={group}/**' --issuer http://127.0.0.1:{gitlab.server_port}")
        node.as_admin("roadstead token create linux-runners --out runner.token")
        node.shell(re.search(r"(?m)^\$ (roadstead client-config install containerd .*--no-token.*)", PAGES)[1])

        assert_job_passes("web", "python:3.13", "glcbt-web")
        assert_job_passes("checkout", "python:3.13", "glcbt-checkout")
        for project in JOBS.values():
            wait_until(lambda: f"job:{project}" in node.as_admin("roadstead image who library/python:3.13"), f"the report names {project}")

        # The node has the image by now.
        node.as_admin("roadstead rule create 'deny docker.io/library/python for platform' --yes")
        start_job("web-denied", "python:3.13", "glcbt-web")
        wait_until(lambda: "403 Forbidden" in run("kubectl", "events", "--for", "pod/web-denied").stdout, "the team's pull is refused")
        assert_job_passes("checkout-again", "python:3.13", "glcbt-checkout")
        assert node.direct_requests() == []
