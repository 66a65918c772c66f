"""An account of moto, with the few additions that the modules need. Importing this directs boto3 and Terraform to it."""

import copy
import json
import logging
import os
import re

REGION = "eu-central-1"
# moto reads its settings when it is imported.
os.environ.update(
    AWS_ENDPOINT_URL="http://localhost:5000", AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="test", AWS_DEFAULT_REGION=REGION,
    AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, MOTO_ACM_VALIDATION_WAIT="0")

import boto3
from moto.autoscaling.responses import AutoScalingResponse
from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.core.responses import ActionResult
from moto.ec2.models.security_groups import SecurityGroupRule
from moto.ec2.responses.launch_templates import LaunchTemplates
from moto.ec2.responses.subnets import Subnets
from moto.ec2.utils import parse_user_data
from moto.iam.access_control import PermissionResult
from moto.moto_server.werkzeug_app import DomainDispatcherApplication
from moto.s3.models import FakeBucket
from moto.secretsmanager.models import FakeSecret
from moto.secretsmanager.responses import SecretsManagerResponse
from moto.server import ThreadedMotoServer
from moto.ssm.models import ssm_backends

from network import ip, run

refreshed_groups = []
# The API of these regions refuses every request.
lost_regions, refused_requests = set(), []


def after(handler):
    """Runs the decorated function after moto's own handler of the same name."""

    def decorate(addition):
        original = getattr(handler, addition.__name__)

        def both(request):
            response = original(request)
            addition(request, request._get_param, response)
            return response

        setattr(handler, addition.__name__, both)

    return decorate


# moto forgets these parameters, so no plan would be empty.
@after(Subnets)
def create_subnet_cidr_reservation(request, parameter, response):
    response.result["SubnetCidrReservation"].description = parameter("Description")


@after(AutoScalingResponse)
def create_auto_scaling_group(request, parameter, response):
    request.autoscaling_backend.autoscaling_groups[parameter("AutoScalingGroupName")].default_instance_warmup = parameter("DefaultInstanceWarmup")


@after(AutoScalingResponse)
def put_scaling_policy(request, parameter, response):
    (policy,) = request.autoscaling_backend.describe_policies(parameter("AutoScalingGroupName"), [parameter("PolicyName")])
    policy.enabled, policy.predictive_scaling_configuration = parameter("Enabled"), parameter("PredictiveScalingConfiguration")


@after(LaunchTemplates)
def create_launch_template_version(request, parameter, response):
    """moto parses the user data of the first version only, and cannot launch the others."""
    data = response.result["LaunchTemplateVersion"]["LaunchTemplateData"]
    data["UserData"] = parse_user_data(data["UserData"])


def start_instance_refresh(request):
    """moto lacks this call. It is only recorded."""
    refreshed_groups.append(request._get_param("AutoScalingGroupName"))
    return ActionResult({"InstanceRefreshId": "1"})


def stop_replication_to_replica(request):
    """moto lacks this call. As in AWS, the secret keeps its ARN, its key and its values."""
    secrets = request.backend.secrets
    replica = secrets[request._get_param("SecretId")]
    secret = copy.copy(replica.source)
    secret.arn, secret.region, secret.kms_key_id, secret.replicas = replica.arn, replica.region, replica.config["KmsKeyId"], []
    secret.versions = copy.deepcopy(secret.versions)
    del secrets[replica.arn]
    secrets[secret.name] = secret
    return json.dumps({"ARN": secret.arn})


def create_replicas(secret, regions, force_overwrite, original=FakeSecret.create_replicas):
    """moto forgets the key of a replica."""
    replicas = original(secret, regions, force_overwrite)
    for replica, region in zip(replicas, regions):
        replica.config["KmsKeyId"] = region["KmsKeyId"]
    return replicas


def serve_unless_lost(application, environment, respond, original=DomainDispatcherApplication.__call__):
    scope = re.search(r"Credential=[^/]+/\d+/([^/]+)/([^/]+)/", environment.get("HTTP_AUTHORIZATION", ""))
    if not scope or scope[1] not in lost_regions:
        return original(application, environment, respond)
    refused_requests.append(f"{scope[2]} in {scope[1]}")
    # Clients would retry a 503 for a long time.
    respond("403 Forbidden", [("Content-Length", "0"), ("Connection", "close")])
    return []


def start(work):
    DomainDispatcherApplication.__call__ = serve_unless_lost
    SecretsManagerResponse.stop_replication_to_replica = stop_replication_to_replica
    FakeSecret.create_replicas = create_replicas
    AutoScalingResponse.start_instance_refresh = start_instance_refresh
    # moto returns only the descriptions of rules for networks.
    SecurityGroupRule.description = property(lambda rule: rule.ip_range.get("Description") or rule.source_group.get("Description"))
    # moto ignores the condition of the bucket policy that requires TLS, and would refuse every request.
    FakeBucket.get_permission = lambda *arguments: PermissionResult.NEUTRAL
    ip("link set lo up")
    # The provider reads the tags of a bucket at a name with the ID of the account.
    (work / "moto-hosts").write_text(f"127.0.0.1 localhost {ACCOUNT}.localhost\n")
    run("mount", "--bind", work / "moto-hosts", "/etc/hosts")
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    ThreadedMotoServer("127.0.0.1", 5000, verbose=False).start()


def publish_ubuntu(image_id, region=REGION):
    """The API refuses names that begin with /aws, so this stores the parameter under another name, and moves it."""
    name = "/aws/service/canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id"
    boto3.client("ssm", region_name=region).put_parameter(Name="ubuntu", Value=image_id, Type="String")
    parameters = ssm_backends[ACCOUNT][region]._parameters
    parameters[name] = parameters.pop("ubuntu")
    parameters[name][0].name = name
