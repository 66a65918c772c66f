"""A release on the Kubernetes of kubernetes.sh, with its bucket and its upstream. This process runs on the cluster's machine."""

import contextlib
import hashlib
import json
import os
import re
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from releases import CHART, PAGES, merged

KUBERNETES_DIR = Path(os.environ["KUBERNETES_DIR"])
PROGRAMS = Path(os.environ["ROADSTEAD_BIN"]).parent
# The address of the machine, for pods.
MACHINE = "10.244.0.1"
UPSTREAM = {"name": "hub", "url": f"http://{MACHINE}:5000", "stands_for": "docker.io"}
IMAGE = "library/busybox:1.37"
SMALL = {"resources": {"requests": {"cpu": "10m", "memory": "64Mi", "ephemeral-storage": "1Mi"}}}
BUCKET = {"bucket": "images", "region": "test", "endpoint": f"http://{MACHINE}:9000", "allow_http": True}
BUCKET |= {"access_key_id": "key", "secret_access_key_file": "/etc/roadstead/files/bucket"}
VALUES = {
    "image": {"repository": "localhost/roadstead", "tag": "test"},
    "config": {"storage": {"s3": BUCKET}, "upstream": [UPSTREAM], "allow_upstream_networks": [f"{MACHINE}/32"], "drain_delay": "3s"},
    "filesSecret": "files",
    "testImage": IMAGE,
    "gateways": SMALL | {"minReplicas": 1},
    "nodes": SMALL,
}


def run(*command, check=True, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=400, **options)
    assert not (check and result.returncode), f"{command}:\n{result.stdout}{result.stderr}"
    return result


def wait_until(condition, what):
    deadline = time.monotonic() + 180
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)
    return result


@contextlib.contextmanager
def server(port, *command):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((MACHINE, port)) == 0

    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(is_listening, f"{command[0]} listens")
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def bucket_and_upstream(directory):
    """Yields the process of the upstream. It has IMAGE, which can run."""
    for bucket in ("images", "images-us", "images-ap"):
        (directory / "buckets" / bucket).mkdir(parents=True)
    registry = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{directory}/registry"}}, "http": {"addr": f"{MACHINE}:5000"}}
    (directory / "registry.json").write_text(json.dumps(registry))
    s3 = [PROGRAMS / "test-bucket", directory / "buckets", "--listen", f"{MACHINE}:9000", "--access-key", "key", "--secret-key", "secret"]
    with server(9000, *s3), server(5000, "docker-registry", "serve", directory / "registry.json") as upstream:
        archive = KUBERNETES_DIR / "images/localhost_busybox_1.tar"
        run("skopeo", "copy", "--insecure-policy", "--dest-tls-verify=false", f"docker-archive:{archive}", f"docker://{MACHINE}:5000/{IMAGE}")
        yield upstream


