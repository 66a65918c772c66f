"""Response types for `/api/v4`. Responses are plain dicts with these keys. Times are ISO 8601 strings in UTC."""

from __future__ import annotations

from typing import Any, Dict, List, Optional, TypedDict


class Registry(TypedDict):
    """A virtual registry: one pull address for an ordered list of upstreams."""

    id: int
    group_id: int
    name: str
    description: Optional[str]
    created_at: str
    updated_at: str


class RegistryUpstream(TypedDict, total=False):
    """The position of an upstream in a registry.

    A response about a registry omits `registry_id`. A response about an upstream omits `upstream_id`.
    """

    id: int
    registry_id: int
    upstream_id: int
    position: int


class RegistryDetails(Registry):
    """A registry and its upstreams, in lookup order."""

    registry_upstreams: List[RegistryUpstream]


class Upstream(TypedDict):
    """An upstream. Responses never contain its password."""

    id: int
    group_id: int
    url: str
    name: str
    description: Optional[str]
    cache_validity_hours: int
    username: Optional[str]
    created_at: str
    updated_at: str


class UpstreamDetails(Upstream):
    """An upstream and its positions in the registries that use it."""

    registry_upstreams: List[RegistryUpstream]


class LinkedUpstream(Upstream):
    """An upstream and its position in one registry."""

    registry_upstream: RegistryUpstream


class _ConnectionTestRequired(TypedDict):
    success: bool


class ConnectionTest(_ConnectionTestRequired, total=False):
    """The result of a connection test. `result` is the error, and is absent on success."""

    result: str


class CacheEntry(TypedDict):
    """An entry in an upstream's cache: a manifest stored by tag or by digest, or a blob."""

    id: str
    group_id: int
    upstream_id: int
    upstream_checked_at: Optional[str]
    file_md5: Optional[str]
    file_sha1: Optional[str]
    size: int
    relative_path: str
    content_type: Optional[str]
    upstream_etag: Optional[str]
    created_at: str
    updated_at: str
    downloads_count: int
    downloaded_at: Optional[str]


class CleanupPolicy(TypedDict):
    """A group's cleanup policy, which evicts images that have not been used for `keep_n_days_after_download` days."""

    group_id: int
    enabled: bool
    keep_n_days_after_download: int
    cadence: int
    notify_on_success: bool
    notify_on_failure: bool
    next_run_at: Optional[str]
    last_run_at: Optional[str]
    last_run_deleted_size: int
    last_run_deleted_entries_count: int
    last_run_detailed_metrics: Dict[str, Any]
    status: str
    failure_message: Optional[str]
    created_at: str
    updated_at: str
