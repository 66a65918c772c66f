"""Starts the example for two regions from what Terraform has rendered, and tests it. Run by ../../aws, in namespaces of its own.

  regions.py DIRECTORY [long]
"""

import base64
import itertools
import json
import os
import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from checks import IS_LONG, WORK, check, equal
from instances import Instance, wait_for
from network import LOAD_BALANCER, UPSTREAM, Link, Region, ip, run
from services import ACCOUNT, S3_CREDENTIALS, S3_SERVER, Cloud
from state import State

HOSTNAME, ROUND_TRIP = os.environ["TF_VAR_hostname"], 0.08
# Each image has other layers. The larger one is uploaded in parts, and large enough for a redirect.
IMAGES = {"first": "100KiB,17MiB", "second": "100KiB,1MiB", "third": "100KiB", "cold-0": "100KiB", "cold-1": "100KiB"}
STATE = State(WORK / "two-regions.json", "first")
METRICS_SECRET, METRICS_TOKEN = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:monitoring/metrics-1", os.urandom(32).hex()
REGISTRIES = "v4/groups/1/-/virtual_registries/container/registries"
NUMBERS = itertools.count()
processes = {}


def start(name, *command):
    with open(WORK / "logs" / name, "a") as log:
        processes[name] = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def kill(name):
    processes[name].kill()
    processes.pop(name).wait()


