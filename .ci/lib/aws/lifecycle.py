"""Applies, changes and destroys the example for one region with the real provider, against moto. Run by ../../aws, in namespaces of its own.

  lifecycle.py DIRECTORY [long]
"""

import base64
import gzip
import json
import re
import subprocess

import boto3

import moto_account
from checks import IS_LONG, WORK, check, equal
from moto_account import ACCOUNT, REGION, publish_ubuntu

EXAMPLE = WORK / "applied/examples/one-region"


def terraform(command, *options, status=0):
    options = [*(["-auto-approve"] if command in ("apply", "destroy") else []), *options]
    result = subprocess.run(["terraform", command, "-no-color", *options], cwd=EXAMPLE, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    output = "\n".join(line for line in (result.stdout + result.stderr).splitlines() if not re.search(": (Refreshing|Read|Still)", line))
    (WORK / "logs" / f"terraform-{command}").write_text(output)
    assert result.returncode == status, f"terraform {command} exited with {result.returncode}:\n{result.stderr or output[-6000:]}"
    return output


def package(name, content):
    """The modules do not look into the file."""
    (WORK / name).write_text(content)
    return f"-var=package={WORK / name}"


def inventory():
    """What exists in the account. Keys and secrets that wait for their deletion do not count."""
    queries = [
        ("acm", "list_certificates", "CertificateSummaryList[].CertificateArn"),
        ("autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups[].AutoScalingGroupName"),
        ("cloudformation", "describe_stacks", "Stacks[].StackName"),
        ("ec2", "describe_instances", "Reservations[].Instances[] | [?State.Name != 'terminated'].InstanceId"),
        ("ec2", "describe_launch_templates", "LaunchTemplates[].LaunchTemplateName"),
        ("ec2", "describe_security_groups", "SecurityGroups[].GroupId"),
        ("ec2", "describe_snapshots", "Snapshots[].SnapshotId"),
        ("ec2", "describe_subnets", "Subnets[].SubnetId"),
        # moto gives each instance an additional, unencrypted volume, and never deletes it.
        ("ec2", "describe_volumes", "Volumes[?Encrypted].VolumeId"),
        ("ec2", "describe_vpcs", "Vpcs[].VpcId"),
        ("elbv2", "describe_load_balancers", "LoadBalancers[].LoadBalancerArn"),
        ("elbv2", "describe_target_groups", "TargetGroups[].TargetGroupArn"),
        ("iam", "list_instance_profiles", "InstanceProfiles[].Arn"),
        ("iam", "list_roles", "Roles[].Arn"),
        ("route53", "list_hosted_zones", "HostedZones[].[Id, ResourceRecordSetCount]"),
        ("s3", "list_buckets", "Buckets[].Name"),
        ("secretsmanager", "list_secrets", "SecretList[?!DeletedDate].ARN"),
    ]
    found = {f"{call}: {item}" for service, call, query in queries for item in boto3.client(service).get_paginator(call).paginate().search(query)}
    kms = boto3.client("kms")
    keys = (kms.describe_key(KeyId=key["KeyId"])["KeyMetadata"] for key in kms.list_keys()["Keys"])
    return found | {key["Arn"] for key in keys if key["KeyState"] == "Enabled" and "roadstead" in key["Description"]}


def launched():
    """The AMI and the content of the package that the Auto Scaling groups give to a new instance."""
    result = set()
    for group in boto3.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]:
        template = group["LaunchTemplate"]
        (version,) = ec2.describe_launch_template_versions(LaunchTemplateId=template["LaunchTemplateId"], Versions=[template["Version"]])["LaunchTemplateVersions"]
        user_data = gzip.decompress(base64.b64decode(version["LaunchTemplateData"]["UserData"])).decode()
        result.add((version["LaunchTemplateData"]["ImageId"], read_package(json.loads(re.search(r"settings.json <<.*\n(.*)", user_data)[1])["package"])))
    return result


def read_package(reference):
    return s3.get_object(Bucket=reference["bucket"], Key=reference["key"], VersionId=reference["version"])["Body"].read().decode()


def metadata_volumes():
    return [volume["VolumeId"] for volume in ec2.describe_volumes(Filters=[{"Name": "tag:Name", "Values": ["*-metadata"]}])["Volumes"]]


def assert_refused(*arguments):
    before = inventory()
    output = terraform(*arguments, status=1)
    assert "first apply deletion_protection = false" in " ".join(output.split()), output
    equal(["module.cluster.terraform_data.deletion_protection"], re.findall(r"^(\S+): Destroying", output, re.MULTILINE))
    equal(set(), before ^ inventory())


