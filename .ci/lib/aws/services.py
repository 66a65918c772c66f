"""Stands in for the services that instances call, at their real names. Each call needs an action and a resource of the rendered IAM policy.

The buckets for images are those of a real S3 server. Keys of KMS are not imitated.
"""

import fnmatch
import http.client
import json
import os
import re
import ssl
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from urllib.parse import parse_qsl, urlsplit

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from network import METADATA_SERVICE, UPSTREAM, in_background, run

ACCOUNT, S3_SERVER, S3_CREDENTIALS = "111122223333", "127.0.0.1:9000", Credentials("AKID", "secret-of-the-aws-test")


class Refusal(Exception):
    """The code of an error of AWS."""


class Server(ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 128


class Cloud:
    def __init__(self, state, work, regions):
        self.state, self.work = state, work
        self.instances, self.secrets, self.devices, self.attachments, self.denied = [], {}, {}, {}, []
        self.package_suffix, self.operator_secrets, self.signed_downloads = b"", {}, []
        # The status of each instance refresh, the newest first.
        self.refreshes = []
        self.authorities = (work / "tls/ca.crt").read_text() + (work / "upstream/ca.pem").read_text()
        self.hosts = f"127.0.0.1 localhost\n{UPSTREAM} registry-1.docker.io\n"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(work / "tls/server.pem")
        for region in regions:
            buckets = [f"{bucket['bucket']}.s3" for bucket in state.all("aws_s3_bucket", region=region.name)]
            for service in ("ec2", "secretsmanager", "cloudformation", "autoscaling", *buckets):
                self.hosts += f"{region.endpoint} {service}.{region.name}.amazonaws.com\n"
            with region.entered():
                servers = [Server((METADATA_SERVICE, 80), Handler), Server((region.endpoint, 443), Handler)]
            servers[1].socket = tls.wrap_socket(servers[1].socket, server_side=True, do_handshake_on_connect=False)
            for server in servers:
                server.cloud, server.region = self, region
                in_background(server.serve_forever)

    def device(self, volume):
        """A blank loop device. The kernel releases it when this process and the instances have ended."""
        if volume not in self.devices:
            image = self.work / f"volume-{volume}"
            image.unlink(missing_ok=True)
            run("truncate", "--size=2G", image)
            path = run("losetup", "--find", "--show", image).strip()
            self.devices[volume] = os.open(path, os.O_RDONLY)
            run("losetup", "--detach", path)
        return self.devices[volume]

    def delete_volume(self, instance):
        (volume,) = (volume for volume, user in self.attachments.items() if user is instance)
        os.close(self.devices.pop(volume))

    def secret(self, name):
        return next(value for arn, value in self.secrets.items() if f"/{name}-" in arn)


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *arguments):
        pass

    def handle(self):
        try:
            super().handle()
        except OSError:
            pass  # The instance has closed the connection.

    def do_GET(self):
        self.cloud, self.region = self.server.cloud, self.server.region.name
        # A signed URL has the permissions of the instance that has signed it.
        if signer := re.search("X-Amz-Credential=ASIA(i-[0-9]+)", self.path):
            self.instance = next(each for each in self.cloud.instances if each.id == signer[1])
            if self.client_address[0] not in self.instance.addresses:
                self.cloud.signed_downloads.append(self.region)
        else:
            self.instance = next(each for each in self.cloud.instances if self.client_address[0] in each.addresses)
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        host = self.headers["Host"]
        service = "metadata" if host == METADATA_SERVICE else host.split(".")[-4]
        status, self.response_headers = 200, {}
        try:
            answer = getattr(self, service)()
            if isinstance(answer, tuple):
                status, answer = answer
        except Refusal as code:
            status, error = 403 if str(code) == "AccessDenied" else 400, f"<Error><Code>{code}</Code></Error>"
            answer = {"secretsmanager": json.dumps({"__type": str(code)}), "ec2": f"<Response><Errors>{error}</Errors></Response>", "s3": error}.get(
                service, f"<ErrorResponse>{error}</ErrorResponse>")
        answer = answer.encode() if isinstance(answer, str) else answer
        self.send_response_only(status)
        for name, value in ({"content-length": len(answer)} | self.response_headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(answer)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def authorize(self, action, resource, tags=None):
        context = {f"aws:ResourceTag/{name}": value for name, value in (tags or {}).items()}
        for statement in self.instance.statements:
            if (action in statement["Action"] and any(fnmatch.fnmatchcase(resource, pattern) for pattern in statement["Resource"])
                    and statement.get("Condition", {}).get("StringEquals", {}).items() <= context.items()):
                return
        self.cloud.denied.append((self.instance.group, action, resource))
        raise Refusal("AccessDenied")

    def arn(self, service, resource):
        return f"arn:aws:{service}:{self.region}:{ACCOUNT}:{resource}"

    def metadata(self):
        if self.command == "PUT":
            return "token"
        if self.headers["X-aws-ec2-metadata-token"] != "token":
            return 401, ""
        instance, interface = self.instance, f"network/interfaces/macs/{self.instance.mac}"
        credentials = {"AccessKeyId": f"ASIA{instance.id}", "SecretAccessKey": "secret", "Token": "session", "Expiration": "2099-01-01T00:00:00Z"}
        return {
            "instance-id": instance.id,
            "local-ipv4": instance.addresses[0],
            "mac": instance.mac,
            f"{interface}/interface-id": f"eni-{instance.id}",
            f"{interface}/local-ipv4s": "\n".join(instance.addresses),
            "iam/security-credentials/": "role",
            "iam/security-credentials/role": json.dumps(credentials),
        }.get(self.path.removeprefix("/latest/meta-data/"), (404, ""))

    def secretsmanager(self):
        action, request = self.headers["X-Amz-Target"].split(".")[1], json.loads(self.body)
        self.authorize(f"secretsmanager:{action}", request["SecretId"])
        if request["SecretId"] in self.cloud.operator_secrets and f":{self.region}:" in request["SecretId"]:
            return json.dumps({"SecretString": self.cloud.operator_secrets[request["SecretId"]]})
        for secret in self.cloud.state.all("aws_secretsmanager_secret"):
            regions = [secret["region"], *(replica["region"] for replica in secret["replica"] if action != "PutSecretValue")]
            if self.region in regions and request["SecretId"] == secret["arn"].replace(secret["region"], self.region):
                value = self.cloud.secrets.get(secret["arn"])
                if action == "PutSecretValue":
                    self.cloud.secrets[secret["arn"]] = request["SecretString"]
                    return "{}"
                if action == "DescribeSecret":
                    return json.dumps({"VersionIdsToStages": {"1": ["AWSCURRENT"]}} if value else {})
                if value:
                    return json.dumps({"SecretString": value})
        raise Refusal("ResourceNotFoundException")

    def ec2(self):
        request, instance = dict(parse_qsl(self.body.decode())), self.instance
        if request["Action"] == "AttachVolume":
            volume = request["VolumeId"]
            self.authorize("ec2:AttachVolume", self.arn("ec2", f"volume/{volume}"))
            self.authorize("ec2:AttachVolume", self.arn("ec2", f"instance/{request['InstanceId']}"), instance.tags["instance"])
            if self.cloud.attachments.get(volume) in self.cloud.instances:
                raise Refusal("VolumeInUse")
            self.cloud.attachments[volume] = instance
            instance.attach(volume, self.cloud.device(volume))
        else:
            interface, address = self.arn("ec2", f"network-interface/{request['NetworkInterfaceId']}"), request["PrivateIpAddress.1"]
            self.authorize(f"ec2:{request['Action']}", interface, instance.tags["network-interface"])
            self.cloud.state.one("aws_ec2_subnet_cidr_reservation", region=self.region, cidr_block=f"{address}/32")
            if any(address in other.addresses for other in self.cloud.instances):
                raise Refusal("InvalidParameterValue")
            instance.assign(address)
        return "<Response/>"

    def cloudformation(self):
        request = dict(parse_qsl(self.body.decode()))
        self.authorize(f"cloudformation:{request['Action']}", self.arn("cloudformation", f"stack/{request['StackName']}/1"))
        stack = self.cloud.state.one("aws_cloudformation_stack", region=self.region, name=request["StackName"])
        return self.report(request["LogicalResourceId"] in json.loads(stack["template_body"])["Resources"], "<Response/>")

    def autoscaling(self):
        request = dict(parse_qsl(self.body.decode()))
        name = request["AutoScalingGroupName"]
        if request["Action"] == "DescribeInstanceRefreshes":
            self.authorize("autoscaling:DescribeInstanceRefreshes", "*")
            refreshes = "".join(f"<member><Status>{status}</Status></member>" for status in self.cloud.refreshes)
            return f"<Response><DescribeInstanceRefreshesResult><InstanceRefreshes>{refreshes}</InstanceRefreshes></DescribeInstanceRefreshesResult></Response>"
        self.authorize(f"autoscaling:{request['Action']}", self.arn("autoscaling", f"autoScalingGroup:1:autoScalingGroupName/{name}"))
        (hook,) = self.cloud.state.one("aws_autoscaling_group", region=self.region, name=name)["initial_lifecycle_hook"]
        # An instance can be ready before its lifecycle hook begins.
        if not self.instance.has_hook_begun:
            self.instance.has_hook_begun = True
            raise Refusal("ValidationError")
        return self.report(request["LifecycleHookName"] == hook["name"], "<Response><CompleteLifecycleActionResult/></Response>")

    def report(self, is_expected, answer):
        if self.instance.is_reported or not is_expected:
            raise Refusal("ValidationError")
        self.instance.is_reported = True
        return answer

    def s3(self):
        bucket, url = self.headers["Host"].split(".")[0], urlsplit(self.path)
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        if url.path == "/":
            self.authorize("s3:ListBucket", f"arn:aws:s3:::{bucket}")
        else:
            read = "GetObjectVersion" if "versionId" in query else "GetObject"
            delete = "AbortMultipartUpload" if "uploadId" in query else "DeleteObject"
            action = {"GET": read, "HEAD": read, "PUT": "PutObject", "POST": "PutObject", "DELETE": delete}[self.command]
            self.authorize(f"s3:{action}", f"arn:aws:s3:::{bucket}{url.path}")
        if "versionId" in query:
            package = self.cloud.state.one("aws_s3_object", bucket=bucket, key=url.path[1:], version_id=query["versionId"])
            return Path(package["source"]).read_bytes() + self.cloud.package_suffix
        # The S3 server has the bucket in the path, so the request needs a new signature.
        path = f"/{bucket}{url.path.rstrip('/')}" + (f"?{url.query}" if url.query and "X-Amz-Signature" not in query else "")
        headers = {name: value for name, value in self.headers.items() if re.match("range|if-|x-amz-(meta|checksum)", name.lower())}
        request = AWSRequest(self.command, f"http://{S3_SERVER}{path}", headers, self.body)
        S3SigV4Auth(S3_CREDENTIALS, "s3", self.region).add_auth(request)
        connection = http.client.HTTPConnection(S3_SERVER)
        connection.request(self.command, path, self.body, dict(request.headers))
        response = connection.getresponse()
        self.response_headers = {name.lower(): value for name, value in response.getheaders() if name.lower() != "transfer-encoding"}
        return response.status, response.read()
