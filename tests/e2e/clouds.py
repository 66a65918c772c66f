"""The registries and identity services of AWS, Google and Azure under their real names, made from their documentation.

    clouds.py UPSTREAM_URL MOTO_URL

Passwords are as long as real ones, and expire after LIFETIME. moto answers for STS and ECR, after botocore has checked the signature.
Each registry serves the image of the upstream under any tag. While the file `outage` exists, nothing is issued.
"""
import base64, json, os, re, secrets, ssl, sys, threading, time, urllib.error, urllib.request
from collections import defaultdict
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding

UPSTREAM, MOTO = sys.argv[1:]
LIFETIME = 6
ACR = 'https://containerregistry.azure.net'
# The user and the identity that each registry lets in.
REGISTRIES = {
    '111111111111.dkr.ecr.eu-west-1.amazonaws.com': ('AWS', 'user'),
    '222222222222.dkr.ecr.eu-west-1.amazonaws.com': ('AWS', 'arn:aws:iam::222222222222:role/pull'),
    'europe-docker.pkg.dev': ('oauth2accesstoken', 'machine'),
    'us-docker.pkg.dev': ('oauth2accesstoken', 'pull@shop.iam.gserviceaccount.com'),
    'shop.azurecr.io': ('00000000-0000-0000-0000-000000000000', 'shop.azurecr.io'),
    'registry.example': ('robot', 'file'),
}
aws_keys = {'AKIASTORED': ('stored-secret', None, 'user'), 'ASIAMACHINE': ('machine-secret', 'session', 'instance')}
issued, used, refused = {}, defaultdict(set), []


def issue(identity):
    end = time.time() + LIFETIME
    claims = base64.urlsafe_b64encode(json.dumps({'exp': int(end)}).encode()).decode().rstrip('=')
    token = f'e30.{claims}.{secrets.token_urlsafe(1500)}'
    issued[token] = (identity, end)
    return token


def identity_of(token):
    identity, end = issued.get(token, (None, 0))
    return identity if time.time() < end else None


def rfc3339(seconds):
    return datetime.fromtimestamp(time.time() + seconds, timezone.utc).strftime('%Y-%m-%dT%H:%M:%SZ')


def forward(url, method, headers, body=None):
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method))
    except urllib.error.HTTPError as error:
        response = error
    kept = ('content-type', 'content-length', 'docker-content-digest')
    return response.status, response.read(), {name: response.headers[name] for name in kept if name in response.headers}