with check("an account with a VPC of two networks, a public zone and a permissions boundary"):
    moto_account.start(WORK)
    ec2, s3, iam, elb = map(boto3.client, ("ec2", "s3", "iam", "elbv2"))
    old_image, new_image = (image["ImageId"] for image in ec2.describe_images()["Images"][:2])
    publish_ubuntu(old_image)
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    ec2.associate_vpc_cidr_block(VpcId=vpc, CidrBlock="100.64.0.0/16")
    subnets = [
        {"id": ec2.create_subnet(VpcId=vpc, CidrBlock=f"10.0.{index}.0/24", AvailabilityZone=REGION + zone)["Subnet"]["SubnetId"], "node_address": f"10.0.{index}.10"}
        for index, zone in enumerate("abc")]
    zone = boto3.client("route53").create_hosted_zone(Name="example.com", CallerReference="1")["HostedZone"]["Id"].split("/")[-1]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
    boundary = iam.create_policy(PolicyName="boundary", PolicyDocument=json.dumps(policy))["Policy"]["Arn"]
    (EXAMPLE / "terraform.tfvars.json").write_text(json.dumps({"region": REGION, "subnets": subnets, "public_zone_id": zone}))
    (EXAMPLE / "name.tf").write_text('variable "name" { default = "roadstead" }\n')
    (EXAMPLE / "test_override.tf").write_text(
        f'provider "aws" {{\n  s3_use_path_style = true\n}}\nmodule "cluster" {{\n  name = var.name\n  permissions_boundary_arn = "{boundary}"\n}}\n')
    terraform("get")
    empty = inventory()

with check("an apply creates the cluster in that VPC"):
    terraform("apply", package("first.deb", "version 1"))
    equal({(old_image, "version 1")}, launched())
    equal(set(), {item for item in inventory() - empty if item.startswith(("describe_vpcs", "describe_subnets"))})
    (balancer,) = elb.describe_load_balancers()["LoadBalancers"]
    equal(vpc, balancer["VpcId"])

with check("the load balancer admits both networks, and sends each client to the gateways of all zones"):
    (group,) = ec2.describe_security_groups(GroupIds=balancer["SecurityGroups"])["SecurityGroups"]
    equal({"10.0.0.0/16", "100.64.0.0/16"}, {each["CidrIp"] for rule in group["IpPermissions"] for each in rule["IpRanges"]})
    attributes = elb.describe_load_balancer_attributes(LoadBalancerArn=balancer["LoadBalancerArn"])["Attributes"]
    assert {"Key": "load_balancing.cross_zone.enabled", "Value": "true"} in attributes, attributes

with check("the outputs name all roles, and each has the permissions boundary"):
    outputs = json.loads((EXAMPLE / "terraform.tfstate").read_text())["outputs"]
    roles = [role for output in ("gateway_roles", "node_roles") for role in outputs[output]["value"].values()]
    equal({role["Arn"] for role in iam.list_roles()["Roles"]}, {role["arn"] for role in roles})
    equal([boundary] * 4, [iam.get_role(RoleName=role["name"])["Role"]["PermissionsBoundary"]["PermissionsBoundaryArn"] for role in roles])

with check("the next plan is empty, also with the package at another path and a newer AMI"):
    (WORK / "first.deb").unlink()
    moved = package("moved.deb", "version 1")
    publish_ubuntu(new_image)
    terraform("plan", "-detailed-exitcode", moved)

with check("with deletion protection, a destroy fails before it deletes anything"):
    assert_refused("destroy", moved)

if IS_LONG:
    with check("so does an apply that would replace the secrets and the bucket"):
        assert_refused("apply", moved, "-var=name=renamed")

with check("a new package and, on request, the newer AMI reach all groups of instances"):
    unprotected = (package("second.deb", "version 2"), "-var=deletion_protection=false")
    terraform("apply", *unprotected, f'-replace=module.cluster.terraform_data.image["{REGION}"]')
    equal({(new_image, "version 2")}, launched())
    equal(["roadstead-gateway"], moto_account.refreshed_groups)

if IS_LONG:
    with check("the commands for a restore give each node a new volume, keep the old ones, and let node 1 alone read the backups"):
        old_volumes = metadata_volumes()
        subprocess.run("terraform state rm $(terraform state list | grep aws_ebs_volume)", shell=True, cwd=EXAMPLE, check=True, capture_output=True)
        terraform("apply", *unprotected, "-var=restore=newest")
        equal((3, 6), (len(old_volumes), len(metadata_volumes())))
        policies = {role["name"]: str(iam.get_role_policy(RoleName=role["name"], PolicyName="roadstead")) for role in roles}
        equal([f"roadstead-node-1-{REGION}"], [name for name, policy in policies.items() if "ReadBackups" in policy])
        for volume in old_volumes:
            ec2.delete_volume(VolumeId=volume)

with check("without deletion protection, a destroy leaves the account as it was"):
    s3.put_object(Bucket=f"roadstead-images-{ACCOUNT}-{REGION}", Key="sha256/layer", Body=b"content")
    terraform("destroy", *unprotected)
    equal(set(), empty ^ inventory())
