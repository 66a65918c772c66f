"""Tests of the rendered objects."""

import json
import os
import re
import subprocess
import tomllib

import helm_python as helm
import kubernetes_validate
import yaml
from releases import BUCKET, CHART, PAGES, REPOSITORY, SHARED_DIRECTORY
from releases import containers, documented, gateway_toml, merged, of_kind, pod_templates, render

# The oldest supported version and the newest one with schemas.
KUBERNETES = ["1.32", "1.37"]
# Kinds of other projects, without schemas in kubernetes-validate.
EXTENSIONS = {"Certificate", "Issuer", "HTTPRoute", "ServiceMonitor", "PrometheusRule"}

EVERYTHING = {
    "config": {
        "drain_timeout": "10m",
        "entries_per_group": 3000000,
        "storage": {"azure": {"account": "example", "container": "images"}},
        "upstream": [{"name": "quay", "url": "https://quay.io", "filters": [{"effect": "deny", "image": "test/**"}]}],
        "upstream_connection": [{"host": "quay.io", "http": "1.1", "client_certificate_groups": [2]}],
    },
    "registries": [{"name": "all", "upstreams": ["quay"]}, {"name": "ci", "upstreams": ["quay"]}],
    "groups": [{"path": "default", "rules": [{"effect": "cooldown", "image": "docker.io/**", "delay": "3d", "registry": "ci"}]}],
    "prune": True,
    "alwaysCheckStorage": True,
    "acceptHazards": ["account_published", "cache_lost"],
    "machines": {"mirrors": ["docker.io"], "allHosts": True, "tokenSecret": "machines"},
    "workers": {"signed": {"secret": "check", "args": ["--", "cosign", "verify", "{image}"]}},
    "service": {"type": "NodePort", "clusterIP": "10.96.0.80", "nodePort": 30080},
    "certManager": True,
    "existingSecret": "existing",
    "filesSecret": "files",
    "tlsSecret": "certificate",
    "host": "images.example.com",
    "imagePullSecrets": ["registry"],
    "ingress": {"enabled": True, "className": "public", "tlsSecret": "ingress"},
    "httpRoute": {"enabled": True, "parentRefs": [{"name": "public"}]},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}},
    "dashboard": {"enabled": True},
    "serviceAccountAnnotations": {"example.com/role": "images"},
    "gateways": {"nodeSelector": {"pool": "network"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high"},
    "nodes": {"replicas": 5, "separateMachines": True, "volume": {"storageClassName": "fast"}},
}
DIGEST = "sha256:" + "ab" * 32
FIRST_REGION, SECOND_REGION, PLACED = documented("eu"), documented("us"), documented("placement")
WITHOUT_LEARNER = SECOND_REGION | {"nodes": {"replicas": 0}}
ALL_VALUES = [merged(FIRST_REGION, PLACED), SHARED_DIRECTORY, EVERYTHING, SECOND_REGION]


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


def test_the_storage_check_runs_like_a_gateway(_):
    job = ("Job", "roadstead-storage-check")
    assert job not in render(BUCKET), "a first installation has no gateways to protect"

    credentials = {"env": {"AWS_REGION": "here"}, "envFrom": [{"secretRef": {"name": "bucket"}}]}
    objects = render(merged(EVERYTHING, {"gateways": credentials}))
    check, gateway = (objects[key]["spec"]["template"]["spec"] for key in (job, ("Deployment", "roadstead-gateway")))
    assert objects["ConfigMap", job[1]]["data"] == objects["ConfigMap", "roadstead-gateway"]["data"]
    assert all(check[key] == gateway[key] for key in ("serviceAccountName", "nodeSelector", "tolerations"))
    (check,), (gateway,) = check["containers"], gateway["containers"]
    assert check["args"] == [*gateway["args"], "--check-storage"] and check["envFrom"] == gateway["envFrom"]
    assert check["env"] == gateway["env"][-1:] and all(mount in gateway["volumeMounts"] for mount in check["volumeMounts"])


def test_scaling_does_not_trigger_the_storage_check(_):
    checksum = lambda values: render(merged(BUCKET, values))["Deployment", "roadstead-gateway"]["metadata"]["annotations"]["checksum/pods"]
    assert checksum({}) == checksum({"gateways": {"minReplicas": 5, "maxReplicas": 50}})
    for values in ({"config": {"storage": {"s3": {"region": "other"}}}}, {"gateways": {"env": {"AWS_REGION": "other"}}}, {"filesSecret": "other"}):
        assert checksum({}) != checksum(values), values


def test_pods_follow_the_restricted_standard(_):
    for values in ALL_VALUES:
        for template in pod_templates(render(values)):
            pod = template["spec"]["securityContext"]
            assert pod["runAsNonRoot"] and pod["seccompProfile"] == {"type": "RuntimeDefault"}
            assert not template["spec"].keys() & {"hostNetwork", "hostPID", "hostIPC"}
            assert all(v.keys() & {"secret", "configMap", "emptyDir", "persistentVolumeClaim"} for v in template["spec"].get("volumes", []))
            for container in containers(template):
                expected = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
                assert container["securityContext"] == expected, container["name"]


def test_mounts_and_ports_exist(_):
    for values in ALL_VALUES:
        objects = render(values)
        ports_by_labels = []
        for template in pod_templates(objects):
            volumes = {v["name"] for v in template["spec"].get("volumes", [])} | {"data"}
            assert all(m["name"] in volumes for c in containers(template) for m in c.get("volumeMounts", []))
            ports = {p["name"] for c in containers(template) for p in c.get("ports", [])}
            ports_by_labels.append((template["metadata"]["labels"], ports))

        def selected(selector):
            # Kubernetes adds this label.
            selector = {key: value for key, value in selector.items() if key != "apps.kubernetes.io/pod-index"}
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


def test_targets_are_labelled_with_their_region(_):
    for config, region in ({}, "default"), ({"cluster": {"region": "us"}}, "us"):
        objects = render(BUCKET | {"serviceMonitor": {"enabled": True}, "config": BUCKET["config"] | config})
        for endpoint in objects["ServiceMonitor", "roadstead-metrics"]["spec"]["endpoints"]:
            assert endpoint["relabelings"] == [{"action": "replace", "targetLabel": "region", "replacement": region}]


def test_alerts_and_dashboard_are_those_of_deploy_monitoring(_):
    rule, dashboard = ("PrometheusRule", "roadstead"), ("ConfigMap", "roadstead-dashboard")
    assert not render(BUCKET).keys() & {rule, dashboard}
    objects = render(EVERYTHING)
    alerts = yaml.safe_load((REPOSITORY / "deploy/monitoring/alerts.yaml").read_text())
    assert objects[rule]["spec"] == alerts and objects[rule]["metadata"]["labels"]["release"] == "prometheus"
    assert objects[dashboard]["data"] == {"roadstead.json": (REPOSITORY / "deploy/monitoring/dashboard.json").read_text()}
    assert objects[dashboard]["metadata"]["labels"]["grafana_dashboard"] == "1"

    first, *others = alerts["groups"][0]["rules"]
    fewer = render(BUCKET | {"prometheusRule": {"enabled": True, "without": [first["alert"]]}})
    assert fewer[rule]["spec"]["groups"][0]["rules"] == others


def test_gateways_and_nodes_get_the_variables_for_traces(_):
    traces = {"env": {"OTEL_TRACES_SAMPLER_ARG": "0.01"}}
    objects = render(BUCKET | {"gateways": traces, "nodes": traces})
    for workload in [("Deployment", "roadstead-gateway"), ("StatefulSet", "roadstead-node")]:
        [container] = objects[workload]["spec"]["template"]["spec"]["containers"]
        assert {"name": "OTEL_TRACES_SAMPLER_ARG", "value": "0.01"} in container["env"]


def test_a_digest_selects_the_image_of_all_containers(_):
    for tag, expected in [("", f"mirror/roadstead@{DIGEST}"), ("1.2", f"mirror/roadstead:1.2@{DIGEST}")]:
        objects = render(BUCKET | {"image": {"repository": "mirror/roadstead", "tag": tag, "digest": DIGEST}})
        assert {c["image"] for template in pod_templates(objects) for c in containers(template)} == {expected}


def test_affinity_spread_and_annotations_reach_their_pods(_):
    away = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "builds"}}}
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    values = merged(BUCKET | PLACED, {"nodes": {"separateMachines": True, "affinity": {"podAntiAffinity": {required: [away]}}}})
    objects = render(values)
    gateways, nodes = objects["Deployment", "roadstead-gateway"]["spec"], objects["StatefulSet", "roadstead-node"]["spec"]
    gateway, node, job = gateways["template"], nodes["template"], of_kind(objects, "Job")[0]
    assert gateway["spec"]["affinity"] == values["gateways"]["affinity"]
    assert node["spec"]["affinity"] == {"podAntiAffinity": {required: [away, away | {"labelSelector": nodes["selector"]}]}}
    assert [c["labelSelector"] for c in gateway["spec"]["topologySpreadConstraints"]] == [gateways["selector"]] * 2
    [constraint] = values["nodes"]["topologySpreadConstraints"]
    assert node["spec"]["topologySpreadConstraints"] == [constraint | {"labelSelector": nodes["selector"]}]
    assert gateway["metadata"]["annotations"].pop("checksum/config")
    assert gateway["metadata"]["annotations"] == values["gateways"]["podAnnotations"]
    assert node["metadata"]["annotations"] == job["spec"]["template"]["metadata"]["annotations"] == values["nodes"]["podAnnotations"]


