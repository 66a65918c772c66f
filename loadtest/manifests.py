#!/usr/bin/env python3
"""Measures what a cached manifest costs, with wrk, in alternating rounds. Needs Linux, wrk and nginx.

    loadtest/manifests.py ROADSTEAD [--previous ROADSTEAD] [--rounds 12] [--seconds 2]
    sudo loadtest/manifests.py ROADSTEAD --hosts

It compares the server with nginx and with another build, and a team's pull under 1,100 rules with one under none. wrk needs
far less CPU time than the load driver, so it shows small differences that the driver hides.

With --hosts, it compares a server that has 500 automatic upstreams with one that has five. Their stand-in needs a public
address, so the script then moves to network and mount namespaces of its own. That needs root, and openssl.
"""

import argparse
import ctypes
import hashlib
import json
import os
import re
import socket
import statistics
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from urllib.request import Request, urlopen

MEDIA_TYPE = "application/vnd.oci.image.manifest.v1+json"
IMAGE = "library/alpine"
COMPANY_RULES, GROUP_RULES = 1000, 100
PUBLIC_ADDRESS, DOMAIN = "11.0.0.1", "public.example"
HOST_COUNTS, HOSTS_PER_TOKEN = (5, 500), 100


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def descriptor(kind: str, number: int) -> dict[str, object]:
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest_of(bytes([number])), "size": 1}


LAYERS = [descriptor("layer.v1.tar+gzip", number) for number in range(1, 7)]
MANIFEST = json.dumps({"schemaVersion": 2, "mediaType": MEDIA_TYPE, "config": descriptor("config.v1+json", 0), "layers": LAYERS})
DIGEST = digest_of(MANIFEST.encode())


@dataclass
class Server:
    process: subprocess.Popen[bytes]
    port: int

    def cpu_seconds(self) -> float:
        """The CPU time of the process and its children."""
        pid = self.process.pid
        pids = [str(pid), *Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
        ticks = (Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13] for pid in pids)
        return sum(int(user) + int(system) for user, system in ticks) / os.sysconf("SC_CLK_TCK")


@dataclass
class Load:
    """One row of the result. The first load of a workload is the one that the others are compared with."""

    workload: str
    name: str
    server: Server
    path: str
    headers: dict[str, str] = field(default_factory=dict)
    rates: list[float] = field(default_factory=list)
    microseconds: list[float] = field(default_factory=list)

    def run(self, seconds: int) -> None:
        url, headers = f"http://127.0.0.1:{self.server.port}{self.path}", {"Accept": MEDIA_TYPE, **self.headers}
        urlopen(Request(url, headers=headers)).close()

        command = ["wrk", "-t1", "-c64", f"-d{seconds}s", *(f"-H{name}: {value}" for name, value in headers.items()), url]
        before = self.server.cpu_seconds()
        output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        used = self.server.cpu_seconds() - before

        counted = re.search(r"(\d+) requests in", output)
        if not counted or "Non-2xx" in output:
            raise SystemExit(f"{self.name} has failed:\n{output}")
        self.rates.append(int(counted[1]) / seconds)
        self.microseconds.append(used / int(counted[1]) * 1e6)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def start(stack: ExitStack, port: int, command: list[str], directory: Path) -> Server:
    environment = {**os.environ, "TOKIO_WORKER_THREADS": "2"}
    log = stack.enter_context((directory / f"{port}.log").open("w"))
    process = stack.enter_context(subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log))
    stack.callback(process.terminate)

    while process.poll() is None:
        try:
            urlopen(f"http://127.0.0.1:{port}/readyz").close()
            return Server(process, port)
        except OSError:
            time.sleep(0.1)
    raise SystemExit(f"{command[0]} has not started:\n{Path(log.name).read_text()}")


def start_nginx(stack: ExitStack, directory: Path, workers: int, settings: str, locations: str) -> Server:
    port = free_port()
    (directory / f"{port}.conf").write_text(f"""
        worker_processes {workers}; daemon off; pid {port}.pid; events {{ worker_connections 4096; }}
        http {{
            access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000000; open_file_cache max=1000; {settings}
            server {{ listen 127.0.0.1:{port} reuseport; location = /readyz {{ return 200; }} {locations} }}
        }}""")
    return start(stack, port, ["nginx", "-p", str(directory), "-c", f"{port}.conf", "-e", "stderr"], directory)