def start_internet(regions):
    """Docker Hub, the S3 server, and a certificate for the names of AWS and of the load balancers."""
    loadtest, tls = os.environ["ROADSTEAD_LOADTEST_BIN"], WORK / "tls"
    images = [f"--image=library/{name}:1={seed}:{sizes}" for seed, (name, sizes) in enumerate(IMAGES.items(), 1)]
    (WORK / "upstream").mkdir()
    start("upstream", loadtest, "upstream", "--listen", f"{UPSTREAM}:443", "--tls", WORK / "upstream", "--host-name", "registry-1.docker.io", *images)
    for bucket in STATE.all("aws_s3_bucket"):
        (WORK / "s3" / bucket["bucket"]).mkdir(parents=True)
    start("s3", Path(loadtest).with_name("test-bucket"), "--listen", S3_SERVER, "--access-key", S3_CREDENTIALS.access_key, "--secret-key", S3_CREDENTIALS.secret_key, WORK / "s3")
    names = [HOSTNAME, *(f"*.{prefix}{region.name}.amazonaws.com" for region in regions for prefix in ("", "s3."))]
    request = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc")
    tls.mkdir()
    run(*request, "-subj", "/CN=authority", "-keyout", tls / "ca-key.pem", "-out", tls / "ca.crt")
    (tls / "server.pem").write_text(run(
        *request, "-subj", "/CN=server", "-keyout", "-", "-CA", tls / "ca.crt", "-CAkey", tls / "ca-key.pem", "-addext", "basicConstraints=CA:false",
        "-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)))
    wait_for("the upstream", lambda: "ready\n" in (WORK / "logs/upstream").read_text())


def start_load_balancer(region, gateways):
    """HAProxy, with the protocols, ports and health check of the listener and the target group."""
    listener, targets = (STATE.one(kind, region=region.name) for kind in ("aws_lb_listener", "aws_lb_target_group"))
    (health,) = targets["health_check"]
    equal(("TLS", "TLS", "HTTPS"), (listener["protocol"], targets["protocol"], health["protocol"]))
    configuration = WORK / f"haproxy-{region.name}.cfg"
    configuration.write_text("\n".join([
        "global", "maxconn 100", "listen registry", "mode tcp", "timeout connect 10s", "timeout client 5m", "timeout server 5m",
        f"bind {LOAD_BALANCER}:{listener['port']} ssl crt {WORK}/tls/server.pem", f"option httpchk GET {health['path']}",
        f"default-server ssl verify none check inter {health['interval']}s fall {health['unhealthy_threshold']}",
        *(f"server {gateway.id} {gateway.addresses[0]}:{targets['port']}" for gateway in gateways), ""]))
    start(f"haproxy-{region.name}", *region.exec, "haproxy", "-f", configuration)
    wait_for("the load balancer", lambda: subprocess.run([*curl(region), f"https://{HOSTNAME}/readyz"], capture_output=True).returncode == 0)


def curl(region):
    return (*region.exec, "curl", "--fail-with-body", "--silent", "--show-error", "--cacert", WORK / "tls/ca.crt")


def pull(region, image, token=None):
    """Returns the digests of the configuration and the layers."""
    directory = WORK / f"pull-{next(NUMBERS)}"
    run(*region.exec, "skopeo", "--insecure-policy", "copy", "--src-cert-dir", WORK / "tls", "--src-creds", f"user:{token or cloud.secret('admin-token')}",
        f"docker://{HOSTNAME}/virtual_registries/container/1/library/{image}:1", f"dir:{directory}")
    manifest = json.loads((directory / "manifest.json").read_text())
    run("rm", "-r", directory)
    return {blob["digest"]: blob["size"] for blob in (manifest["config"], *manifest["layers"])}


def api(region, path, *options):
    return json.loads(run(*curl(region), "--header", f"PRIVATE-TOKEN: {cloud.secret('admin-token')}", *options, f"https://{HOSTNAME}/api/{path}"))


def wait_until_recorded(region, image):
    """A pull ends before its layers are recorded. Until then, the other region would ask the upstream."""

    def is_recorded():
        stored = api(region, f"v1/explain?registry_id=1&image=library/{image}:1")["stored_images"]
        return stored and all(each["stored_blobs"] == each["blobs"] for each in stored)

    wait_for(f"the records of {image}", is_recorded)


def crossed_once(blobs):
    sent = json.loads(run("curl", "-fsS", "--cacert", WORK / "upstream/ca.pem", "https://registry-1.docker.io/_control/counters"))["bytes"]
    equal(blobs, {digest: sent.get(digest) for digest in blobs})


def change_configuration(region):
    api(region, REGISTRIES, "--json", json.dumps({"name": f"registry-{next(NUMBERS)}"}))


def status(number=2):
    """As the documentation does it."""
    return json.loads(nodes[number].run("bash", "-c", "source /etc/profile.d/roadstead.sh; roadstead cluster status --json"))


def is_complete(number=2):
    current = status(number)
    members = {node["address"]: (node["voter"], node["error"]) for node in current["nodes"]}
    return current["cluster"] == cluster_id and members == {f"{node.addresses[1]}:7000": (each <= 3, None) for each, node in nodes.items()}


def successor(number):
    return Instance(cloud, nodes[number].region, nodes[number].group)


def replace_with_blank_volume(number):
    nodes[number].terminate()
    cloud.delete_volume(nodes[number])
    nodes[number] = successor(number).run_user_data().wait_for_report()
    wait_for("all members", lambda: is_complete(number))


def lose(number):
    nodes[number].terminate(is_sudden=True)
    cloud.delete_volume(nodes[number])


def wait_for_backup(region):
    """The next backup may have begun already. The one after it has all earlier changes."""
    (bucket,) = (WORK / "s3").glob(f"*-images-*-{region.name}")
    for _ in range(2):
        known = set(bucket.glob("backups/*"))
        wait_for("a backup", lambda: set(bucket.glob("backups/*")) - known)


def start_all(instances):
    """Terraform starts them one after the other. This is faster, and no easier."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda instance: instance.run_user_data().wait_for_report(), instances))


def is_denied(instance, expression):
    """Evaluates an expression of the start-up script."""
    script = f"import runpy; eval({expression!r}, runpy.run_path('/usr/local/sbin/roadstead-aws'))"
    return "AccessDenied" in subprocess.run([*instance.exec, "python3", "-c", script], capture_output=True, text=True).stderr


def certificate_of(instance, port):
    """What a listener presents to a new connection."""
    script = f"openssl s_client -connect 127.0.0.1:{port} </dev/null 2>/dev/null | openssl x509"
    return instance.run("bash", "-c", script)


with check("Terraform changes one node at a time, and the gateways after them"):
    stacks = sorted(STATE.all("aws_cloudformation_stack"), key=lambda stack: stack["name"])
    for earlier, later in [*itertools.pairwise(stacks), *((stacks[-1], group) for group in STATE.all("aws_autoscaling_group"))]:
        assert re.sub(r"\[.*?]", "", earlier["_address"]) in later["_after"], f"{later['name']} does not wait for {earlier['name']}"

with check("a destroy begins with the deletion protection, also for the networks and the peering"):
    guard = STATE.one("terraform_data", _address="module.cluster.terraform_data.deletion_protection")
    equal(set(), {re.sub(r"\[.*?]", "", each["_address"]) for each in STATE.resources if each is not guard} - set(guard["_after"]))

with check("the user data fits into 16 KiB"):
    assert max(len(base64.b64decode(template["user_data"])) for template in STATE.all("aws_launch_template")) <= 16384

with check("two regions, with 80 ms between them"):
    os.makedirs("/run/netns", exist_ok=True)
    run("mount", "-t", "tmpfs", "netns", "/run/netns")
    run("sysctl", "net.ipv4.ip_forward=0")
    ip("link set lo up", f"address add {UPSTREAM}/32 dev lo")
    europe, america = regions = [
        Region(index, vpc["region"], vpc["cidr_block"]) for index, vpc in enumerate(sorted(STATE.all("aws_vpc"), key=lambda vpc: vpc["region"]))]
    for region, other in (regions, reversed(regions)):
        equal(3, len(STATE.all("aws_route", region=region.name, destination_cidr_block=str(other.cidr))))
    link = Link(europe, america, ROUND_TRIP)
    start_internet(regions)
    cloud = Cloud(STATE, WORK, regions)
    (WORK / "hosts").write_text(f"{cloud.hosts}{LOAD_BALANCER} {HOSTNAME}\n")
    run("mount", "--bind", WORK / "hosts", "/etc/hosts")
    with europe.entered():
        begun = time.monotonic()
        socket.create_connection((america.endpoint, 443), timeout=30).close()
    assert time.monotonic() - begun >= ROUND_TRIP

with check("an instance does not install a package with another checksum"):
    by_name = {region.name: region for region in regions}
    groups = [(by_name[stack["region"]], stack["name"]) for stack in stacks]
    for group in STATE.all("aws_autoscaling_group"):
        groups += [(by_name[group["region"]], group["name"])] * (group["min_size"] if IS_LONG else 1)
    with ThreadPoolExecutor() as pool:
        instances = list(pool.map(lambda group: Instance(cloud, *group), groups))
    nodes, gateways = dict(enumerate(instances[:4], 1)), instances[4:]
    cloud.package_suffix = b"\n"
    nodes[1].run_user_data()
    wait_for("the error", lambda: "does not have the SHA-256 checksum" in nodes[1].log())
    assert not (nodes[1].root / "usr/bin/roadstead").exists()
    cloud.package_suffix = b""

with check("node 1 creates the cluster and its secrets"):
    nodes[1].wait_for_report()
    cluster_id = status(1)["cluster"]
    equal(4, len(cloud.secrets))

with check("a gateway that cannot start writes the reason to the console"):
    cloud.operator_secrets[METRICS_SECRET] = "short"
    gateways[0].record_console().run_user_data()
    wait_for("the reason", lambda: b"secret_metrics, does not contain a random token" in gateways[0].console)
    cloud.operator_secrets[METRICS_SECRET] = METRICS_TOKEN
    gateways[0].run("systemctl", "restart", "roadstead-aws")

with check("the other nodes join it, one of them as a learner, and the gateways become ready"):
    start_all(instances[1:])
    assert is_complete(), status()
    for region in regions:
        start_load_balancer(region, [gateway for gateway in gateways if gateway.region is region])
    equal(sorted((each.id, each.region.name) for each in gateways), sorted((each["gateway"], each["region"]) for each in status()["gateways"]))

with check("a gateway has the secret of `gateway_secrets`, also from another region"):
    request = ("curl", "--silent", "--insecure", "--output", "/dev/null", "--write-out", "%{http_code}", "https://127.0.0.1:8081/metrics")
    equal(["401", "200"], [gateways[-1].run(*request, "--oauth2-bearer", token) for token in ("other", METRICS_TOKEN)])

for image, (source, target) in (("first", regions), ("second", reversed(regions))):
    with check(f"skopeo pulls in {source.name} and then in {target.name}: each layer leaves the upstream once"):
        blobs = pull(source, image)
        wait_until_recorded(source, image)
        pull(target, image)
        crossed_once(blobs)

with check("only the clients of `redirect_cidrs` download a large layer from S3"):
    pull(europe, "first")
    wait_for("the redirect", lambda: pull(america, "first") and cloud.signed_downloads)
    equal({america.name}, set(cloud.signed_downloads))

with check("without the link, both regions serve cached and new images, and those that only the other one has"):
    pull(europe, "third")
    wait_until_recorded(europe, "third")
    link.is_cut = True
    with ThreadPoolExecutor() as pool:
        list(pool.map(pull, [*regions, *regions, america], ["first", "first", "cold-0", "cold-1", "third"]))
    assert status()["nodes"][3]["error"], "the learner is still reachable"
    change_configuration(europe)

with check("with the link, the second region changes the configuration again"):
    link.is_cut = False
    wait_for("the learner", is_complete)
    change_configuration(america)

with check("a new instance of node 1 waits for the volume, and takes the place of the old one"):
    new = successor(1).run_user_data()
    wait_for("the refusal", lambda: "VolumeInUse" in new.log())
    nodes[1].run("touch", "/var/lib/private/roadstead/mark")
    nodes[1].terminate()
    nodes[1] = new.wait_for_report()
    new.run("test", "-e", "/var/lib/private/roadstead/mark")
    assert is_complete(1), status(1)

with check("the daily job renews the certificates of a node and of a gateway without a restart"):
    for instance, port in ((nodes[2], 7000), (gateways[-1], 7100)):
        equal("active\n", instance.run("systemctl", "is-active", "roadstead-renew.timer"))
        before = certificate_of(instance, port)
        instance.run("systemctl", "start", "roadstead-renew.service")
        wait_for("the new certificate", lambda: certificate_of(instance, port) != before)

if IS_LONG:
    for number in (2, 3, 4):
        with check(f"node {number} is replaced, and pulls and changes work meanwhile"):
            nodes[number].terminate()
            for region in regions:
                change_configuration(region)
                pull(region, "first")
            nodes[number] = successor(number).run_user_data().wait_for_report()
            assert is_complete(number), status(number)

    with check("node 2 joins again with a blank volume"):
        replace_with_blank_volume(2)

    with check("a node starts again after it has lost what a reboot loses"):
        nodes[3].run("bash", "-ec", f"""systemctl stop roadstead-aws roadstead-node; umount /var/lib/private/roadstead; rm -r /run/roadstead
                                        ip address delete {nodes[3].addresses[1]}/32 dev lo; systemctl start roadstead-aws""")
        wait_for("the second report", lambda: nodes[3].log().count("report_ready: done") == 2)
        assert is_complete(3), status(3)

    with check("no pull fails while a gateway is terminated"), ThreadPoolExecutor() as pool:
        terminated = pool.submit(gateways[0].terminate)
        while not terminated.done():
            pull(gateways[0].region, "first")
        terminated.result()

with check("a gateway takes no file name from a secret"):
    arn = next(arn for arn in cloud.secrets if "/gateway-certificate-" in arn)
    cloud.secrets[arn] = json.dumps(json.loads(cloud.secrets[arn]) | {"../planted": "text"})
    gateways[-1].run("bash", "-ec", "/usr/local/sbin/roadstead-aws renew; test ! -e /run/planted")

with check("the IAM policies allowed every call. They refuse the key of the authority to a gateway, and the secret key and the bucket to a node"):
    equal([], cloud.denied)
    assert is_denied(gateways[-1], "read_secret('authority')")
    assert is_denied(nodes[1], "read_secret('secret-key')")
    assert is_denied(nodes[1], f"aws('s3').list_objects_v2(Bucket='roadstead-images-{ACCOUNT}-{europe.name}')")
    cloud.denied.clear()

with check("a gateway that the bucket refuses holds up an instance refresh, but joins the group otherwise"):
    cloud.refreshes = ["InProgress", "Successful"]
    new = Instance(cloud, gateways[-1].region, gateways[-1].group)
    new.statements = [each for each in new.statements if each["Sid"] != "WriteOwnRegion"]
    new.run_user_data()
    wait_for("the refusal", lambda: "the credentials lack a permission" in new.log().partition("check_storage: trying again")[2])
    assert not new.is_reported
    cloud.refreshes = ["Failed", "Successful"]
    new.wait_for_report().terminate(is_sudden=True)
    cloud.denied.clear()

with check("all instances, volumes and secrets are lost but the secret key, and the upstream is down"):
    token = api(europe, "v1/tokens", "--json", json.dumps({"name": "job", "group_id": 1, "role": "reader"}))["token"]
    registries = api(europe, REGISTRIES)
    wait_for_backup(europe)
    for gateway in (each for each in gateways if each in cloud.instances):
        gateway.terminate(is_sudden=True)
    for number in nodes:
        lose(number)
    cloud.secrets = {arn: value for arn, value in cloud.secrets.items() if "/secret-key-" in arn}
    kill("upstream")
    kill(f"haproxy-{europe.name}")

with check("with `restore`, new instances have the configuration, accept the token, and serve the cached images"):
    cloud.state = State(WORK / "two-regions.json", "restore")
    nodes = {number: successor(number) for number in nodes}
    gateway = Instance(cloud, europe, gateways[0].group)
    start_all([*nodes.values(), gateway])
    cluster_id = status()["cluster"]
    assert is_complete(), status()
    start_load_balancer(europe, [gateway])
    equal(registries, api(europe, REGISTRIES))
    for image in ("first", "third"):
        pull(europe, image, token)
    equal([], cloud.denied)

with check("with a blank volume, node 1 joins the cluster and creates no second one, even if `restore` is still set"):
    secrets = {name: cloud.secret(name) for name in ("authority", "secret-key", "admin-token")}
    replace_with_blank_volume(1)
    equal([1, 2, 3, 4], sorted(node["node"] for node in status(1)["nodes"]))
    equal(secrets, {name: cloud.secret(name) for name in secrets})

if IS_LONG:
    with check("a restore works while the leader, a learner and a gateway of the previous cluster still run"):
        wait_for_backup(europe)
        leader = status()["leader"]
        lose(1)
        lose({2: 3, 3: 2}[leader])
        for number in nodes:
            if nodes[number] in cloud.instances:
                lose(number)
            nodes[number] = successor(number).run_user_data().wait_for_report()
        previous, cluster_id = cluster_id, status()["cluster"]
        assert cluster_id != previous and is_complete(), status()
        wait_for("the gateway", lambda: status()["gateways"])
        change_configuration(europe)
        pull(europe, "first", token)

with check("the home region is lost, and the learner has a token that is in no backup"):
    kill(f"haproxy-{america.name}")
    survivor = Instance(cloud, america, gateway.group).run_user_data().wait_for_report()
    start_load_balancer(america, [survivor])
    token = api(europe, "v1/tokens", "--json", json.dumps({"name": "late", "group_id": 1, "role": "reader"}))["token"]
    wait_for("the learner", lambda: len({node["applied"] for node in status()["nodes"]}) == 1)
    link.is_cut = True
    kill(f"haproxy-{europe.name}")
    for instance in (gateway, nodes[1], nodes[2], nodes[3]):
        instance.terminate(is_sudden=True)
    for backup in (WORK / "s3").glob("*/backups"):
        run("rm", "-r", backup)
    pull(america, "first", token)

with check("node 1 restores the learner's volume in the second region, and no pull fails meanwhile"), ThreadPoolExecutor() as pool:
    # What ../../../deploy/terraform/aws/lost-region does.
    learner_volume = cloud.state.one("aws_ebs_volume", region=america.name)["id"]
    cloud.state = State(WORK / "two-regions.json", "promoted")
    cloud.devices[cloud.state.one("aws_ebs_volume", tags={"Name": "roadstead-node-1-metadata"})["id"]] = cloud.devices[learner_volume]
    cloud.secrets = {arn.replace(europe.name, america.name): value for arn, value in cloud.secrets.items()}
    cloud.operator_secrets = {METRICS_SECRET.replace(europe.name, america.name): METRICS_TOKEN}

    def promote():
        nodes.pop(4).terminate()
        for number in nodes:
            nodes[number] = Instance(cloud, america, nodes[number].group).run_user_data().wait_for_report()

    promoted = pool.submit(promote)
    while not wait([promoted], timeout=1).done:
        pull(america, "first", token)
    promoted.result()
    previous, cluster_id = cluster_id, status()["cluster"]
    assert cluster_id != previous and is_complete(), status()
    equal(["lost+found", "node"], nodes[1].run("ls", "/var/lib/private/roadstead").split())

with check("the running gateway uses the new voters, and they renew its certificate"):
    wait_for("the gateway", lambda: survivor.id in [each["gateway"] for each in status()["gateways"]])
    change_configuration(america)
    before = certificate_of(survivor, 7100)
    survivor.run("systemctl", "start", "roadstead-renew.service")
    wait_for("the new certificate", lambda: certificate_of(survivor, 7100) != before)

with check("the lost region returns with a learner and a new gateway, which accepts a token of the new home region"):
    token = api(america, "v1/tokens", "--json", json.dumps({"name": "promoted", "group_id": 1, "role": "reader"}))["token"]
    cloud.state, link.is_cut = State(WORK / "two-regions.json", "returned"), False
    # Terraform also opens the security group of the running voters to the region.
    for node in nodes.values():
        node.apply_security_group()
    nodes[4], gateway = Instance(cloud, europe, "roadstead-node-4"), Instance(cloud, europe, gateway.group)
    start_all([nodes[4], gateway])
    assert is_complete(), status()
    start_load_balancer(europe, [gateway])
    pull(europe, "first", token)
    equal([], cloud.denied)
