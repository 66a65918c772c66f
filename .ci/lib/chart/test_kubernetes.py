"""Tests on a real Kubernetes. Each has a release of its own."""

import contextlib
import json
import os
import re
import shutil
import threading

from installed import BUCKET, IMAGE, KUBERNETES_DIR, MACHINE, PROGRAMS, UPSTREAM, Release, bucket_and_upstream, loop_of_pulls, pull, run, server, wait_until
from releases import PAGES, documented, merged

ONE_NODE = {"nodes": {"replicas": 1}}


def create_token(release):
    return release.roadstead("token", "create", "test", "--role", "reader")["token"]


def add_host(address, name):
    with open(KUBERNETES_DIR / "hosts", "a") as hosts:
        hosts.write(f"{address} {name}\n")


@contextlib.contextmanager
def watch_for_removal(file):
    done, missing = threading.Event(), threading.Event()

    def watch():
        while not done.wait(0.01):
            if not file.exists():
                missing.set()

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        done.set()
    assert file.exists() and not missing.is_set(), f"{file} was removed"


def test_no_pull_fails_in_an_upgrade_a_rollback_a_lost_leader_and_scaling(directory):
    closed = {"name": "closed", "prefix": "no", "upstreams": ["hub"]}
    registries = [{"name": "all", "upstreams": ["hub"]}, closed]
    values = {"registries": registries, "groups": [{"path": "default", "rules": []}], "gateways": {"minReplicas": 2}}
    values["acceptHazards"] = ["cache_lost", "pulls_refused"]
    with bucket_and_upstream(directory), Release(directory, values) as release:
        # The first installation is wrong, and an upgrade corrects it.
        release.with_values("install", {"image": {"repository": "localhost/mistyped"}})
        release.kubectl("wait", "--for", "create", "pod/roadstead-node-1", "pod/roadstead-node-2", "pod/roadstead-node-3")
        release.upgrade()
        assert release.voters() == [1, 2, 3]
        url, token = release.url(), create_token(release)
        upstream_url = lambda: release.roadstead("upstream", "show", "hub")["url"]

        with loop_of_pulls(url, token):
            # All pods restart, an upstream moves and a rule is added.
            add_host(MACHINE, "moved.example")
            rules = {"groups": [{"path": "default", "rules": [{"effect": "deny", "image": "**", "registry": "closed"}]}]}
            moved = {"config": {"upstream": [UPSTREAM | {"url": "http://moved.example:5000"}]}}
            release.upgrade(rules | moved | {"nodes": {"podAnnotations": {"version": "2"}}})
            assert "moved.example" in upstream_url() and pull(url, token, "no").startswith("403")

            admin_token = os.urandom(32).hex()
            release.kubectl("patch", "secret", "roadstead", "--patch", json.dumps({"stringData": {"admin-token": admin_token}}))
            release.helm("rollback", "2")
            release.wait()
            assert release.secret("admin-token") == admin_token
            assert MACHINE in upstream_url() and pull(url, token, "no") is None

            release.kubectl("delete", "pod", f"roadstead-node-{release.status()['leader']}")
            release.wait()

            release.upgrade({"nodes": {"replicas": 5}})
            assert release.voters() == [1, 2, 3, 4, 5]
            refusals = [release.with_values("upgrade", check=False), release.helm("rollback", "2", check=False)]
            assert all(result.returncode and "still members" in result.stderr for result in refusals), refusals
            *removals, deletion = re.findall(r"`(kubectl .*?)`", refusals[1].stderr)
            for command in removals:
                run(*command.split())
            release.helm("rollback", "2")
            run(*deletion.split())
            assert release.voters() == [1, 2, 3]

        # A node that has lost its volume founds no second cluster.
        cluster = release.status()["cluster"]
        release.kubectl("exec", "roadstead-node-2", "--", "roadstead", "cluster", "remove", "--id", "1")
        release.kubectl("delete", "pvc/data-roadstead-node-1", "pod/roadstead-node-1")
        release.upgrade()
        assert release.status()["cluster"] == cluster and release.voters() == [1, 2, 3]


def test_wrong_storage_settings_stop_an_upgrade_but_no_restart_or_scaling(directory):
    with bucket_and_upstream(directory), Release(directory, ONE_NODE) as release:
        release.upgrade()
        token = create_token(release)
        generation = lambda: release.kubectl("get", "deployment", "roadstead-gateway", "--output", "jsonpath={.metadata.generation}")
        before = generation()
        refused = release.with_values("upgrade", {"config": {"storage": {"s3": {"access_key_id": "mistyped"}}}}, check=False)
        assert refused.returncode and "s3://images" in refused.stderr, refused
        assert generation() == before

        # The bucket refuses every new gateway.
        release.kubectl("patch", "secret", "files", "--patch", json.dumps({"stringData": {"bucket": "expired"}}))
        release.upgrade({"gateways": {"minReplicas": 2}})
        release.kubectl("rollout", "restart", "deployment/roadstead-gateway")
        release.wait()
        assert pull(release.url(), token) is None


