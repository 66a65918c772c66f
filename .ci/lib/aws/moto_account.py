"""An account of moto, with the few additions that the modules need. Importing this directs boto3 and Terraform to it."""

import logging
import os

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
from moto.s3.models import FakeBucket
from moto.server import ThreadedMotoServer
from moto.ssm.models import ssm_backends

from network import ip, run

refreshed_groups = []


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


def start(work):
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


def publish_ubuntu(image_id):
    """The API refuses names that begin with /aws, so this stores the parameter under another name, and moves it."""
    name = "/aws/service/canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id"
    boto3.client("ssm").put_parameter(Name="ubuntu", Value=image_id, Type="String")
    parameters = ssm_backends[ACCOUNT][REGION]._parameters
    parameters[name] = parameters.pop("ubuntu")
    parameters[name][0].name = name