def test_jobs_run_where_nodes_may_run(_):
    machines = {"nodeSelector": {"pool": "a"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high"}
    machines["affinity"] = PLACED["gateways"]["affinity"]
    jobs = of_kind(render(BUCKET | {"nodes": machines | {"separateMachines": True}}), "Job")
    assert jobs and all(machines.items() <= job["spec"]["template"]["spec"].items() for job in jobs)


def test_common_values_reach_all_objects_and_pods(_):
    volume, mount, source = {"name": "extra", "emptyDir": {}}, {"name": "extra", "mountPath": "/extra"}, {"secretRef": {"name": "extra"}}
    extras = {"extraVolumes": [volume], "extraVolumeMounts": [mount], "envFrom": [source], "podLabels": {"own": "label"}}
    values = {"fullnameOverride": "cache", "nameOverride": "mirror", "commonLabels": {"team": "platform"}, "image": {"pullPolicy": "Always"}}
    values |= {"podSecurityContext": {"runAsUser": None}, "securityContext": {"procMount": "Default"}, "gateways": extras, "nodes": extras}
    objects = render(BUCKET | values)
    for o in [*objects.values(), *pod_templates(objects)]:
        assert {"team": "platform", "app.kubernetes.io/name": "mirror"}.items() <= o["metadata"]["labels"].items(), o
    assert all(name.startswith("cache") for _, name in objects)
    for template in pod_templates(objects):
        assert "runAsUser" not in template["spec"]["securityContext"] and template["metadata"]["labels"]["own"] == "label"
        assert all(c["imagePullPolicy"] == "Always" and "procMount" in c["securityContext"] for c in containers(template))
    for workload in of_kind(objects, "Deployment", "StatefulSet"):
        pod = workload["spec"]["template"]["spec"]
        assert volume in pod["volumes"] and mount in pod["containers"][0]["volumeMounts"] and pod["containers"][0]["envFrom"] == [source]


def test_gateways_get_the_label_of_aks_for_any_container_without_a_key(_):
    azure = {"azure": {"account": "example", "container": "images"}}
    for storage, is_labelled in [({}, False), ({"regions": {"us": azure}}, True)]:
        gateways = render(merged(BUCKET, {"config": {"storage": storage}}))["Deployment", "roadstead-gateway"]
        assert ("azure.workload.identity/use" in gateways["spec"]["template"]["metadata"]["labels"]) == is_labelled


def test_policies_restrict_no_request_for_credentials(_):
    for policy in of_kind(render(BUCKET), "NetworkPolicy"):
        assert policy["spec"]["policyTypes"] == ["Ingress"]


def test_nodes_are_exposed_on_request_only(_):
    objects = render(BUCKET)
    assert all("from" in rule for rule in objects["NetworkPolicy", "roadstead-node"]["spec"]["ingress"])
    assert all(s["spec"].get("type") != "LoadBalancer" for s in of_kind(objects, "Service"))
    external = FIRST_REGION["nodes"]["external"]
    service = render(FIRST_REGION)["Service", "roadstead-node-3"]
    assert service["spec"]["loadBalancerSourceRanges"] == external["sourceRanges"]
    assert external["annotations"].items() <= service["metadata"]["annotations"].items()


def test_a_release_without_nodes_has_only_objects_of_gateways(_):
    assert {name for _, name in render(WITHOUT_LEARNER)} == {"roadstead", "roadstead-gateway", "roadstead-test"}
    issued = render(WITHOUT_LEARNER | {"certificates": {}} | documented("issuer"))
    assert [o["metadata"]["name"] for o in of_kind(issued, "Certificate", "Issuer", "Secret")] == ["roadstead-gateway-tls"]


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
        (BUCKET | {"registries": [{"name": "ci", "upstreams": ["quay"]}]}, "of the registry `all` too"),
        (BUCKET | {"registries": [{"name": "default", "rules": []}]}, "'rules' not allowed"),
        (BUCKET | {"groups": [{"rules": []}]}, "/groups/0"),
        ({}, "set exactly one storage location"),
        (BUCKET | SHARED_DIRECTORY, "set exactly one storage location"),
        (BUCKET | {"ingress": {"enabled": True}}, "set host"),
        (BUCKET | {"join": None, "certificates": None}, "--reset-then-reuse-values"),
        (BUCKET | {"image": {"digest": "abcd"}}, "/image/digest"),
        (BUCKET | {"image": {"digest": DIGEST, "tag": f"1@{DIGEST}"}}, "two digests"),
        (BUCKET | {"gateways": {"affinity": {"nodeAfinity": {}}}}, "'nodeAfinity' not allowed"),
        (BUCKET | {"certificates": {"issuerRef": {"name": "own"}}}, "set certManager to true"),
        (BUCKET | {"certificates": {"gatewaySecret": "own"}}, "set both"),
        (BUCKET | {"service": {"nodePort": 30080}}, "set service.type"),
        (BUCKET | {"machines": {"allHosts": True}}, "set machines.tokenSecret"),
        (BUCKET | {"machines": {"mirrors": ["ghcr.io"]}}, "Roadstead's own image"),
        (BUCKET | {"machines": {"mirrors": ["docker.io"]}, "image": {"repository": "team/roadstead"}}, "Roadstead's own image"),
        (BUCKET | {"restore": "newest"}, "create the Secret roadstead first"),
        (BUCKET | {"restore": "learner"}, "no learner to restore from"),
        (BUCKET | {"nodes": {"replicas": 0}}, "set join.nodes"),
        (merged(FIRST_REGION, {"nodes": {"external": {"sourceRanges": []}}}), "set nodes.external.sourceRanges"),
        (merged(FIRST_REGION, {"nodes": {"external": {"domain": ""}}}), "set nodes.external.domain"),
        (SECOND_REGION | {"join": {"nodes": ["node.example"]}}, "/join/nodes/0"),
        (SECOND_REGION | {"nodes": {}}, "set nodes.replicas to 1"),
        (SECOND_REGION | {"nodes": {"replicas": 1}}, "the leader can connect to the learner"),
        (SECOND_REGION | {"groups": [{"path": "default"}]}, "they can only be set in the home region's release"),
        (SECOND_REGION | BUCKET, "set config.cluster.region"),
        (SECOND_REGION | {"existingSecret": ""}, "the same secret key"),
        (SECOND_REGION | {"certManager": True}, "two certificate sources"),
        (SECOND_REGION | {"certManager": True, "certificates": {}}, "their own CA"),
        (merged(SECOND_REGION, {"nodes": {"replicas": 0}}), "remove nodes.external"),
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


def test_the_default_registry_gets_the_upstreams_that_no_other_lists(_):
    objects = render(merged(BUCKET, documented("declared")))
    declared = tomllib.loads(objects["ConfigMap", "roadstead-declared"]["data"]["declared.toml"])
    assert {registry["name"]: registry["upstreams"] for registry in declared["registry"]} == {"all": ["hub", "quay"], "team": ["private", "hub"]}
    assert declared["upstream"] == documented("declared")["config"]["upstream"]
    # The first start links all of these to the default registry.
    assert [upstream["name"] for upstream in gateway_toml(objects)["upstream"]] == ["hub", "quay"]


def test_an_upstream_gets_the_common_ttl_unless_it_has_its_own(_):
    upstreams = [{"name": "a", "url": "https://a.example"}, {"name": "b", "url": "https://b.example", "ttl": "5m"}]
    objects = render(merged(BUCKET, {"config": {"ttl": "1h", "upstream": upstreams}}))
    declared = tomllib.loads(objects["ConfigMap", "roadstead-declared"]["data"]["declared.toml"])
    assert declared["upstream"] == [upstreams[0] | {"ttl": "1h"}, upstreams[1]]


def test_the_rules_of_groups_are_declared_also_without_registries_and_upstreams(_):
    for values in (EVERYTHING, BUCKET | {"groups": EVERYTHING["groups"]}):
        declared = tomllib.loads(render(values)["ConfigMap", "roadstead-declared"]["data"]["declared.toml"])
        assert declared["group"] == values["groups"]


def test_sizes_are_those_of_the_program(directory):
    for unit in ("B", "kB", "MB", "GB", "TB", "KiB", "MiB", "GiB", "TiB", "PB", "KB", "Gi", ".5TB", "XB"):
        check = [os.environ["ROADSTEAD_BIN"], "serve", "--min-free-space", f"1{unit}", "--check-config"]
        is_accepted = subprocess.run(check, cwd=directory, capture_output=True).returncode == 0
        try:
            render(BUCKET | {"config": BUCKET["config"] | {"storage_budget": f"1{unit}"}})
        except helm.HelmError:
            assert not is_accepted, unit
        else:
            assert is_accepted, unit


def test_the_examples_of_the_documentation_are_valid(_):
    # Other tests use the examples that have a marker.
    examples = re.findall(r"(?s)\n\n```yaml\n(.*?)```", PAGES)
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
    text = "".join((REPOSITORY / "deploy/config" / name).read_text() for name in ("gateway.toml", "upstreams.toml"))
    # With the keys that are commented out.
    example = tomllib.loads(re.sub(r"(?m)^# (\[+[\w.-]+\]+$|\w+ = .+$)", r"\1", text))
    # The chart sets these, or has a Secret instead.
    excluded = {"listen", "admin_listen", "data_dir", "tls_certificate", "tls_key", "metrics_token_file", "cluster_tls"}
    excluded |= {"nodes", "gateway_id", "peer_listen", "peer_address", "shared_directory", "insecure"}
    excluded |= {"secret_key_file", "admin_token_file", "secret_access_key_env", "account_key_env", "client_secret_env"}

    def without_excluded(value):
        if isinstance(value, list):
            return [without_excluded(v) for v in value]
        return {k: without_excluded(v) for k, v in value.items() if k not in excluded} if isinstance(value, dict) else value

    with helm.Chart.load(CHART) as chart:
        chart.validate_schema({"config": without_excluded(example)})
    for definition in ("config", "s3", "gcs", "azure", "upstream"):
        for key in json.loads((CHART / "values.schema.json").read_text())["definitions"][definition]["properties"]:
            assert re.search(rf"(?m)^(# )?({key} = |\[+([\w-]+\.)*{key}\b)", text), f"the examples have no {key}"


# ------------------------------------------------------------------------------------------------ secrets and upgrades


def test_the_manifest_has_no_secret_and_does_not_change_by_itself(_):
    for values in [BUCKET, *ALL_VALUES]:
        assert not of_kind(render(values), "Secret") and render(values) == render(values)


def test_the_job_creates_no_secret_if_the_values_name_all(_):
    verbs = lambda values: {verb for rule in render(values)["Role", "roadstead-members"]["rules"] for verb in rule["verbs"]}
    assert "create" in verbs(BUCKET) and "create" not in verbs(EVERYTHING)


def test_each_revision_has_jobs_of_its_own(_):
    # The specification of an existing Job cannot be changed.
    first, second = ({job["metadata"]["name"] for job in of_kind(render(BUCKET, revision=n), "Job")} for n in (1, 2))
    assert first and not first & second


def test_an_upgrade_changes_no_immutable_field(_):
    # As the first version of the chart has rendered them.
    def selector(component):
        labels = {"name": "roadstead", "instance": "roadstead", "component": component}
        return {"matchLabels": {f"app.kubernetes.io/{key}": value for key, value in labels.items()}}

    claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}}
    nodes = {"selector": selector("node"), "serviceName": "roadstead-node", "podManagementPolicy": "Parallel", "volumeClaimTemplates": [claim]}
    for values in (BUCKET, merged(FIRST_REGION, PLACED)):
        objects = render(values)
        assert objects["Deployment", "roadstead-gateway"]["spec"]["selector"] == selector("gateway")
        # Other ordinals would replace the nodes.
        assert (nodes | {"ordinals": {"start": 1}}).items() <= objects["StatefulSet", "roadstead-node"]["spec"].items()
        assert objects["Service", "roadstead-node"]["spec"]["clusterIP"] == "None"
