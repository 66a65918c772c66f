"""`VirtualRegistryClient`, the client for `/api/v4` and `/api/v1`."""

from __future__ import annotations

import os
import ssl
from typing import Any, Mapping, Optional, Union

from . import connection
from .transport import Query, Transport, segment
from .v1 import Endpoint
from .virtual import VirtualRegistries


class VirtualRegistryClient(VirtualRegistries):
    """A client for one Roadstead server. Instances are thread-safe.

    `base_url` and `token` default to the environment variables `ROADSTEAD_URL` and `ROADSTEAD_TOKEN` or, if
    `ROADSTEAD_URL` is not set, to `GITLAB_URL` and `GITLAB_TOKEN`. To authenticate as a CI job, pass `job_token` instead.

    `timeout` is the connect and read timeout in seconds. `retries` is how many times to retry an idempotent request if
    the server is unreachable or responds with 429, 502, 503 or 504. If the server uses a private CA, pass an SSL
    `context` that trusts it.
    """

    def __init__(
        self,
        base_url: Optional[str] = None,
        token: Optional[str] = None,
        *,
        timeout: float = 30.0,
        job_token: Optional[str] = None,
        retries: int = 2,
        context: Optional[ssl.SSLContext] = None,
    ) -> None:
        server = connection.find(base_url, token, job_token, os.environ)
        self.base_url = server.url
        self._transport = Transport(server, timeout=timeout, retries=retries, context=context)

    def __repr__(self) -> str:
        return f"VirtualRegistryClient({self.base_url!r})"

    def v1(self, *segments: Union[int, str]) -> Endpoint:
        """Returns an endpoint under `/api/v1`, URL-encoding each segment: `v1("upstreams", 3)` is `/api/v1/upstreams/3`."""
        return Endpoint(self._transport, "/api/v1/" + "/".join(map(segment, segments)))

    def request(
        self, method: str, path: str, *, query: Optional[Query] = None, body: Optional[Mapping[str, Any]] = None
    ) -> Any:
        """Sends a request to any endpoint, such as `("GET", "/api/v1/signing_keys")`, and returns the JSON response."""
        return self._transport.json(method, path, query=query, body=body)
