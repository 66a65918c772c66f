"""Renders the chart without a cluster, and reads the examples of its page."""

import re
import tomllib
from pathlib import Path

import helm_python as helm
import yaml

REPOSITORY = Path(__file__).parents[3]
CHART = REPOSITORY / "deploy/helm"
PAGES = "".join((REPOSITORY / page).read_text() for page in ("docs/running/helm.md", "docs/running/regions.md", "docs/guides/kubernetes-nodes.md"))

BUCKET = {"config": {"storage": {"s3": {"bucket": "images"}}}}
SHARED_DIRECTORY = {"sharedDirectoryClaim": "blobs"}


def documented(name):
    """The values in the block of the page after `<!-- values: NAME -->`."""
    return yaml.safe_load(re.search(rf"(?s)<!-- values: {name} -->\n *```yaml\n(.*?) *```", PAGES)[1])


def merged(values, other):
    """Combines values as Helm combines files."""
    if not (isinstance(values, dict) and isinstance(other, dict)):
        return other
    return values | {key: merged(values.get(key), value) for key, value in other.items()}


def render(values, **options):
    """Returns the objects of a release, as (kind, name) -> object."""
    with helm.Chart.load(CHART) as chart:
        chart.validate_schema(values)
        options = {"name": "roadstead", "namespace": "images"} | options
        files = chart.render(values, **options)
    objects = [o for name, text in files.items() if name.endswith(".yaml") for o in yaml.safe_load_all(text) if o]
    return {(o["kind"], o["metadata"]["name"]): o for o in objects}


def of_kind(objects, *kinds):
    return [o for (kind, _), o in objects.items() if kind in kinds]


def pod_templates(objects):
    return [o["spec"]["template"] for o in of_kind(objects, "StatefulSet", "Deployment", "Job")] + of_kind(objects, "Pod")


def containers(template):
    return template["spec"].get("initContainers", []) + template["spec"]["containers"]


def gateway_toml(objects):
    return tomllib.loads(objects["ConfigMap", "roadstead-gateway"]["data"]["gateway.toml"])
