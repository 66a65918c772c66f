"""The tests of .ci/helm. Each function `test_…` is a test. Its argument is a temporary directory."""

import contextlib
import http.server
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import tomllib
import traceback
from pathlib import Path

import helm_python as helm
import kubernetes_validate
import yaml
from pods import Pod, status

REPOSITORY = Path(__file__).parents[2]
CHART = REPOSITORY / "deploy/helm"
BINARY = Path(os.environ["ROADSTEAD_BIN"])
# The oldest supported version and the newest one with schemas.
KUBERNETES = ["1.32", "1.37"]
# Kinds of other projects, without schemas in kubernetes-validate.
EXTENSIONS = {"Certificate", "Issuer", "HTTPRoute", "ServiceMonitor"}

BUCKET = {"config": {"storage": {"s3": {"bucket": "images"}}}}
SHARED_DIRECTORY = {"sharedDirectoryClaim": "blobs"}
EVERYTHING = {
    "config": {
        "drain_timeout": "10m",
        "entries_per_group": 3000000,
        "storage": {"azure": {"account": "example", "container": "images"}},
        "upstream": [{"name": "quay", "url": "https://quay.io", "rules": [{"effect": "deny", "image": "test/**"}]}],
        "upstream_connection": [{"host": "quay.io", "http": "1.1", "client_certificate_groups": [2]}],
    },
    "certManager": True,
    "existingSecret": "existing",
    "filesSecret": "files",
    "tlsSecret": "certificate",
    "host": "images.example.com",
    "imagePullSecrets": ["registry"],
    "ingress": {"enabled": True, "className": "public", "tlsSecret": "ingress"},
    "httpRoute": {"enabled": True, "parentRefs": [{"name": "public"}]},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "serviceAccountAnnotations": {"example.com/role": "images"},
    "gateways": {"nodeSelector": {"pool": "network"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high"},
    "nodes": {"replicas": 5, "separateMachines": True, "volume": {"storageClassName": "fast"}},
}
ALL_VALUES = [BUCKET, SHARED_DIRECTORY, EVERYTHING]


def render(values, renderer=None, **options):
    """Returns the objects of a release, as (kind, name) -> object."""
    with helm.Chart.load(CHART) as chart:
        chart.validate_schema(values)
        options = {"name": "roadstead", "namespace": "images"} | options
        files = renderer.render(chart, values, **options) if renderer else chart.render(values, **options)
    objects = [o for name, text in files.items() if name.endswith(".yaml") for o in yaml.safe_load_all(text) if o]
    return {(o["kind"], o["metadata"]["name"]): o for o in objects}


def of_kind(objects, *kinds):
    return [o for (kind, _), o in objects.items() if kind in kinds]


def pod_templates(objects):
    return [o["spec"]["template"] for o in of_kind(objects, "StatefulSet", "Deployment", "Job")]


def containers(template):
    return template["spec"].get("initContainers", []) + template["spec"]["containers"]


def gateway_toml(objects):
    return tomllib.loads(objects["ConfigMap", "roadstead-gateway"]["data"]["gateway.toml"])


# ------------------------------------------------------------------------------------------------ rendered objects


def test_objects_match_the_schemas_of_kubernetes(_):
    for values in ALL_VALUES:
        for o in render(values).values():
            if o["kind"] in EXTENSIONS:
                continue
            for version in KUBERNETES:
                kubernetes_validate.validate(o, version, strict=True)


def test_lint_has_no_warnings(_):
    for values in ALL_VALUES:
        report = helm.lint(CHART, values, strict=True, kube_version=f"v{KUBERNETES[0]}.0")
        assert not report["errors"] and all(m["severity"] <= 1 for m in report["messages"]), report


def test_a_bucket_is_sufficient(_):
    objects = render(BUCKET)
    assert objects["StatefulSet", "roadstead-node"]["spec"]["replicas"] == 3
    assert objects["HorizontalPodAutoscaler", "roadstead-gateway"]["spec"]["minReplicas"] == 2


def test_pods_follow_the_restricted_standard(_):
    for values in ALL_VALUES:
        for template in pod_templates(render(values)):
            pod = template["spec"]["securityContext"]
            assert pod["runAsNonRoot"] and pod["seccompProfile"] == {"type": "RuntimeDefault"}
            assert not template["spec"].keys() & {"hostNetwork", "hostPID", "hostIPC"}
            assert all(v.keys() & {"secret", "configMap", "emptyDir", "persistentVolumeClaim"} for v in template["spec"]["volumes"])
            for container in containers(template):
                expected = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
                assert container["securityContext"] == expected, container["name"]


def test_mounts_and_ports_exist(_):
    for values in ALL_VALUES:
        objects = render(values)
        ports_by_labels = []
        for template in pod_templates(objects):
            volumes = {v["name"] for v in template["spec"]["volumes"]} | {"data"}
            assert all(m["name"] in volumes for c in containers(template) for m in c["volumeMounts"])
            ports = {p["name"] for c in containers(template) for p in c.get("ports", [])}
            ports_by_labels.append((template["metadata"]["labels"], ports))

        def selected(selector):
            return {port for labels, ports in ports_by_labels if selector.items() <= labels.items() for port in ports}

        for service in of_kind(objects, "Service"):
            assert {p["targetPort"] for p in service["spec"]["ports"]} <= selected(service["spec"]["selector"]), service
        for policy in of_kind(objects, "NetworkPolicy"):
            allowed = {p["port"] for rule in policy["spec"]["ingress"] for p in rule["ports"]}
            assert allowed == selected(policy["spec"]["podSelector"]["matchLabels"]), policy


def test_pods_have_enough_time_to_drain(_):
    for drain, least in [({}, 70), ({"drain_delay": "1m", "drain_timeout": "2h"}, 7260)]:
        objects = render({"config": BUCKET["config"] | drain})
        assert objects["Deployment", "roadstead-gateway"]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] >= least + 10


def test_disruption_budgets_never_block_a_drain(_):
    objects = render(BUCKET | {"gateways": {"minReplicas": 1}, "nodes": {"replicas": 1}})
    budgets = of_kind(objects, "PodDisruptionBudget")
    assert len(budgets) == 2
    for budget in budgets:
        # Percentages are rounded up.
        assert "minAvailable" not in budget["spec"] and int(str(budget["spec"]["maxUnavailable"]).rstrip("%")) > 0
        assert budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


def test_services_do_not_set_variables_of_roadstead(_):
    # A Service `roadstead-…` would set ROADSTEAD_…_PORT in all pods of the namespace.
    assert all(t["spec"]["enableServiceLinks"] is False for t in pod_templates(render(BUCKET)))


def test_tls_for_clients_applies_to_probes_and_metrics(_):
    objects = render(EVERYTHING)
    [container] = objects["Deployment", "roadstead-gateway"]["spec"]["template"]["spec"]["containers"]
    assert all(container[p]["httpGet"]["scheme"] == "HTTPS" for p in ("livenessProbe", "readinessProbe"))
    assert objects["ServiceMonitor", "roadstead-metrics"]["spec"]["endpoints"][0]["scheme"] == "https"
    assert gateway_toml(objects)["tls_certificate"].startswith(container["volumeMounts"][-2]["mountPath"])


# ------------------------------------------------------------------------------------------------ values


def test_wrong_values_are_refused_with_a_clear_message(_):
    for values, message in [
        ({"replicas": 3}, "'replicas' not allowed"),
        ({"nodes": {"replica": 3}}, "'replica' not allowed"),
        ({"nodes": {"replicas": 2}}, "/nodes/replicas"),
        ({"config": {"storage": {"s3": {"buckte": "images"}}}}, "'buckte' not allowed"),
        ({"config": {"listen": "0.0.0.0:80"}}, "'listen' not allowed"),
        ({"config": {"blob_memory": 1024}}, "/config/blob_memory"),
        ({"config": {"drain_timeout": "1h 30m"}}, "/config/drain_timeout"),
        ({}, "set exactly one place for blobs"),
        (BUCKET | SHARED_DIRECTORY, "set exactly one place for blobs"),
        (BUCKET | {"ingress": {"enabled": True}}, "set host"),
    ]:
        try:
            render(values)
        except helm.HelmError as error:
            assert message in str(error), f"{values}: {error}"
        else:
            raise AssertionError(f"{values} was accepted")


def test_settings_reach_the_gateways(_):
    config = gateway_toml(render(EVERYTHING))
    assert config["public_url"] == "https://images.example.com"
    # Helm has only floating-point numbers.
    assert isinstance(config["entries_per_group"], int)
    assert isinstance(config["upstream_connection"][0]["client_certificate_groups"][0], int)
    assert config["upstream"][0]["rules"] == [{"effect": "deny", "image": "test/**"}]


def test_the_examples_of_the_documentation_are_valid(_):
    examples = re.findall(r"(?s)```yaml\n(.*?)```", (REPOSITORY / "docs/operators/kubernetes.md").read_text())
    assert len(examples) == 2
    for example in map(yaml.safe_load, examples):
        if "kind" in example:
            kubernetes_validate.validate(example, KUBERNETES[0], strict=True)
        else:
            render(example)


def test_every_object_of_the_schema_refuses_unknown_keys(_):
    def walk(schema, path):
        if isinstance(schema, dict):
            is_open = schema.get("type") == "object" and schema.get("additionalProperties", True) is True
            assert not is_open or path == "/properties/global", path
            for key, value in schema.items():
                walk(value, f"{path}/{key}")

    walk(json.loads((CHART / "values.schema.json").read_text()), "")


def test_config_has_the_keys_of_gateway_toml(_):
    text = (REPOSITORY / "deploy/config/gateway.toml").read_text()
    # With the keys that are commented out.
    example = tomllib.loads(re.sub(r"(?m)^# (\[+[\w.-]+\]+$|\w+ = .+$)", r"\1", text))
    # The chart sets these, or has a Secret instead.
    excluded = {"listen", "admin_listen", "data_dir", "tls_certificate", "tls_key", "metrics_token_file", "cluster_tls"}
    excluded |= {"nodes", "gateway_id", "peer_listen", "peer_address", "shared_directory", "insecure"}
    excluded |= {"secret_key_file", "admin_token_file", "password_env", "secret_access_key_env", "account_key_env"}

    def without_excluded(value):
        if isinstance(value, list):
            return [without_excluded(v) for v in value]
        return {k: without_excluded(v) for k, v in value.items() if k not in excluded} if isinstance(value, dict) else value

    with helm.Chart.load(CHART) as chart:
        chart.validate_schema({"config": without_excluded(example)})
    for definition in ("config", "s3", "gcs", "azure", "upstream"):
        for key in json.loads((CHART / "values.schema.json").read_text())["definitions"][definition]["properties"]:
            # Accepted and ignored: values of earlier versions have it.
            if key == "storage_shares":
                continue
            assert re.search(rf"(?m)^(# )?({key} = |\[+([\w-]+\.)*{key}\b)", text), f"gateway.toml has no {key}"


# ------------------------------------------------------------------------------------------------ secrets and upgrades


@contextlib.contextmanager
def api_server(objects):
    """A Kubernetes API server that returns the given objects to `lookup`."""
    kinds = {"/api/v1": {"Secret": "secrets"}, "/apis/apps/v1": {"StatefulSet": "statefulsets"}}
    answers = {}
    for path, names in kinds.items():
        resources = [{"name": plural, "kind": kind, "namespaced": True, "verbs": ["get"]} for kind, plural in names.items()]
        answers[path] = {"kind": "APIResourceList", "groupVersion": path.split("/", 2)[2], "resources": resources}
        for (kind, name), o in objects.items():
            if kind in names:
                answers[f"{path}/namespaces/images/{names[kind]}/{name}"] = o

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            answer = answers.get(self.path.split("?")[0])
            missing = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
            body = json.dumps(answer or missing).encode()
            self.send_response(200 if answer else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def upgrade(objects, values, revision=2):
    with api_server(objects) as address, helm.Config(kube_apiserver=address, namespace="images") as config:
        return render(values, config, revision=revision, is_upgrade=True, is_install=False)


def test_an_upgrade_keeps_secrets_and_certificates(_):
    first = render(BUCKET)
    second = upgrade(first, BUCKET)
    for name in ("roadstead", "roadstead-node-tls", "roadstead-gateway-tls"):
        assert first["Secret", name]["data"] == second["Secret", name]["data"], name
    assert render(BUCKET)["Secret", "roadstead"]["data"] != first["Secret", "roadstead"]["data"]
    assert first["Secret", "roadstead"]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    # Both certificates are replaced together, because they need the same authority.
    del first["Secret", "roadstead-node-tls"]
    third = upgrade(first, BUCKET)
    authorities = {third["Secret", f"roadstead-{role}-tls"]["data"]["ca.crt"] for role in ("node", "gateway")}
    assert len(authorities) == 1 and authorities != {first["Secret", "roadstead-gateway-tls"]["data"]["ca.crt"]}


def test_each_revision_has_a_job_of_its_own(_):
    # The specification of an existing Job cannot be changed.
    first = render(BUCKET)
    jobs = [first, *(upgrade(first, BUCKET, revision=revision) for revision in (2, 3))]
    assert len({job["metadata"]["name"] for objects in jobs for job in of_kind(objects, "Job")}) == 3


def test_sizes_and_commands_are_those_of_the_program(directory):
    page = (REPOSITORY / "docs/operators/kubernetes.md").read_text() + (CHART / "templates/NOTES.txt").read_text()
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


# ------------------------------------------------------------------------------------------------ processes


def test_the_rendered_containers_form_a_cluster(directory):
    objects = render(SHARED_DIRECTORY)
    numbers = (1, 2, 3)
    service = "roadstead-node.images.svc"
    hosts = "".join(f"10.0.1.{n} roadstead-node-{n}.{service} {service}\n" for n in numbers)

    def pod(kind, name, number, network):
        template = next(o for (k, n), o in objects.items() if k == kind and n.startswith(name))["spec"]["template"]
        return Pod(directory, objects, template, f"{name}-{number}", f"{network}.{number}", hosts)

    nodes = [pod("StatefulSet", "roadstead-node", number, "10.0.1") for number in numbers]
    gateways = [pod("Deployment", "roadstead-gateway", number, "10.0.2") for number in (1, 2)]
    assert gateways[0].start(gateways[0].containers[0], "--check-config").wait() == 0, "gateway.toml was refused"
    for each in nodes + gateways:
        each.start(each.containers[0])
    # Each upgrade runs it again.
    for number in (1, 2):
        pod("Job", "roadstead-members", number, "10.0.3").run_to_completion()

    metrics_token = nodes[0].secret("roadstead", "metrics-token")
    for each in nodes + gateways:
        each.wait_until_ready()
        metrics = each.url(each.containers[0]["livenessProbe"]["httpGet"]["port"], "/metrics")
        assert (status(metrics), status(metrics, metrics_token)) == (401, 200), metrics
    assert status(gateways[0].url("pulls", "/v2/")) == 401
    assert status(gateways[1].url("pulls", "/api/v1/upstreams/1"), nodes[0].secret("roadstead", "admin-token")) == 200
    # Node 1 has lost its volume.
    nodes[0].process.kill()
    nodes[0].process.wait()
    shutil.rmtree(nodes[0].root / "data/node")
    nodes[0].start(nodes[0].containers[0])
    nodes[0].wait_until_live()
    job = pod("Job", "roadstead-members", 3, "10.0.3")
    assert job.start(job.containers[0]).wait() == 1
    assert "no cluster was initialized" in (directory / "roadstead-members-3.log").read_text()
    # Files of a Secret are readable for a group, which Roadstead advises against for keys.
    assert not any("other users of this machine" in log.read_text() for log in directory.glob("*.log"))


def main():
    work = Path(sys.argv[1])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # The addresses of pods.
    subprocess.run(["ip", "route", "add", "local", "10.0.0.0/16", "dev", "lo"], check=True)
    tests = {name: test for name, test in globals().items() if name.startswith("test_")}
    if not os.access(BINARY, os.X_OK):
        print(f"   skipped: {BINARY} does not exist, so no containers run")
        del tests["test_the_rendered_containers_form_a_cluster"], tests["test_sizes_and_commands_are_those_of_the_program"]
    failed = 0
    for name, test in tests.items():
        directory = work / name
        directory.mkdir()
        title = name.removeprefix("test_").replace("_", " ")
        try:
            test(directory)
            print(f"   ok      {title}")
        except Exception:
            failed += 1
            print(f"   FAILED  {title}")
            traceback.print_exc(file=sys.stdout)
            for log in sorted(directory.glob("*.log")):
                print(f"--- last lines of {log.name}", *log.read_text().splitlines()[-20:], sep="\n")
    print(f"\n{len(tests) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