def test_a_pod_without_a_secret_is_pulled_through_it(directory):
    hosts = KUBERNETES_DIR / "certs.d"
    values = merged(ONE_NODE | documented("machines"), {"machines": {"hostsDirectory": str(hosts)}})
    with bucket_and_upstream(directory), Release(directory, values) as release:
        release.upgrade()
        wait_until((hosts / "docker.io/hosts.toml").exists, "containerd is configured")
        release.follow_page("accounts", **release.access())
        release.follow_page("audience")

        run("kubectl", "create", "namespace", "builds")
        run("kubectl", "--namespace", "builds", "wait", "--for", "create", "serviceaccount/default")
        output = release.follow_page("pod", **release.access())
        assert "library/busybox" in output, output
        release.helm("test")

        # No rule admits this namespace.
        release.kubectl("run", "refused", "--image", "busybox:1.37", "--image-pull-policy", "Always")
        wait_until(lambda: "401 Unauthorized" in release.kubectl("events", "--for", "pod/refused"), "the pull is refused")

        # An upgrade replaces the pod that has written the file.
        with watch_for_removal(hosts / "docker.io/hosts.toml"):
            machine_pods = lambda: release.kubectl("get", "pods", "--selector", "app.kubernetes.io/component=machine", "--output", "name").split()
            (old_pod,) = machine_pods()
            release.upgrade({"machines": {"tolerations": [{"operator": "Exists"}, {"key": "new", "operator": "Exists"}]}})
            wait_until(lambda: old_pod not in machine_pods(), "the successor has replaced the pod")

        release.helm("uninstall")
        wait_until(lambda: not any(hosts.iterdir()), "containerd's configuration is removed")


@contextlib.contextmanager
def private_registry(directory, hosts):
    """Yields the host of a registry with the upstream's images, a CA that the machine trusts, and the account `acme`."""
    name, port = "registry.example.com", 5443
    add_host(MACHINE, name)
    names = ["-subj", "/CN=private", "-addext", f"subjectAltName=DNS:{name}"]
    (hosts / f"{name}:{port}").mkdir()
    certificate, key = hosts / f"{name}:{port}/ca.crt", directory / "private.key"
    run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(), *names, "-keyout", key, "-out", certificate)
    # The password is `secret`.
    (directory / "htpasswd").write_text("acme:$2b$04$nTroyMfmKTUjsZfpUMe3VO5fqDjS2vlDIINM7oXRy0KrGrruPTYou")

    settings = json.loads((directory / "registry.json").read_text())
    settings["http"] = {"addr": f"{MACHINE}:{port}", "tls": {"certificate": str(certificate), "key": str(key)}}
    settings["auth"] = {"htpasswd": {"realm": "private", "path": str(directory / "htpasswd")}}
    (directory / "private.json").write_text(json.dumps(settings))
    try:
        with server(port, "docker-registry", "serve", directory / "private.json"):
            yield f"{name}:{port}"
    finally:
        shutil.rmtree(certificate.parent)


def test_with_all_hosts_a_pull_secret_works_and_a_rule_applies_at_any_registry(directory):
    hosts = KUBERNETES_DIR / "certs.d"
    default = hosts / "_default/hosts.toml"
    with bucket_and_upstream(directory), private_registry(directory, hosts) as private, Release(directory, ONE_NODE) as release:
        release.upgrade()
        release.follow_page("token", **release.access())
        release.upgrade(merged(documented("all-hosts"), {"machines": {"hostsDirectory": str(hosts)}}))
        wait_until(default.exists, "containerd is configured")
        release.kubectl("create", "secret", "docker-registry", "own", f"--docker-server={private}", "--docker-username=acme", "--docker-password=secret")

        def start(name, image):
            overrides = json.dumps({"spec": {"imagePullSecrets": [{"name": "own"}]}})
            release.kubectl("run", name, "--image", image, "--image-pull-policy", "Always", "--restart", "Never", "--overrides", overrides, "--", "true")

        for name, host in {"public": "docker.io", "private": private}.items():
            start(name, f"{host}/{IMAGE}")
            release.kubectl("wait", f"pod/{name}", "--for", "jsonpath={.status.phase}=Succeeded", "--timeout", "2m")
            wait_until(lambda: "token:machines" in json.dumps(release.roadstead("image", "who", f"{host}/{IMAGE}")), "the pull is recorded")

        release.roadstead("rule", "create", "deny **/busybox", "--yes")
        for name, host in {"denied-private": private, "denied-unknown": "other.example.com"}.items():
            start(name, f"{host}/{IMAGE}")
            wait_until(lambda: "403 Forbidden" in release.kubectl("events", "--for", f"pod/{name}"), "the pull is refused")

        before = default.read_text()
        release.kubectl("patch", "secret", "machines", "--patch", json.dumps({"stringData": {"token": create_token(release)}}))
        wait_until(lambda: default.read_text() != before, "the machine has the new token")

        release.helm("uninstall")
        wait_until(lambda: [file.name for file in hosts.glob("*/*")] == ["ca.crt"], "containerd's configuration is removed")