class Release:
    """The release `roadstead` in a namespace of its own. Prints its state if the test fails."""

    def __init__(self, directory, values={}, namespace="roadstead"):
        self.directory, self.namespace, self.values = directory, namespace, merged(VALUES, values)

    def __enter__(self):
        self.create_namespace()
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.kubectl("get", "pods,jobs,pvc"), *self.kubectl("events", "--types", "Warning").splitlines()[-10:], sep="\n")
            logs = ["logs", "--selector", "app.kubernetes.io/instance", "--all-containers", "--prefix", "--ignore-errors", "--tail", "15"]
            print(self.kubectl(*logs, check=False))
        self.delete_namespace()

    def create_namespace(self):
        run("kubectl", "create", "namespace", self.namespace)
        self.kubectl("create", "secret", "generic", "files", "--from-literal", "bucket=secret")

    def delete_namespace(self):
        # A namespace that still has pods is checked again only after half of their grace period.
        self.kubectl("delete", "deployments,statefulsets,daemonsets,jobs", "--all")
        self.kubectl("delete", "pods,pvc", "--all", "--grace-period", "1")
        run("kubectl", "delete", "namespace", self.namespace)

    def kubectl(self, *arguments, **options):
        return run("kubectl", "--namespace", self.namespace, *arguments, **options).stdout

    def helm(self, command, *arguments, **options):
        return run("helm", command, "roadstead", *arguments, "--namespace", self.namespace, **options)

    def with_values(self, command, values={}, *arguments, **options):
        """Runs `helm install`, `upgrade` or `template`, with `values` in addition to those of the release."""
        return self.helm(command, CHART, "--values", "-", *arguments, input=json.dumps(merged(self.values, values)), **options)

    def upgrade(self, values={}):
        self.with_values("upgrade", values, "--install")
        self.wait()

    def wait(self):
        """Until the Job is complete and all pods are current."""
        self.kubectl("wait", "job", "--selector", "app.kubernetes.io/component=members", "--for", "condition=Complete", "--timeout", "3m")
        self.kubectl("rollout", "status", "statefulset,deployment,daemonset", "--timeout", "3m")

    def follow_page(self, name, **variables):
        """Runs the commands of the page after `<!-- commands: NAME -->`, and returns their output."""
        commands = re.search(rf"(?s)<!-- commands: {name} -->\n```console\n(.*?)```", PAGES)[1]
        (self.directory / "values.yaml").write_text(json.dumps(self.values))
        script = re.sub(r"(?m)^\$ ", "", commands).replace("$CHART", str(CHART))
        # Each region of the page has a Kubernetes cluster. Here, it has a namespace.
        script = re.sub(r" --(kube-)?context \w+", "", script)
        script = re.sub(r"(-n|--namespace) roadstead\b", rf"\1 {self.namespace}", script)
        environment = os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}"} | variables
        return run("bash", "-euo", "pipefail", "-c", script, cwd=self.directory, env=environment).stdout

    def secret(self, key, name="roadstead"):
        return self.kubectl("get", "secret", name, "--output", f'go-template={{{{index .data "{key}" | base64decode}}}}')

    def url(self):
        return "http://" + self.kubectl("get", "service", "roadstead", "--output", "jsonpath={.spec.clusterIP}")

    def access(self):
        return {"ROADSTEAD_URL": self.url(), "ROADSTEAD_TOKEN": self.secret("admin-token")}

    def roadstead(self, *arguments):
        return json.loads(run(PROGRAMS / "roadstead", *arguments, "--output", "json", env=self.access()).stdout)

    def status(self):
        return json.loads(self.kubectl("exec", "roadstead-node-1", "--", "roadstead", "cluster", "status", "--json"))

    def voters(self):
        return [node["node"] for node in self.status()["nodes"] if node["voter"]]


def pull(url, token, prefix="all"):
    """Pulls IMAGE and verifies it. Returns None, or what went wrong. No request is repeated."""
    name, tag = IMAGE.split(":")

    def get(path):
        headers = {"Authorization": f"Bearer {token}", "Accept": "application/vnd.docker.distribution.manifest.v2+json"}
        with urllib.request.urlopen(urllib.request.Request(f"{url}/v2/{prefix}/{name}/{path}", headers=headers), timeout=30) as response:
            return response.read()

    try:
        manifest = json.loads(get(f"manifests/{tag}"))
        for blob in [manifest["config"], *manifest["layers"]]:
            assert blob["digest"] == "sha256:" + hashlib.sha256(get(f"blobs/{blob['digest']}")).hexdigest()
    except urllib.error.HTTPError as error:
        return f"{error.code} {error.read().decode()}"
    except Exception as error:
        return repr(error)
    return None


@contextlib.contextmanager
def loop_of_pulls(url, token):
    """Fails if a pull fails meanwhile."""
    results, done = [], threading.Event()

    def loop():
        while not done.wait(0.1):
            results.append(pull(url, token))

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    failures = [result for result in results if result]
    assert results and not failures, f"{len(failures)} of {len(results)} pulls failed: {failures[:5]}"
    print(f"           {len(results)} pulls, none failed")
