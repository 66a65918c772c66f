"""A registry with one image. A case sets its certificates and rewrites the bytes of its responses."""

import contextlib
import hashlib
import json
import socket
import ssl
import threading
from dataclasses import dataclass, field
from typing import Callable

IMAGE = b"application/vnd.oci.image.manifest.v1+json"
CONFIG = json.dumps({"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": []}}).encode()
DESCRIPTOR = {
    "mediaType": "application/vnd.oci.image.config.v1+json",
    "digest": "sha256:" + hashlib.sha256(CONFIG).hexdigest(),
    "size": len(CONFIG),
}
MANIFEST = json.dumps({"schemaVersion": 2, "mediaType": IMAGE.decode(), "config": DESCRIPTOR, "layers": []}).encode()
TAGS = ["1", "2"]


@dataclass
class Case:
    title: str
    # The certificates that the server sends, and those that clients are given.
    chain: list
    trusted: list
    # A part of the error of Roadstead. None if it accepts the server.
    error: str | None = None
    # Whether skopeo has to agree. It may not where the versions of Go differ, or where the documentation says so.
    is_as_skopeo: bool = True
    # Attributes of the `SSLContext`, and methods with their argument.
    tls: dict = field(default_factory=dict)
    rewrite: Callable[[bytes], bytes] = lambda response: response
    # Header values. HOST becomes the address of the server.
    challenge: bytes | None = None
    location: bytes | None = None
    link: bytes = b'<?last=1>; rel="next"'


def response(status: bytes, body: bytes = b"{}", kind: bytes = b"application/json", header: bytes = b"") -> bytes:
    lines = [b"HTTP/1.1 " + status, b"Connection: close", b"Content-Type: " + kind, header, b"Content-Length: %d" % len(body)]
    return b"\r\n".join(filter(None, lines)) + b"\r\n\r\n" + body


class Server:
    def __init__(self, case: Case):
        self.case = case
        self.requests = []
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.set_ciphers("DEFAULT:@SECLEVEL=0")
        chain = case.chain[0].path.with_suffix(".chain")
        chain.write_text("".join(certificate.pem for certificate in case.chain))
        self.context.load_cert_chain(chain, case.chain[0].key)
        for name, value in case.tls.items():
            if callable(getattr(self.context, name)):
                getattr(self.context, name)(value)
            else:
                setattr(self.context, name, value)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.host = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=self.listener.accept()[:1], daemon=True).start()

    def serve(self, plain: socket.socket) -> None:
        # Python closes a connection without the alert of TLS.
        with contextlib.suppress(OSError, ValueError), self.context.wrap_socket(plain, server_side=True) as connection:
            with connection.makefile("rb") as reader:
                method, target, _ = reader.readline().split(b" ")
                headers = b"".join(iter(lambda: reader.readline().strip(), b""))
            self.requests.append(target.decode())
            answer = self.answer(target, b"Bearer secret" in headers).replace(b"HOST", self.host.encode())
            if method == b"HEAD":
                answer = answer[: answer.index(b"\r\n\r\n") + 4]
            connection.sendall(self.case.rewrite(answer))

    def answer(self, target: bytes, is_signed_in: bool) -> bytes:
        case = self.case
        if target.startswith(b"/token"):
            return response(b"200 OK", b'{"token": "secret"}')
        if b"/moved" in target or (b"/blobs/" in target and not case.location):
            return response(b"200 OK", CONFIG, b"application/octet-stream")
        if case.challenge and not is_signed_in:
            return response(b"401 Unauthorized", header=b"WWW-Authenticate: " + case.challenge)
        if b"/blobs/" in target:
            return response(b"307 Temporary Redirect", header=b"Location: " + case.location)
        if b"/manifests/" in target:
            return response(b"200 OK", MANIFEST, IMAGE)
        if b"last=" in target:
            return response(b"200 OK", json.dumps({"tags": TAGS[1:]}).encode())
        if b"/tags/list" in target:
            link = case.link.replace(b"?", target.split(b"?")[0] + b"?")
            return response(b"200 OK", json.dumps({"tags": TAGS[:1]}).encode(), header=b"Link: " + link)
        return response(b"200 OK" if target == b"/v2/" else b"404 Not Found")
