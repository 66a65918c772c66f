#!/usr/bin/python3
"""Runs Roadstead on an EC2 instance.

  roadstead-aws start   prepares the instance, starts the node or gateway, and tells AWS when it is ready
  roadstead-aws renew   renews the certificates for the cluster

Each step is repeated until it succeeds, and may run again after a reboot.
"""

import functools
import hashlib
import itertools
import json
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import boto3
from botocore.exceptions import ClientError

SETTINGS = json.loads(Path("/etc/roadstead-aws/settings.json").read_text())
# In memory, so that no secret is written to a disk.
RUN = Path("/run/roadstead")
DATA = Path("/var/lib/private/roadstead")
# Marks the volume of a learner. When its region is promoted, node 1 gets this volume, and moves the learner's files to LEARNER_DATA.
LEARNER_ID = DATA / "learner-id"
LEARNER_DATA = DATA / "learner"
SERVICE = f"roadstead-{SETTINGS['role']}"
VALIDITY = "90d"
OTHER_VOTERS = itertools.cycle(SETTINGS.get("voters", []))
# The lifecycle hook of a gateway has timed out by then.
HOOK_DEADLINE = time.monotonic() + 600


def run(*command):
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode != 0:
        raise RuntimeError(f"`{' '.join(map(str, command))}` failed: {result.stderr.strip()}")
    return result.stdout


@functools.cache
def aws(service, region=SETTINGS["region"]):
    # Without credentials, a client would fail for ever.
    session = boto3.Session(region_name=region)
    if session.get_credentials() is None:
        raise RuntimeError("the instance profile has no credentials yet")
    return session.client(service)


def metadata(path):
    def request(path, method, headers):
        url = f"http://169.254.169.254/latest/{path}"
        return urllib.request.urlopen(urllib.request.Request(url, method=method, headers=headers), timeout=5).read().decode()

    token = request("api/token", "PUT", {"X-aws-ec2-metadata-token-ttl-seconds": "60"})
    return request(f"meta-data/{path}", "GET", {"X-aws-ec2-metadata-token": token})


def read_secret_by_arn(arn):
    return aws("secretsmanager", arn.split(":")[3]).get_secret_value(SecretId=arn)["SecretString"]


def read_secret(name):
    return read_secret_by_arn(SETTINGS["secrets"][name])


def read_secret_files(secret, *names):
    """Takes no file name from the secret: an instance that may write it could replace any file of the instances that read it."""
    files = json.loads(read_secret(secret))
    return {name: files[name] for name in names}


def write_secret(name, value):
    aws("secretsmanager").put_secret_value(SecretId=SETTINGS["secrets"][name], SecretString=value)


def has_value(name):
    return bool(aws("secretsmanager").describe_secret(SecretId=SETTINGS["secrets"][name]).get("VersionIdsToStages"))


def write_files(files, group="roadstead-secrets"):
    """Replaces each file atomically, because the running service reads them."""
    for name, content in files.items():
        with tempfile.NamedTemporaryFile("w", dir=RUN, delete=False) as file:
            file.write(content)
        shutil.chown(file.name, group=group)
        os.chmod(file.name, 0o640)
        os.replace(file.name, RUN / name)


def read_files(directory, *names):
    return {name: Path(directory, name).read_text() for name in names}


def install_package():
    if shutil.which("roadstead") and not run("dpkg", "--audit", "roadstead"):
        return
    package = SETTINGS["package"]
    content = aws("s3").get_object(Bucket=package["bucket"], Key=package["key"], VersionId=package["version"])["Body"].read()
    if hashlib.sha256(content).hexdigest() != package["sha256"]:
        raise RuntimeError(f"the package in {package['bucket']} does not have the SHA-256 checksum {package['sha256']}")
    with tempfile.NamedTemporaryFile(suffix=".deb") as file:
        Path(file.name).write_bytes(content)
        run("dpkg", "--install", file.name)


