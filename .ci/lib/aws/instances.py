"""An instance of a launch template: a machine with systemd (../machine) that runs the user data, behind the rules of its security group."""

import base64
import fcntl
import gzip
import itertools
import json
import os
import signal
import stat
import struct
import subprocess
import time
from pathlib import Path

from network import METADATA_SERVICE, in_background, ip, run

MACHINE = Path(__file__).parent.parent / "machine"
NUMBERS = itertools.count(10)
TIOCGPTN, TIOCSPTLCK = 0x80045430, 0x40045431


def wait_for(what, condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}"
        time.sleep(0.1)
    return result


class Instance:
    def __init__(self, cloud, region, group):
        state, number = cloud.state, next(NUMBERS)
        self.cloud, self.region, self.group, self.id = cloud, region, group, f"i-{number}"
        template = state.one("aws_launch_template", region=region.name, name=group)
        role = state.one("aws_iam_instance_profile", name=template["iam_instance_profile"][0]["name"])["role"]
        self.statements = json.loads(state.one("aws_iam_role_policy", role=role)["policy"])["Statement"]
        self.tags = {each["resource_type"]: each["tags"] for each in template["tag_specifications"]}
        self.user_data = gzip.decompress(base64.b64decode(template["user_data"])).decode()
        self.security_group = state.one("aws_security_group", id=template["network_interfaces"][0]["security_groups"][0])
        self.addresses = [str(region.addresses_of(self.security_group["name"])[number])]
        self.mac = f"02:00:00:00:01:{number:02x}"
        self.has_hook_begun = self.is_reported = False
        self.boot()
        self.connect(number)
        cloud.instances.append(self)

    def boot(self):
        work = self.cloud.work
        for directory in (work / self.id, work / "group" / self.id):
            directory.mkdir()
        self.process = subprocess.Popen(
            ["bash", "-c", 'echo $$ >"$0/cgroup.procs"; exec "$@"', work / "group" / self.id,
             "unshare", "--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc", "--net", "--cgroup", MACHINE, work / self.id],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        find = ["pgrep", "-P", str(self.process.pid), "-x", "systemd"]
        self.pid = int(wait_for("systemd", lambda: subprocess.run(find, capture_output=True).stdout))
        self.root = Path(f"/proc/{self.pid}/root")
        self.exec = ("nsenter", "--target", str(self.pid), "--all", "--root", "--wd", "env", "-i", "PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin")
        wait_for("the boot", lambda: subprocess.run([*self.exec, "systemctl", "is-active", "sysinit.target"], capture_output=True).returncode == 0)
        with open(work / "logs" / f"{self.group}.{self.id}", "w") as log:
            self.journal = subprocess.Popen([*self.exec, "journalctl", "--follow", "--output=cat"], stdout=log, stderr=log)
        # The only differences to an image for AWS: where names lead, and who certifies them.
        (self.root / "etc/hosts").write_text(self.cloud.hosts)
        with (self.root / "etc/ssl/certs/ca-certificates.crt").open("a") as authorities:
            authorities.write(self.cloud.authorities)

    def connect(self, number):
        ip(f"link add instance{number} up master vpc type veth peer name eth0 address {self.mac} netns {self.pid}", prefix=self.region.exec)
        ip(f"address add {self.addresses[0]}/{self.region.cidr.prefixlen} dev eth0", "link set eth0 up", f"route add default via {self.region.router}",
           prefix=self.exec)
        self.apply_security_group()

    def apply_security_group(self):
        rules = ["*filter", ":INPUT DROP", ":OUTPUT DROP", ":ingress -", "-A INPUT -i lo -j ACCEPT", "-A OUTPUT -o lo -j ACCEPT",
                 f"-A OUTPUT -d {METADATA_SERVICE} -j ACCEPT", *(f"-A INPUT -d {address} -j ingress" for address in self.addresses)]
        for kind, chain, side in (("ingress", "ingress", "-s"), ("egress", "OUTPUT", "-d")):
            rules.append(f"-A {chain} -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT")
            for rule in self.cloud.state.all(f"aws_vpc_security_group_{kind}_rule", security_group_id=self.security_group["id"]):
                peer = rule["cidr_ipv4"] or self.region.addresses_of(
                    self.cloud.state.one("aws_security_group", id=rule["referenced_security_group_id"])["name"])
                rules.append(f"-A {chain} {side} {peer} -p {rule['ip_protocol']} --dport {rule['from_port']}:{rule['to_port']} -j ACCEPT")
        self.run("iptables-restore", input="\n".join([*rules, "COMMIT", ""]))

    def run(self, *command, **options):
        return run(*self.exec, *command, **options)

    def record_console(self):
        """Gives the machine a terminal as its console, and collects the output in `console`."""
        master = os.open(self.root / "dev/pts/ptmx", os.O_RDWR | os.O_NOCTTY)
        fcntl.ioctl(master, TIOCSPTLCK, bytes(4))
        (number,) = struct.unpack("I", fcntl.ioctl(master, TIOCGPTN, bytes(4)))
        (self.root / "dev/console").unlink(missing_ok=True)
        (self.root / "dev/console").symlink_to(f"pts/{number}")
        # Reading fails while no process has the terminal open.
        os.open(self.root / f"dev/pts/{number}", os.O_RDWR | os.O_NOCTTY)
        self.console = b""

        def read():
            while output := os.read(master, 65536):
                self.console += output

        in_background(read)
        return self

    def run_user_data(self):
        (self.root / "tmp/user-data").write_text(self.user_data)
        self.run("bash", "/tmp/user-data")
        return self

    def wait_for_report(self):
        wait_for(f"the report of {self.group}", lambda: self.is_reported)
        return self

    def log(self):
        return self.run("journalctl", "--unit=roadstead-aws", "--output=cat")

    def assign(self, address):
        self.addresses.append(address)
        self.run("iptables", "-A", "INPUT", "-d", address, "-j", "ingress")
        # In a VPC, an address leads to its new instance at once.
        for host in (self.region, *self.cloud.instances):
            ip(f"neighbour flush to {address}", prefix=host.exec)

    def attach(self, volume, device):
        path = self.root / f"dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_{volume.replace('-', '')}"
        path.parent.mkdir(parents=True, exist_ok=True)
        os.mknod(path, stat.S_IFBLK | 0o600, os.fstat(device).st_rdev)

    def terminate(self, is_sudden=False):
        """Shuts the machine down, as EC2 does, or ends it at once."""
        # systemd would wait 10 s for the reader of the journal, which is not its child.
        os.kill(int(run("pgrep", "-P", self.journal.pid)), signal.SIGKILL)
        self.journal.wait()
        os.kill(self.pid, signal.SIGKILL if is_sudden else signal.SIGRTMIN + 4)
        self.process.wait(120)
        self.cloud.instances.remove(self)
