"""A client for Roadstead's management API.

    from virtual_registry_client import VirtualRegistryClient

    client = VirtualRegistryClient("https://roadstead.example", token="rst_…")
    registry = client.create_virtual_registry("default", "platform-images")
    client.create_upstream(registry["id"], "https://registry-1.docker.io", "docker-hub")
    client.v1("registries", registry["id"]).patch(anonymous_pull=True)
"""

from .answers import (
    CacheEntry,
    CleanupPolicy,
    ConnectionTest,
    LinkedUpstream,
    Registry,
    RegistryDetails,
    RegistryUpstream,
    Upstream,
    UpstreamDetails,
)
from .client import VirtualRegistryClient
from .errors import (
    ApiError,
    ConfigurationError,
    Forbidden,
    Incomplete,
    Invalid,
    NotFound,
    RateLimited,
    Unauthorized,
    Unreachable,
)

__all__ = [
    "ApiError",
    "CacheEntry",
    "CleanupPolicy",
    "ConfigurationError",
    "ConnectionTest",
    "Forbidden",
    "Incomplete",
    "Invalid",
    "LinkedUpstream",
    "NotFound",
    "RateLimited",
    "Registry",
    "RegistryDetails",
    "RegistryUpstream",
    "Unauthorized",
    "Unreachable",
    "Upstream",
    "UpstreamDetails",
    "VirtualRegistryClient",
]
