"""Tests that run the program."""

import contextlib
import hashlib
import json
import os
import re
import shutil
import socket
import subprocess
import time
import urllib.request
from pathlib import Path

import clouds
import helm_python as helm
from cluster import Authority, Cluster
from releases import BUCKET, CHART, PAGE, SHARED_DIRECTORY, documented, merged, of_kind, render, upgrade

BINARY = Path(os.environ["ROADSTEAD_BIN"])
CA_FILE = {"ca": "/etc/roadstead/files/ca.pem"}


def wait_until(condition, what):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


def test_sizes_and_commands_are_those_of_the_program(directory):
    page = PAGE + (CHART / "templates/NOTES.txt").read_text()
    assert set(re.findall(r"exec [^\n]* -- (\S+)", page)) == {"roadstead"}
    for unit in ("B", "kB", "MB", "GB", "TB", "KiB", "MiB", "GiB", "TiB", "PB", "KB"):
        check = [BINARY, "serve", "--min-free-space", f"1{unit}", "--check-config"]
        is_accepted = subprocess.run(check, cwd=directory, capture_output=True).returncode == 0
        try:
            render(BUCKET | {"config": BUCKET["config"] | {"storage_budget": f"1{unit}"}})
        except helm.HelmError:
            assert not is_accepted, unit
        else:
            assert is_accepted, unit


def test_the_rendered_containers_form_a_cluster(directory):
    with Cluster(directory / "only", {}) as cluster:
        cluster.objects = render(SHARED_DIRECTORY)
        cluster.start_nodes()
        first, second = cluster.start_gateway(), cluster.start_gateway()
        # Each upgrade runs it again.
        for _ in range(2):
            cluster.job().run_to_completion()

        for pod in [*cluster.nodes.values(), first, second]:
            pod.wait_until_ready()
            port = pod.containers[0]["livenessProbe"]["httpGet"]["port"]
            assert [pod.get(port, "/metrics", token)[0] for token in (None, pod.secret("roadstead", "metrics-token"))] == [401, 200], pod.name
        assert first.get("pulls", "/v2/")[0] == 401
        assert second.get("pulls", "/api/v1/upstreams/1", second.secret("roadstead", "admin-token"))[0] == 200
        # Node 1 has lost its volume.
        node = cluster.nodes[1]
        cluster.kill(node)
        shutil.rmtree(node.root / "data/node")
        node.start(node.containers[0])
        node.wait_until_live()
        job = cluster.job()
        assert job.start(job.containers[0]).wait() == 1
        assert "no cluster was initialized" in job.root.with_suffix(".log").read_text()
        # Files of a Secret are readable for a group, which Roadstead advises against for keys.
        assert not any("other users of this machine" in log.read_text() for log in cluster.directory.glob("*.log"))


def test_certificates_of_an_issuer_of_the_user_work(directory):
    with Cluster(directory / "only", {}) as cluster:
        cluster.objects = render(SHARED_DIRECTORY | {"nodes": {"replicas": 1}} | documented("issuer"))
        assert not of_kind(cluster.objects, "Issuer")
        cluster.issue_certificates({("ClusterIssuer", "roadstead"): Authority(directory / "authority")})
        cluster.start_nodes()
        cluster.job().run_to_completion()
        cluster.start_gateway().wait_until_ready()


def test_gateways_use_the_workload_identity_of_gke_and_aks(directory):
    azure = {"azure": {"account": "example", "container": "images"} | CA_FILE}
    with clouds.Cloud(directory) as cloud, Cluster(directory / "only", cloud.dns, clouds.aks) as cluster:
        for storage, expected in [
            ({"gcs": {"bucket": "images"} | CA_FILE}, ("storage.googleapis.com", "Bearer of-google")),
            (azure, ("example.blob.core.windows.net", "Bearer of-client")),
        ]:
            annotations = {"azure.workload.identity/client-id": "client"}
            cluster.objects = render({"config": {"storage": storage}, "filesSecret": "files", "serviceAccountAnnotations": annotations})
            cluster.add_secret("files", {"ca.pem": cloud.ca})
            cluster.start_gateway()
            wait_until(lambda: expected in cloud.authorizations, f"{expected} is received")
    # The container of another region needs the identity too.
    objects = render(merged(BUCKET, {"config": {"storage": {"regions": {"us": azure}}}}))
    assert "azure.workload.identity/use" in objects["Deployment", "roadstead-gateway"]["spec"]["template"]["metadata"]["labels"]


# ------------------------------------------------------------------------------------------------ two regions


