"""Presents moto's S3 as Google Cloud Storage, whose XML API differs from S3 in little but these headers.

Usage: gcs_proxy.py PORT MOTO_HOST:PORT. Tokens and signatures are not checked.
"""

import http.client
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

# moto answers requests without a key as anonymous ones.
AUTHORIZATION = "AWS4-HMAC-SHA256 Credential=id/20200101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self) -> None:
        target = urlsplit(self.path)
        is_signed_url = "X-Goog-Signature=" in target.query
        if not is_signed_url and not self.headers.get("Authorization", "").startswith("Bearer "):
            return self.send_error(401)
        headers = {name.lower(): value for name, value in self.headers.items()} | {"authorization": AUTHORIZATION}
        if headers.pop("x-goog-if-generation-match", None) == "0":
            headers["if-none-match"] = "*"
        # Google's clients encode the slashes of an object's name.
        path = unquote(target.path) + ("" if is_signed_url or not target.query else "?" + target.query)
        moto = http.client.HTTPConnection(sys.argv[2])
        moto.request(self.command, path, self.rfile.read(int(headers.get("content-length", 0))), headers)
        response = moto.getresponse()
        body = response.read()
        moto.close()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("connection", "content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", response.getheader("Content-Length", len(body)))
        self.send_header("x-goog-generation", "1")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
