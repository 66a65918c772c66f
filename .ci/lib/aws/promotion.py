"""Loses the home region of the example for two regions, and follows docs/running/aws.md, with the real provider against moto. Run by
../../aws, in namespaces of its own. moto starts no instances: regions.py tests what they do.

  promotion.py DIRECTORY [long]
"""

import base64
import gzip
import json
import re
import subprocess
from pathlib import Path

import boto3

import moto_account
from checks import WORK, check, equal
from moto_account import ACCOUNT, publish_ubuntu

EXAMPLE = WORK / "applied/examples/two-regions"
PAGE = (Path(__file__).parents[3] / "docs/running/aws.md").read_text()
EUROPE, AMERICA = "eu-central-1", "us-east-2"


def shell(script, status=0):
    script = script.replace("terraform apply", "terraform apply -auto-approve -no-color")
    result = subprocess.run(["bash", "-ec", script], cwd=EXAMPLE, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    output = "\n".join(line for line in (result.stdout + result.stderr).splitlines() if not re.search(": (Refreshing|Read|Still)", line))
    (WORK / "logs/promotion").write_text(output)
    assert result.returncode == status, f"`{script}` exited with {result.returncode}:\n{result.stderr or output[-6000:]}"
    return output


def documented(name):
    """The commands of the page after `<!-- commands: NAME -->`."""
    return re.findall(r"(?m)^\$ (.*)", re.search(rf"(?s)<!-- commands: {name} -->\n```console\n(.*?)```", PAGE)[1])


def configure(name):
    """Writes the variables of the page after `<!-- variables: NAME -->`."""
    (EXAMPLE / "terraform.tfvars").write_text(re.search(rf"(?s)<!-- variables: {name} -->\n```hcl\n(.*?)```", PAGE)[1])


def client(service, region):
    return boto3.client(service, region_name=region)


def launched(region):
    """The user data of each launch template, by its name."""
    ec2, result = client("ec2", region), {}
    for template in ec2.describe_launch_templates()["LaunchTemplates"]:
        (version,) = ec2.describe_launch_template_versions(LaunchTemplateId=template["LaunchTemplateId"], Versions=["$Latest"])["LaunchTemplateVersions"]
        result[template["LaunchTemplateName"]] = gzip.decompress(base64.b64decode(version["LaunchTemplateData"]["UserData"])).decode()
    return result


def settings(region, name):
    return json.loads(re.search(r"settings.json <<.*\n(.*)", launched(region)[name])[1])


def nodes_of_gateways(region):
    return json.loads(re.search(r"(?m)^nodes = (\[.*)", launched(region)["roadstead-gateway"])[1])


def stacks(region):
    return sorted(stack["StackName"] for stack in client("cloudformation", region).describe_stacks()["Stacks"])


def metadata_volumes(region):
    return [each["VolumeId"] for each in client("ec2", region).describe_volumes(Filters=[{"Name": "tag:Name", "Values": ["*-metadata"]}])["Volumes"]]


def secret_key(region):
    return client("secretsmanager", region).get_secret_value(SecretId=settings(region, "roadstead-gateway")["secrets"]["secret-key"])["SecretString"]


def private_zones():
    return sorted(zone["Config"]["Comment"] for zone in client("route53", AMERICA).list_hosted_zones()["HostedZones"] if zone["Name"] != "example.com.")


def gateway_group(region):
    (group,) = client("autoscaling", region).describe_auto_scaling_groups(AutoScalingGroupNames=["roadstead-gateway"])["AutoScalingGroups"]
    return group


with check("an apply creates two regions, with a learner in the second"):
    moto_account.start(WORK)
    for region in (EUROPE, AMERICA):
        publish_ubuntu(client("ec2", region).describe_images()["Images"][0]["ImageId"], region)
    zone = boto3.client("route53").create_hosted_zone(Name="example.com", CallerReference="1")["HostedZone"]["Id"].split("/")[-1]
    (EXAMPLE / "roadstead.deb").write_text("version 1")
    (EXAMPLE / "test.auto.tfvars.json").write_text(json.dumps({"public_zone_id": zone, "package": "roadstead.deb"}))
    (EXAMPLE / "test_override.tf").write_text('provider "aws" {\n  s3_use_path_style = true\n}\n')
    shell("terraform get; terraform apply")
    equal(["roadstead-node-4"], stacks(AMERICA))
    (learner_volume,) = metadata_volumes(AMERICA)
    # As node 1 and the gateways would.
    client("secretsmanager", EUROPE).put_secret_value(SecretId=settings(EUROPE, "roadstead-node-1")["secrets"]["secret-key"], SecretString="key")
    client("s3", EUROPE).put_object(Bucket=f"roadstead-images-{ACCOUNT}-{EUROPE}", Key="sha256/layer", Body=b"content")

with check("after `promote`, the deletion protection refuses the previous configuration"):
    promote, apply = documented("promote")
    moto_account.lost_regions.add(EUROPE)
    assert "has no learner" in shell(promote.replace(AMERICA, "us-west-2"), status=1)
    shell(promote)
    equal([], moto_account.refused_requests)
    moto_account.lost_regions.clear()
    plan = shell("terraform plan -no-color -refresh=false")
    assert "module.cluster.terraform_data.deletion_protection must be replaced" in plan, plan

with check("the second region takes over with the learner's volume and the same secret key, without a request to the lost region"):
    moto_account.lost_regions.add(EUROPE)
    configure("promoted")
    output = shell(apply)
    equal([], moto_account.refused_requests)
    equal([f"roadstead-node-{number}" for number in (1, 2, 3)], stacks(AMERICA))
    equal(learner_volume, settings(AMERICA, "roadstead-node-1")["volume"])
    equal("key", secret_key(AMERICA))
    voters = ["10.81.0.10:7000", "10.81.64.10:7000", "10.81.128.10:7000"]
    equal(voters, nodes_of_gateways(AMERICA))

with check("its gateways are replaced only after the voters have started"):
    steps = [r"node_3\.aws_cloudformation_stack\.this: Creation complete", r"aws_autoscaling_group\.this: Modifying"]
    voters_started, gateways_changed = (re.search(step, output).start() for step in steps)
    assert voters_started < gateways_changed

with check("the lost region has no DNS name and no IAM roles any more"):
    equal([f"roadstead in {AMERICA}"], private_zones())
    equal([], [role["RoleName"] for role in client("iam", AMERICA).list_roles()["Roles"] if EUROPE in role["RoleName"]])

with check("`readmit` stops the gateways of the region that is back"):
    moto_account.lost_regions.clear()
    readmit, apply = documented("readmit")
    shell(readmit)
    equal([], gateway_group(EUROPE)["Instances"])
    assert "already contains" in shell(readmit, status=1)

with check("it joins with a learner instead of its voters, and keeps its bucket"):
    configure("returned")
    shell(apply)
    equal(["roadstead-node-4"], stacks(EUROPE))
    equal([settings(EUROPE, "roadstead-node-4")["volume"]], metadata_volumes(EUROPE))
    equal(["10.80.0.10:7000", *voters], nodes_of_gateways(EUROPE))
    equal(3, gateway_group(EUROPE)["MinSize"])
    equal(["key", "key"], [secret_key(EUROPE), secret_key(AMERICA)])
    equal([f"roadstead in {EUROPE}", f"roadstead in {AMERICA}"], private_zones())
    client("s3", EUROPE).head_object(Bucket=f"roadstead-images-{ACCOUNT}-{EUROPE}", Key="sha256/layer")