def test_a_worker_checks_an_image(directory):
    # The image has no other program, and this command fails for lack of a token.
    worker = {"secret": "check", "args": ["--", "roadstead", "image", "explain", "{image}"]}
    with bucket_and_upstream(directory), Release(directory, ONE_NODE) as release:
        release.upgrade()
        token = release.roadstead("token", "create", "worker", "--check", "signed")["token"]
        release.kubectl("create", "secret", "generic", "check", f"--from-literal=token={token}")
        release.upgrade({"workers": {"signed": worker}})
        release.roadstead("rule", "add", "require docker.io/** passes signed")
        reader = create_token(release)
        wait_until(lambda: "has failed the check" in pull(release.url(), reader), "the worker has reported")


def test_rendering_twice_keeps_the_secrets_and_tls_works(directory):
    values = ONE_NODE | {"host": "images.example.com", "tlsSecret": "certificate", "service": {"clusterIP": "10.96.0.80"}}
    add_host("10.96.0.80", "images.example.com")
    new_certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout".split()
    run(*new_certificate, "ca.key", "-out", "ca.crt", "-subj", "/CN=authority", cwd=directory)
    names = ["-subj", "/CN=images", "-addext", "subjectAltName=DNS:images.example.com", "-addext", "basicConstraints=CA:FALSE"]
    run(*new_certificate, "tls.key", "-out", "tls.crt", "-CA", "ca.crt", "-CAkey", "ca.key", *names, cwd=directory)
    with bucket_and_upstream(directory), Release(directory, values) as release:
        release.kubectl("create", "secret", "tls", "certificate", "--cert", "tls.crt", "--key", "tls.key", cwd=directory)

        def apply(values):
            release.kubectl("delete", "job", "--selector", "app.kubernetes.io/component=members")
            release.kubectl("apply", "--filename", "-", input=release.with_values("template", values, "--skip-tests").stdout)
            release.wait()
            return release.kubectl("get", "secrets", "--output", "jsonpath={.items[*].data}")

        assert apply({}) == apply({"prune": True})


def test_the_bucket_and_the_secret_key_restore_everything(directory):
    with bucket_and_upstream(directory) as upstream, Release(directory, {"config": {"backup_interval": "5s"}}) as release:
        release.upgrade()
        release.roadstead("registry", "create", "by-hand")
        token, key = create_token(release), release.secret("secret-key")
        assert pull(release.url(), token) is None
        backups = lambda: set((directory / "buckets/images/backups").glob("**/*"))
        # The next backup may have begun before the pull was recorded.
        for _ in range(2):
            earlier = backups()
            wait_until(lambda: backups() - earlier, "there is a new backup")
        upstream.kill()

        def restore():
            release.follow_page("restore")
            release.wait()
            assert release.voters() == [1, 2, 3]
            assert "by-hand" in [registry["name"] for registry in release.roadstead("registry", "list")]
            assert pull(release.url(), token) is None

        # Only the nodes are lost, and then everything.
        restore()
        assert "restore needs new volumes" in release.with_values("upgrade", {"restore": "newest"}, check=False).stderr
        release.delete_namespace()
        release.create_namespace()
        release.follow_page("key", SECRET_KEY="7" * 64)
        assert release.with_values("install", {"restore": "newest"}, check=False).returncode
        assert "another secret key" in release.kubectl("logs", "job/roadstead-restore")
        release.kubectl("delete", "secret", "roadstead")
        release.follow_page("key", SECRET_KEY=key)
        restore()


def region(name):
    """The values of a region, with the nodes and Secrets of the page. The home region is `eu`."""
    buckets = {"eu": {"s3": BUCKET}} | {other: {"s3": BUCKET | {"bucket": f"images-{other}"}} for other in ("us", "ap")}
    own = buckets.pop(name)
    values = {"config": {"cluster": {"region": name}, "storage": own | {"regions": buckets}}}
    if name == "eu":
        return values | merged({"nodes": documented("eu")["nodes"]}, ONE_NODE)
    values |= {key: documented("us")[key] for key in ("existingSecret", "certificates", "join", "nodes")}
    third = {"join": {"learnerId": 102}, "nodes": {"external": {"domain": "ap.roadstead.example.com"}}}
    return merged(values, third if name == "ap" else {})