def start_service():
    environment = dict(SETTINGS["environment"])
    if SETTINGS["role"] == "node":
        environment["ROADSTEAD_NODE_ID"] = str(SETTINGS["number"])
    else:
        environment["ROADSTEAD_GATEWAY_ID"] = metadata("instance-id")
        environment["ROADSTEAD_PEER_ADDRESS"] = f"{metadata('local-ipv4')}:7100"
    write_files({"environment": "".join(f"{name}={json.dumps(value, ensure_ascii=False)}\n" for name, value in environment.items())})
    run("systemctl", "start", SERVICE)


def wait_until_ready():
    port = 7001 if SETTINGS["role"] == "node" else 8081
    run("env", f"ROADSTEAD_ADMIN_LISTEN=127.0.0.1:{port}", "roadstead", "healthcheck")


def check_storage():
    """A gateway is ready even if its bucket fails. It may then join the group, but must not replace a working one in an instance refresh."""
    environment = (f"{name}={value}" for name, value in SETTINGS["environment"].items())
    try:
        run("env", *environment, "roadstead", "gateway", "--config", "/etc/roadstead-aws/gateway.toml", "--check-storage")
    except RuntimeError as error:
        refreshes = aws("autoscaling").describe_instance_refreshes(AutoScalingGroupName=SETTINGS["name"])["InstanceRefreshes"]
        if any(refresh["Status"] in ("Pending", "InProgress") for refresh in refreshes):
            raise
        print(f"continuing without the bucket, because no instance refresh is running: {error}", flush=True)


def report_ready():
    instance = metadata("instance-id")
    try:
        if SETTINGS["role"] == "node":
            aws("cloudformation").signal_resource(StackName=SETTINGS["name"], LogicalResourceId="Group", UniqueId=instance, Status="SUCCESS")
        else:
            aws("autoscaling").complete_lifecycle_action(
                AutoScalingGroupName=SETTINGS["name"], LifecycleHookName="ready", InstanceId=instance, LifecycleActionResult="CONTINUE"
            )
    except ClientError as error:
        # AWS does not wait for the report after a reboot, or if the group of a node has replaced a failed instance.
        if error.response["Error"]["Code"] != "ValidationError":
            raise
        # Auto Scaling gives the same answer before the lifecycle hook has begun, and then terminates a gateway that does not report again.
        if SETTINGS["role"] == "gateway" and time.monotonic() < HOOK_DEADLINE:
            raise
        print(f"the report was not expected: {error}", flush=True)


def mount_volume():
    """Fails while the previous instance has the volume. So two instances never run as the same node."""
    if os.path.ismount(DATA):
        return
    device = Path(f"/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_{SETTINGS['volume'].replace('-', '')}")
    if not device.exists():
        aws("ec2").attach_volume(VolumeId=SETTINGS["volume"], InstanceId=metadata("instance-id"), Device="/dev/sdf")
    # blkid exits with 2 if it finds no file system, but also if it cannot read the device.
    with device.open("rb") as volume:
        volume.read(1 << 20)
    if subprocess.run(["blkid", "--probe", device], capture_output=True).returncode == 2:
        run("mkfs.ext4", "-q", device)
    DATA.parent.mkdir(mode=0o700, exist_ok=True)
    DATA.mkdir(exist_ok=True)
    run("mount", "-t", "ext4", device, DATA)
    # The volume may have grown. The node also works if this fails.
    subprocess.run(["resize2fs", device])


def take_address():
    address = SETTINGS["address"]
    interface = f"network/interfaces/macs/{metadata('mac')}"
    if address not in metadata(f"{interface}/local-ipv4s").split():
        aws("ec2").assign_private_ip_addresses(NetworkInterfaceId=metadata(f"{interface}/interface-id"), PrivateIpAddresses=[address])
    # systemd-networkd would remove it from the interface that it manages.
    run("ip", "address", "replace", f"{address}/32", "dev", "lo")