@contextlib.contextmanager
def server(directory, address, port, program, *arguments):
    """Runs a program that was built with roadstead-loadtest, and yields its URL."""

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((address, port)) == 0

    command = [os.path.join(os.path.dirname(os.environ["ROADSTEAD_LOADTEST_BIN"]), program), *arguments, "--listen", f"{address}:{port}"]
    with open(directory / f"{program}.log", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_until(is_listening, f"{arguments[0]} listens")
            yield f"http://{address}:{port}"
        finally:
            process.kill()


def pull(gateway, image):
    """Returns the digests of the image's blobs."""

    def get(path):
        status, body = gateway.get("pulls", f"/v2/virtual_registries/container/1/{image}/{path}", gateway.secret("roadstead", "admin-token"))
        assert status == 200, f"{gateway.name}: {path}: {status} {body}"
        return body

    manifest = json.loads(get("manifests/1"))
    digests = [blob["digest"] for blob in [manifest["config"], *manifest["layers"]]]
    for digest in digests:
        assert digest == "sha256:" + hashlib.sha256(get(f"blobs/{digest}")).hexdigest()
    return digests


def copy_secrets(source, target):
    """With the names and the filter of the page."""
    names, jq = re.search(r"get secret ([\w -]+) -o json \|\s+jq '(.*?)'", PAGE).groups()
    secrets = json.dumps({"items": [source.objects["Secret", name] for name in names.split()]})
    for secret in json.loads(subprocess.check_output(["jq", jq], input=secrets, text=True))["items"]:
        target.objects["Secret", secret["metadata"]["name"]] = secret


def test_two_releases_are_two_regions_of_one_cluster(directory):
    """Follows the page. The gateways of eu get their credentials by IRSA, those of us by Pod Identity."""
    for region in ("eu", "us"):
        (directory / f"buckets/roadstead-{region}").mkdir(parents=True)
    with (
        clouds.Cloud(directory) as cloud,
        server(directory, cloud.address, 9000, "test-bucket", directory / "buckets", "--access-key", clouds.ACCESS_KEY, "--secret-key", clouds.SECRET_KEY) as s3,
        server(directory, cloud.address, 5000, "roadstead-loadtest", "upstream", "--image", "team/a:1=1:2MiB,1MiB", "--image", "team/b:1=2:2MiB,1MiB") as upstream,
        Cluster(directory / "eu", cloud.dns, clouds.irsa) as eu,
        Cluster(directory / "us", cloud.dns, clouds.pod_identity) as us,
    ):

        def install(cluster, values):
            bucket = {"s3": {"endpoint": s3, "allow_http": True} | CA_FILE}
            storage = bucket | {"regions": dict.fromkeys(values["config"]["storage"]["regions"], bucket)}
            config = {"storage": storage, "upstream": [{"name": "test", "url": upstream}], "allow_upstream_networks": [f"{cloud.address}/32"]}
            secrets = {key: o for key, o in cluster.objects.items() if key[0] == "Secret"}
            cluster.objects = secrets | upgrade(secrets, merged(values, {"config": config, "filesSecret": "files"}))
            cluster.add_secret("files", {"ca.pem": cloud.ca})

        def members():
            status = json.loads(eu.nodes[1].execute("cluster", "status", "--json"))
            return {node["address"]: node["voter"] for node in status["nodes"]}

        def pull_and_store(gateway, region, image):
            digests = pull(gateway, image)
            stored = directory / f"buckets/roadstead-{region}/sha256"
            wait_until(lambda: all(any(stored.glob(f"{digest[7:]}.*")) for digest in digests), f"{image} is stored in {region}")
            # Other regions learn of an object when it is recorded in the metadata.
            token = gateway.secret("roadstead", "metrics-token")
            wait_until(lambda: re.search(rb"(?m)^roadstead_unrecorded\S* 0$", gateway.get("gateway-admin", "/metrics", token)[1]), "it is recorded")
            return digests

        # An existing release, whose nodes are not reachable yet.
        install(eu, documented("eu") | {"nodes": {}})
        eu.start_nodes()
        in_eu = eu.start_gateway()
        eu.job().run_to_completion()
        in_eu.wait_until_ready()
        digests = pull_and_store(in_eu, "eu", "team/a")

        # The load balancers and their records appear after the nodes have restarted.
        install(eu, documented("eu"))
        eu.start_nodes()
        eu.create_load_balancers()
        eu.job().run_to_completion()
        voters = dict.fromkeys(documented("us")["join"]["nodes"], True)
        wait_until(lambda: members() == voters, "the nodes have their new addresses")

        copy_secrets(eu, us)
        install(us, documented("us"))
        in_us = us.start_gateway()
        in_us.wait_until_ready()
        pull_and_store(in_us, "us", "team/a")
        digests += pull_and_store(in_us, "us", "team/b")

        install(us, merged(documented("us"), documented("learner")))
        us.start_nodes()
        us.create_load_balancers()
        eu.update_hosts()
        for _ in range(2):
            us.job().run_to_completion()
        us.nodes[101].wait_until_ready()
        assert members() == voters | {"node-101.us.roadstead.example.com:7000": False}
        pull_and_store(in_eu, "eu", "team/b")

        # A gateway starts and serves with the learner alone.
        eu.kill(*eu.pods)
        us.kill(in_us)
        in_us = us.start_gateway()
        in_us.wait_until_ready()
        pull(in_us, "team/a")

        with urllib.request.urlopen(f"{upstream}/_control/counters") as response:
            downloads = json.load(response)["requests"]["blob_get"]
        assert {name.split("@")[1]: count for name, count in downloads.items()} == dict.fromkeys(digests, 1), downloads