def publish_nodes(release, *numbers):
    """Creates the DNS records of nodes. The cluster IP of a node's Service stands in for its load balancer."""
    hosts = KUBERNETES_DIR / "hosts"
    for number in numbers:
        name = f"node-{number}.{release.values['nodes']['external']['domain']}"
        hosts.write_text("".join(line for line in hosts.read_text().splitlines(keepends=True) if name not in line))
        add_host(release.kubectl("get", "service", f"roadstead-node-{number}", "--output", "jsonpath={.spec.clusterIP}"), name)


def install_region(release, node, home=None):
    if home:
        names, jq = re.search(r"get secret ([\w -]+) -o json \|\s+jq '(.*?)'", PAGES).groups()
        release.kubectl("create", "--filename", "-", input=run("jq", jq, input=home.kubectl("get", "secret", *names.split(), "-o", "json")).stdout)
    release.with_values("install")
    publish_nodes(release, node)
    release.wait()


def members(release):
    return {node["node"]: node["voter"] for node in release.status()["nodes"] if not node["error"]}


def test_a_second_release_joins_as_a_region_with_a_learner(directory):
    with bucket_and_upstream(directory) as upstream, Release(directory, region("eu")) as eu, Release(directory, region("us"), "us") as us:
        install_region(eu, 1)
        assert pull(eu.url(), token := create_token(eu)) is None
        install_region(us, 101, eu)
        assert members(eu) == {1: True, 101: False}
        upstream.kill()
        assert pull(us.url(), token) is None

        # Values that would abandon the first cluster.
        assert "this release runs the voters" in eu.with_values("upgrade", region("us"), check=False).stderr
        assert "would start an empty cluster" in eu.with_values("upgrade", {"fullnameOverride": "other"}, check=False).stderr
        eu.kubectl("delete", "secret", "roadstead")
        assert "restore the Secret roadstead" in eu.with_values("upgrade", check=False).stderr


def test_a_region_is_promoted_and_the_lost_home_region_returns(directory):
    workloads = ("statefulset/roadstead-node", "deployment/roadstead-gateway")
    is_refused = lambda release, token: (pull(release.url(), token) or "").startswith("401")
    with (
        bucket_and_upstream(directory),
        Release(directory, region("eu")) as eu,
        Release(directory, region("us"), "us") as us,
        Release(directory, region("ap"), "ap") as ap,
    ):
        install_region(eu, 1)
        install_region(us, 101, eu)
        install_region(ap, 102, eu)
        # These tokens are newer than any backup.
        token, leaked = create_token(eu), eu.roadstead("token", "create", "leaked", "--role", "reader")["token"]
        for release in (eu, us, ap):
            wait_until(lambda: pull(release.url(), leaked) is None, "the region has the tokens")
        eu.kubectl("scale", *workloads, "--replicas", "0")
        eu.kubectl("wait", "--for", "delete", "pod/roadstead-node-1", "--timeout", "2m")

        with loop_of_pulls(us.url(), token), loop_of_pulls(ap.url(), token):
            us.values = merged(us.values, documented("promoted"))
            assert "add --set restore=learner" in us.with_values("upgrade", check=False).stderr

            # A failed attempt leaves the learner running, and so does the command that prepares the next one.
            assert us.with_values("upgrade", {"restore": "2020-01-01T000000Z"}, check=False).returncode
            refusal = us.with_values("upgrade", {"restore": "learner"}, check=False).stderr
            run(*re.search("first run: (kubectl .*)", refusal)[1].split())

            us.follow_page("promote")
            publish_nodes(us, 1, 2, 3)
            us.follow_page("promoted")
            us.wait()
            assert members(us) == {1: True, 2: True, 3: True}

            # The command fails if it cannot reach the gateways of the other regions, but revokes the token all the same.
            run(PROGRAMS / "roadstead", "token", "revoke", "leaked", env=us.access(), check=False)
            wait_until(lambda: is_refused(us, leaked), "the token is revoked")
            assert pull(ap.url(), leaked) is None
            ap.values = merged(ap.values, documented("rejoin"))
            ap.follow_page("rejoin")
            ap.wait()
            wait_until(lambda: is_refused(ap, leaked), "the third region knows of the revocation")

            eu.kubectl("scale", *workloads, "--replicas", "1")
            wait_until(lambda: pull(eu.url(), leaked) is None, "the old region is back, without the revocation")
            eu.follow_page("returned")
            eu.values = merged(merged(eu.values, documented("returned")), documented("rejoin"))
            eu.follow_page("rejoin")
            publish_nodes(eu, 101)
            eu.wait()
            assert members(us) == {1: True, 2: True, 3: True, 101: False, 102: False}
            assert is_refused(eu, leaked) and pull(eu.url(), token) is None