def create_authority():
    if SETTINGS["number"] == 1 and not has_value("authority"):
        with tempfile.TemporaryDirectory(dir=RUN) as directory:
            run("roadstead", "cluster", "tls", "init", "--dir", directory)
            write_secret("authority", json.dumps(read_files(directory, "ca.pem", "ca.key")))


def issue_certificates():
    """Voters also issue the certificate of the gateways, which must not have the key of the authority."""
    with tempfile.TemporaryDirectory(dir=RUN) as directory:
        for name, content in read_secret_files("authority", "ca.pem", "ca.key").items():
            Path(directory, name).write_text(content)
        for role in ("node", "admin", "gateway"):
            run("roadstead", "cluster", "tls", "issue", "--dir", directory, "--role", role, "--valid", VALIDITY)
        write_files(read_files(directory, "ca.pem", "node.pem", "node.key"))
        write_files(read_files(directory, "admin.pem", "admin.key"), group="root")
        if SETTINGS["is_voter"]:
            write_secret("gateway-certificate", json.dumps(read_files(directory, "ca.pem", "gateway.pem", "gateway.key")))


def cluster(node, *arguments):
    files = ("--cluster-ca", RUN / "ca.pem", "--cluster-certificate", RUN / "admin.pem", "--cluster-key", RUN / "admin.key")
    return run("roadstead", "cluster", *arguments, "--node", f"{node}:7000", *files)


def status(node):
    return json.loads(cluster(node, "status", "--json"))


def is_running(node):
    try:
        status(node)
    except RuntimeError:
        return False
    return True


def has_quorum(voter):
    """Counts the voters that answer, because a leader without followers still reports that it leads."""
    try:
        roles = [node["role"] for node in status(voter)["nodes"] if node["voter"]]
    except RuntimeError:
        return False
    return 2 * sum(role in ("leader", "follower", "candidate") for role in roles) > len(roles)


def record_learner():
    if not SETTINGS["is_voter"]:
        LEARNER_ID.write_text(str(SETTINGS["number"]))


def restore(*source):
    node = ("--data-dir", DATA / "node", "--node-id", str(SETTINGS["number"]), "--address", f"{SETTINGS['address']}:7000")
    print(run("roadstead", "cluster", "restore", "--if-empty", *source, *node), flush=True)


def restore_backup():
    bucket, backup = SETTINGS["restore"]["bucket"], SETTINGS["restore"]["backup"]
    with tempfile.TemporaryDirectory(dir=RUN) as directory:
        key, configuration = Path(directory, "secret-key"), Path(directory, "gateway.toml")
        key.touch(0o600)
        key.write_text(read_secret("secret-key"))
        configuration.write_text(f'cluster.secret_key_file = "{key}"\n[storage.s3]\nbucket = "{bucket}"\nregion = "{SETTINGS["region"]}"\n')
        restore("--config", configuration, "--backup", backup)


def restore_learner():
    """Only a running node can write a snapshot, so this starts the learner once more, where no other instance can reach it."""
    snapshot = LEARNER_DATA / "metadata.snapshot"
    options = ("--node-id", LEARNER_ID.read_text(), "--data-dir", LEARNER_DATA / "node", "--listen", "127.0.0.1:7000")
    with subprocess.Popen(["roadstead", "node", "--config", "/etc/roadstead-aws/node.toml", *options]) as learner:
        try:
            while not is_running("127.0.0.1"):
                if learner.poll() is not None:
                    raise RuntimeError("the learner does not start; to use this region's backup instead, apply with restore=newest")
                time.sleep(1)
            snapshot.with_suffix(".snapshot.part").unlink(missing_ok=True)
            cluster("127.0.0.1", "snapshot", "--local", "--out", snapshot)
        finally:
            learner.terminate()
    restore("--snapshot", snapshot)


