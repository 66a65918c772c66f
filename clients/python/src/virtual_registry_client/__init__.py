"""A client of Roadstead's management API.

    from virtual_registry_client import VirtualRegistryClient

    client = VirtualRegistryClient("https://roadstead.example", token="rst_…")
    registry = client.create_virtual_registry("default", "platform-images")
    client.create_upstream(registry["id"], "https://registry-1.docker.io", "docker-hub")

============== =====================================================================
module         contents
============== =====================================================================
client         `VirtualRegistryClient`, the client of both APIs
virtual        methods of `/api/v4`: registries, upstreams, cache entries, cleanup
additions      methods of `/api/v1`: settings, rules, tokens, audit log, usage
state          methods of `/api/v1`: cached images, activity, the cluster
connection     the server URL and the token, from arguments or environment variables
transport      HTTP requests with retries, redirects and pagination
errors         exceptions
answers        types of the responses
============== =====================================================================
"""

from .answers import (
    Activity,
    AuditRecord,
    CacheEntry,
    CleanupPolicy,
    Cluster,
    ConnectionTest,
    CreatedToken,
    Expiry,
    Explanation,
    Group,
    ImageDetails,
    Images,
    LinkedUpstream,
    LoginToken,
    Pulled,
    PurgedImage,
    Why,
    Registry,
    RegistryDetails,
    RegistrySettings,
    RegistryUpstream,
    Rule,
    Storage,
    Token,
    Upstream,
    UpstreamDetails,
    UpstreamSettings,
    Usage,
    WarmedImage,
    WhoAmI,
)
from .client import VirtualRegistryClient
from .errors import ApiError, ConfigurationError, Forbidden, Invalid, NotFound, RateLimited, Unauthorized, Unreachable

__all__ = [
    "Activity",
    "ApiError",
    "AuditRecord",
    "CacheEntry",
    "CleanupPolicy",
    "Cluster",
    "ConfigurationError",
    "ConnectionTest",
    "CreatedToken",
    "Expiry",
    "Explanation",
    "Forbidden",
    "Group",
    "ImageDetails",
    "Images",
    "Invalid",
    "LinkedUpstream",
    "LoginToken",
    "NotFound",
    "Pulled",
    "PurgedImage",
    "Why",
    "RateLimited",
    "Registry",
    "RegistryDetails",
    "RegistrySettings",
    "RegistryUpstream",
    "Rule",
    "Storage",
    "Token",
    "Unauthorized",
    "Unreachable",
    "Upstream",
    "UpstreamDetails",
    "UpstreamSettings",
    "Usage",
    "VirtualRegistryClient",
    "WarmedImage",
    "WhoAmI",
]