def start_roadstead(stack: ExitStack, directory: Path, program: str, origin: Server, *options: str) -> Server:
    port = free_port()
    (directory / f"{port}.toml").write_text(f"""
        listen = "127.0.0.1:{port}"
        admin_listen = "127.0.0.1:0"
        data_dir = "{port}"
        allow_upstream_networks = ["127.0.0.0/8"]
        upstream = [{{ name = "hub", url = "http://127.0.0.1:{origin.port}", stands_for = "docker.io" }}]""")
    return start(stack, port, [program, "serve", "--config", f"{port}.toml", *options], directory)


def rules(count: int, host: str) -> list[dict[str, object]]:
    """Rules of the kinds that a company collects, of which a few match the image."""
    forms: list[dict[str, object]] = [
        {"effect": "deny", "image": "docker.io/library/old-N"},
        {"effect": "allow", "image": f"{host}/team-N/**", "teams": ["team-N"]},
        {"effect": "warn", "image": "**/legacy-N"},
        {"effect": "cooldown", "image": "docker.io/*/tool-N", "delay": "1d"},
        {"effect": "allow", "image": "docker.io/**", "teams": ["team-N"]},
    ]
    others = [json.loads(json.dumps(forms[number % len(forms)]).replace("N", str(number))) for number in range(count - 3)]
    matching = [("deny", "**"), ("allow", "docker.io/library/*")]
    return [{"effect": effect, "image": image} for effect, image in matching] + [{"effect": "cooldown", "image": "**", "delay": "3d"}, *others]