def restore_metadata():
    """Restores a backup if the variable `restore` is set, and otherwise the learner's metadata if this voter has a learner's volume.

    Changes neither the data of a voter nor a cluster that works, in case `restore` is left set.
    """
    is_promoted = SETTINGS["is_voter"] and LEARNER_ID.exists()
    if not (is_promoted or SETTINGS["restore"]):
        return
    if is_promoted and not (LEARNER_DATA / "node").exists():
        LEARNER_DATA.mkdir(mode=0o700, exist_ok=True)
        (DATA / "node").mkdir(exist_ok=True)
        (DATA / "node").rename(LEARNER_DATA / "node")

    if any(map(has_quorum, SETTINGS["voters"])):
        print("nothing is restored, because the other voters have a quorum", flush=True)
    elif SETTINGS["restore"]:
        restore_backup()
    else:
        restore_learner()

    # The learner's metadata becomes outdated now, and must never be restored again.
    if is_promoted:
        LEARNER_ID.unlink()
        os.sync()
        shutil.rmtree(LEARNER_DATA)


def create_cluster():
    """The secret key is written last, and records that the cluster exists. Node 1 then never creates another one, even with a blank volume."""
    if SETTINGS["number"] == 1 and not has_value("admin-token"):
        write_secret("admin-token", f"rst_{secrets.token_hex(32)}")
    if SETTINGS["number"] == 1 and not has_value("secret-key"):
        cluster("127.0.0.1", "init")
        write_secret("secret-key", secrets.token_hex(32))


def join_cluster():
    """A node that is not a member yet asks another voter at each attempt."""
    address = f"{SETTINGS['address']}:7000"
    add = ["add", "--id", str(SETTINGS["number"]), "--address", address, *([] if SETTINGS["is_voter"] else ["--learner"])]
    if status("127.0.0.1")["cluster"]:
        try:
            cluster("127.0.0.1", *add)
        except Exception:
            # After a refused attempt, a node has the ID of the cluster, but is no member and knows no leader.
            voter = next(OTHER_VOTERS, None)
            if not voter:
                raise
            cluster(voter, *add)
        return
    voter = next(OTHER_VOTERS)
    # A member whose volume was replaced must be removed before it can join again.
    for node in status(voter)["nodes"]:
        if node["address"] == address:
            cluster(voter, "remove", "--id", str(node["node"]))
    cluster(voter, *add)


def fetch_certificate():
    write_files(read_secret_files("gateway-certificate", "ca.pem", "gateway.pem", "gateway.key"))


def fetch_secrets():
    write_files({name: read_secret(name) for name in ("secret-key", "admin-token")})
    write_files({f"secret_{name}": read_secret_by_arn(arn) for name, arn in SETTINGS["operator_secrets"].items()})


STEPS = {
    ("node", "start"): [
        install_package, mount_volume, record_learner, take_address, create_authority, issue_certificates, restore_metadata,
        start_service, create_cluster, join_cluster, wait_until_ready, report_ready,
    ],
    ("node", "renew"): [issue_certificates],
    ("gateway", "start"): [install_package, fetch_certificate, fetch_secrets, start_service, wait_until_ready, check_storage, report_ready],
    ("gateway", "renew"): [fetch_certificate],
}


def print_service_log():
    """Prints the lines since the last call. They reach the console, which can be read without a session and after the instance has ended."""
    subprocess.run(["journalctl", "--quiet", "--boot", "--output=cat", f"--unit={SERVICE}", f"--cursor-file={RUN}/journal-cursor"])


def repeat(step):
    logged = None
    for attempt in itertools.count():
        try:
            step()
            print(f"{step.__name__}: done", flush=True)
            return
        except Exception as error:
            if str(error) != logged:
                logged = str(error)
                print(f"{step.__name__}: trying again: {error}", flush=True)
            if step in (start_service, create_cluster, join_cluster, wait_until_ready):
                print_service_log()
            time.sleep(min(0.25 * (attempt + 1), 10))


if __name__ == "__main__":
    steps = STEPS.get((SETTINGS["role"], " ".join(sys.argv[1:]))) or sys.exit(__doc__)
    RUN.mkdir(exist_ok=True)
    for step in steps:
        repeat(step)