class Cloud(BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'

    def log_message(self, *_):
        pass

    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get('content-length', 0)))
        self.host, url = self.headers['host'], urlsplit(self.path)
        self.fields = dict(parse_qsl(url.query) + parse_qsl(self.body.decode()))
        status, body, headers = (*self.answer(url.path), {})[:3]
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for header in {'content-type': 'application/json', 'content-length': len(body), **headers}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body * (self.command != 'HEAD'))

    do_HEAD = do_POST = do_PUT = do_GET

    def answer(self, path):
        fields, headers = self.fields, self.headers
        if path == '/state':
            return 200, {'expiries': min(sum(not identity_of(one) for one in set(used[host])) for host in REGISTRIES), 'refused': refused}
        if path.startswith('/v2/') or path == '/token':
            return self.registry(path)
        time.sleep(0.1)
        if os.path.exists('outage'):
            return 403, {'message': 'the account is suspended'}
        if self.host.endswith('amazonaws.com'):
            return self.aws()
        if (self.command, path) == ('PUT', '/latest/api/token'):
            return 200, b'imds'
        if path.startswith('/latest/meta-data/iam/') and headers['x-aws-ec2-metadata-token'] == 'imds':
            keys = {'AccessKeyId': 'ASIAMACHINE', 'SecretAccessKey': 'machine-secret', 'Token': 'session', 'Expiration': rfc3339(3600)}
            return 200, keys if path.endswith('/instance') else b'instance'
        if path == '/computeMetadata/v1/instance/service-accounts/default/token' and headers['metadata-flavor'] == 'Google':
            return 200, {'access_token': issue('machine'), 'expires_in': LIFETIME, 'token_type': 'Bearer'}
        if account := re.fullmatch('/v1/projects/-/serviceAccounts/(.*):generateAccessToken', path):
            signed, _, signature = headers['authorization'].removeprefix('Bearer ').rpartition('.')
            public_key.verify(base64.urlsafe_b64decode(signature + '=='), signed.encode(), padding.PKCS1v15(), hashes.SHA256())
            assert json.loads(self.body)['scope']
            return 200, {'accessToken': issue(account[1]), 'expireTime': rfc3339(LIFETIME)}
        if path == '/metadata/identity/oauth2/token' and headers['metadata'] == 'true' and 'api-version' in fields:
            return 200, {'access_token': issue(fields['resource']), 'expires_in': str(LIFETIME)}
        if path == '/tenant/oauth2/v2.0/token' and (fields['client_id'], fields['client_assertion']) == ('client', 'pod'):
            return 200, {'access_token': issue(fields['scope'].removesuffix('/.default')), 'expires_in': LIFETIME}
        if path == '/oauth2/exchange' and fields['grant_type'] == 'access_token' and identity_of(fields['access_token']) == ACR:
            return 200, {'refresh_token': issue(fields['service'])}
        return 400, {'message': f'unexpected request for {path}'}

    def aws(self):
        service, identity = self.host.split('.')[-4], None
        if self.fields.get('WebIdentityToken') != 'pod':
            key, names, signature = re.search(r'Credential=(\w+)/.*SignedHeaders=(.*), ?Signature=(\w+)', self.headers['authorization']).groups()
            secret, session, identity = aws_keys[key]
            request = AWSRequest('POST', f'https://{self.host}{self.path}', {name: self.headers[name] for name in names.split(';')}, self.body)
            request.context['timestamp'] = self.headers['x-amz-date']
            signer = SigV4Auth(Credentials(key, secret), service, 'eu-west-1')
            expected = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
            if (signature, self.headers['x-amz-security-token']) != (expected, session):
                return 400, {'__type': 'InvalidSignatureException', 'message': 'The request signature we calculated does not match'}
        # STS also takes its parameters from the query, but moto only from the body.
        headers = {name: value for name, value in self.headers.items() if name != 'content-length'}
        status, body, _ = forward(MOTO, 'POST', headers, self.body or urlencode(self.fields).encode())
        if service == 'sts':
            key, secret, session = (re.search(f'<{name}>(.*?)<', body.decode())[1] for name in ('AccessKeyId', 'SecretAccessKey', 'SessionToken'))
            aws_keys[key] = (secret, session, self.fields['RoleArn'])
            return status, body
        body = json.loads(body)
        token = base64.b64encode(f'AWS:{issue(identity)}'.encode()).decode()
        body['authorizationData'][0].update(authorizationToken=token, expiresAt=time.time() + LIFETIME)
        return status, body

    def registry(self, path):
        is_basic = '.ecr.' in self.host or self.host == 'registry.example'
        scheme, _, value = self.headers.get('authorization', '').partition(' ')
        if scheme == 'Basic' and (is_basic or path == '/token'):
            user, password = base64.b64decode(value).decode().split(':')
            if (user, identity_of(password)) != REGISTRIES[self.host]:
                refused.append(self.host)
                return 403, {'errors': [{'code': 'DENIED', 'message': 'Your authorization token has expired. Reauthenticate and try again.'}]}
            used[self.host].add(password)
            if path == '/token':
                return 200, {'token': issue(f'pull from {self.host}'), 'expires_in': LIFETIME // 2}
        elif identity_of(value) != f'pull from {self.host}':
            challenge = 'Basic realm="registry"' if is_basic else f'Bearer realm="https://{self.host}/token",service="{self.host}"'
            return 401, b'Not Authorized', {'www-authenticate': challenge}
        return forward(UPSTREAM + re.sub(r'/manifests/\d+$', '/manifests/1', path), self.command, {'accept': self.headers.get('accept', '*/*')})


pem = Path('cloud.key').read_text()
public_key = serialization.load_pem_private_key(pem.encode(), None).public_key()
Path('google.json').write_text(json.dumps({'private_key': pem, 'private_key_id': '1', 'client_email': 'cache@shop.iam.gserviceaccount.com'}))
ThreadingHTTPServer.request_queue_size = 128
secure, metadata = ThreadingHTTPServer(('127.0.0.1', 443), Cloud), ThreadingHTTPServer(('169.254.169.254', 80), Cloud)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain('cloud.pem', 'cloud.key')
secure.socket = context.wrap_socket(secure.socket, server_side=True, do_handshake_on_connect=False)
for server in (secure, metadata):
    threading.Thread(target=server.serve_forever, daemon=True).start()
while True:
    # As `command > file` does it: the file is empty while the command runs.
    with open('secrets/password', 'w') as file:
        time.sleep(0.2)
        file.write(issue('file') + '\n')
    time.sleep(LIFETIME / 2)