def team_load(name: str, server: Server, directory: Path, program: str, rules_of: dict[str, list[dict[str, object]]]) -> Load:
    """Gives a team its own group, and each group its rules."""
    base, admin_token = f"http://127.0.0.1:{server.port}", (directory / str(server.port) / "admin-token").read_text().strip()
    environment = {**os.environ, "ROADSTEAD_URL": base, "ROADSTEAD_TOKEN": admin_token}

    def manage(*arguments: str) -> str:
        return subprocess.run([program, *arguments], env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout

    manage("group", "create", "shop")
    manage("upstream", "link", "hub", "--registry", "shop")
    token = json.loads(manage("token", "create", "ci", "--group", "shop", "--output", "json"))["token"]
    for group, added in rules_of.items():
        headers = {"Authorization": f"Bearer {admin_token}", "Content-Type": "application/json"}
        urlopen(Request(f"{base}/api/v1/groups/{group}/rules", json.dumps({"add": added}).encode(), headers, method="PATCH")).close()
    return Load("a team's tag", name, server, f"/v2/shop_all/{IMAGE}/manifests/3.20", {"Authorization": f"Bearer {token}"})


def enter_own_namespaces() -> None:
    new_network, new_mounts = 0x4000_0000, 0x2_0000
    if ctypes.CDLL(None).unshare(new_network | new_mounts) != 0:
        raise SystemExit("--hosts needs root, to create network and mount namespaces")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def start_public_hosts(stack: ExitStack, directory: Path, locations: str) -> Server:
    """Gives each host below DOMAIN a public address, and a certificate whose authority is ca.pem."""
    names = " ".join(f"host-{number}.{DOMAIN}" for number in range(max(HOST_COUNTS)))
    (directory / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{PUBLIC_ADDRESS} {name}\n" for name in names.split()))
    certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
    for line in [
        "ip link set lo up",
        f"ip address add {PUBLIC_ADDRESS}/32 dev lo",
        "mount --bind hosts /etc/hosts",
        f"{certificate} -subj /CN=authority -keyout ca.key -out ca.pem",
        (
            f"{certificate} -subj /CN=hosts -CA ca.pem -CAkey ca.key -keyout hosts.key -out hosts.pem "
            f"-addext subjectAltName=DNS:*.{DOMAIN} -addext basicConstraints=CA:FALSE"
        ),
    ]:
        subprocess.run(line.split(), cwd=directory, capture_output=True, check=True)

    tls = f"listen {PUBLIC_ADDRESS}:443 ssl; ssl_certificate hosts.pem; ssl_certificate_key hosts.key;"
    return start_nginx(stack, directory, 1, "", f"{tls} {locations}")


def host_loads(count: int, server: Server, directory: Path, program: str) -> list[Load]:
    """Pulls from `count` new hosts, with several tokens because each may create only a part of the upstreams."""
    base, admin_token = f"http://127.0.0.1:{server.port}", (directory / str(server.port) / "admin-token").read_text().strip()
    environment = {**os.environ, "ROADSTEAD_URL": base, "ROADSTEAD_TOKEN": admin_token}
    headers: dict[str, str] = {}
    for number in range(count):
        if number % HOSTS_PER_TOKEN == 0:
            command = [program, "token", "create", f"ci-{number}", "--output", "json"]
            created = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout
            headers = {"Authorization": f"Bearer {json.loads(created)['token']}"}
        urlopen(Request(f"{base}/v2/all/host-{number}.{DOMAIN}/{IMAGE}/manifests/3.20", headers=headers)).close()

    names = {"automatic": f"host-{count - 1}.{DOMAIN}/{IMAGE}", "without host": IMAGE}
    return [Load(workload, f"{count} hosts", server, f"/v2/all/{name}/manifests/3.20", headers) for workload, name in names.items()]


def usual_loads(stack: ExitStack, directory: Path, program: str, previous: str | None, origin: Server) -> list[Load]:
    proxy = f"location / {{ proxy_pass http://127.0.0.1:{origin.port}; proxy_http_version 1.1; proxy_cache all; proxy_cache_valid 200 1d; }}"
    servers = {"nginx": start_nginx(stack, directory, 2, "proxy_cache_path cache keys_zone=all:10m use_temp_path=off;", proxy)}
    for name, build in {"previous": previous, "Roadstead": program}.items():
        if build:
            servers[name] = start_roadstead(stack, directory, build, origin)

    references = {"by tag": "3.20", "by digest": DIGEST}
    loads = [Load(workload, name, server, f"/v2/all/{IMAGE}/manifests/{reference}") for workload, reference in references.items() for name, server in servers.items()]
    many = {"default": rules(COMPANY_RULES, "registry.example.com"), "shop": rules(GROUP_RULES, "shop.example.com")}
    for name, rules_of in {"no rules": {}, "1,100 rules": many}.items():
        loads.append(team_load(name, start_roadstead(stack, directory, program, origin), directory, program, rules_of))
    return loads


def report(loads: list[Load]) -> None:
    print(f"{'WORKLOAD':14}{'SERVER':14}{'REQUESTS/S':>11}{'RATIO':>7}{'CPU µs':>9}{'RATIO':>7}")
    for load in loads:
        first = next(other for other in loads if other.workload == load.workload)
        rate, cpu = statistics.median(load.rates), statistics.median(load.microseconds)
        ratios = rate / statistics.median(first.rates), cpu / statistics.median(first.microseconds)
        print(f"{load.workload:14}{load.name:14}{rate:11,.0f}{ratios[0]:7.2f}{cpu:9.1f}{ratios[1]:7.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures what a cached manifest costs.")
    parser.add_argument("roadstead", type=os.path.abspath)
    parser.add_argument("--previous", type=os.path.abspath, help="another build to compare with")
    parser.add_argument("--hosts", action="store_true", help="compare 500 automatic upstreams with five")
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--seconds", type=int, default=2)
    arguments = parser.parse_args()
    program = arguments.roadstead
    if arguments.hosts:
        enter_own_namespaces()

    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # The workers of nginx may run as another user.
        directory.chmod(0o755)
        manifests = f"location ~ /manifests/ {{ default_type {MEDIA_TYPE}; add_header Docker-Content-Digest {DIGEST}; return 200 '{MANIFEST}'; }}"
        locations = f"location = /v2/ {{ return 200; }} {manifests} location / {{ return 404; }}"
        if arguments.hosts:
            origin, loads = start_public_hosts(stack, directory, locations), []
            for count in HOST_COUNTS:
                loads += host_loads(count, start_roadstead(stack, directory, program, origin, "--upstream-ca", "ca.pem"), directory, program)
        else:
            loads = usual_loads(stack, directory, program, arguments.previous, start_nginx(stack, directory, 1, "", locations))

        for number in range(arguments.rounds):
            print(f"round {number + 1} of {arguments.rounds}", end="\r", flush=True)
            for load in loads:
                load.run(arguments.seconds)
        print()
        report(loads)


if __name__ == "__main__":
    main()
