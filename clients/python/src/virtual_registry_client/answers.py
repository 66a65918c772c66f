"""Types of the responses. Responses are plain dicts with these keys. Times are ISO 8601 strings in UTC."""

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
    """A cache entry of one upstream: a manifest under a tag, a manifest under a digest, or a blob."""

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
    """The cleanup policy of a group. It removes cache entries that were not used for `keep_n_days_after_download` days."""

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


class Group(TypedDict):
    """A group. Registries, upstreams and tokens belong to one."""

    id: int
    path: str
    created_at: str


class WhoAmI(TypedDict):
    """The principal of the request: the token or CI job that the server identified."""

    kind: str
    name: str
    token_id: Optional[int]
    group_id: Optional[int]
    role: str
    expires_at: Optional[str]


class RegistrySettings(RegistryDetails):
    """All settings of a registry, including those that `/api/v4` does not have."""

    anonymous_pull: bool
    needs_token: bool
    pull_prefix: str
    mirrors: List[str]
    default_mirror: bool


class _RuleRequired(TypedDict):
    effect: str
    image: str


class Rule(_RuleRequired, total=False):
    """A rule that allows or denies images of an upstream. `effect` is `allow` or `deny`."""

    tag: Optional[str]
    instead: Optional[str]
    reason: Optional[str]


class UpstreamSettings(UpstreamDetails):
    """All settings of an upstream, including those that `/api/v4` does not have."""

    validity_seconds: int
    stale_if_error_seconds: int
    on_not_found: str
    on_error: str
    rules: List[Rule]
    owns: List[str]
    ca: Optional[str]
    stands_for: Optional[str]
    token_host: Optional[str]
    hardened: bool
    counterparts: List[str]
    failure: Optional[Dict[str, Any]]
    pull_limit: Optional[Dict[str, Any]]


class Token(TypedDict):
    """The metadata of a token, without its value."""

    id: int
    name: str
    group_id: int
    role: str
    created_at: str
    expires_at: Optional[str]
    last_used_at: Optional[str]


class CreatedToken(Token):
    """A new token. `token` is its value, which only this response contains."""

    token: str


class Expiry(TypedDict):
    """A certificate or a token that expires."""

    kind: str
    name: str
    group_id: Optional[int]
    expires_at: str
    days_left: int


class LoginToken(TypedDict):
    """A short-lived password for pulls."""

    token: str
    expires_at: str


class Explanation(TypedDict):
    """The predicted outcome of a pull. The server determines it without an upstream request."""

    registry_id: int
    image: str
    repository: str
    reference: str
    steps: List[Dict[str, Any]]
    digest: Optional[str]
    size: Optional[int]
    media_type: Optional[str]
    freshness: str
    checked_at: Optional[str]
    fresh_until: Optional[str]
    refused: Optional[str]
    answered_by: Optional[int]
    asked_first: Optional[int]
    stored: bool
    stored_elsewhere: bool
    stored_images: List[Dict[str, Any]]
    upstreams: List[Dict[str, Any]]
    needs_token: bool
    who_may_pull: Optional[List[Dict[str, Any]]]
    last_failure: Optional[Dict[str, Any]]
    deletion: Optional[Dict[str, Any]]


class Why(TypedDict):
    """Why a pull failed or was slow, with the stories of the requests that fit, newest first."""

    cause: Optional[str]
    summary: str
    advice: str
    is_certain: bool
    is_complete: bool
    stories: List[Dict[str, Any]]
    last_hour: List[Dict[str, Any]]


class Pulled(TypedDict):
    """Whether a registry has served an image. Requests to other gateways appear up to `delay_seconds` later."""

    pulled: bool
    now_ms: int
    delay_seconds: int


class Storage(TypedDict):
    """The space that stored images take in the region of the gateway. The totals are null unless the caller is an admin."""

    region: str
    used_bytes: Optional[int]
    reclaimable_bytes: Optional[int]
    limit_bytes: Optional[int]
    is_complete: bool
    uses: List[Dict[str, Any]]


class WarmedImage(TypedDict):
    """The result for an image that was downloaded before a client pulls it."""

    image: str
    digest: Optional[str]
    bytes: int
    stored_bytes: int
    is_complete: bool
    error: Optional[str]


class Images(TypedDict):
    """A page of cached repositories. `matching` counts those of all pages."""

    images: List[Dict[str, Any]]
    matching: Dict[str, int]
    total_images: int
    total_bytes: int
    similar: Optional[str]
    is_complete: bool


class ImageDetails(TypedDict):
    """The cached tags and the pulls of a repository."""

    stored: List[Dict[str, Any]]
    tags: List[Dict[str, Any]]
    newest_digest: Optional[str]
    teams: List[Dict[str, Any]]
    is_complete: bool


class PurgedImage(TypedDict):
    """The number of cache entries that a purge has deleted."""

    entries: int
    is_complete: bool


class Activity(TypedDict):
    """The current pulls and downloads. `latest_pulls` is null for a reader."""

    gateway: str
    gateway_count: int
    last_minute: Dict[str, int]
    history: List[Dict[str, Any]]
    download_count: int
    downloads: List[Dict[str, Any]]
    upstreams: List[Dict[str, Any]]
    latest_pulls: Optional[List[Dict[str, Any]]]


class Cluster(TypedDict):
    """The cluster, as the gateway that answers sees it."""

    gateway: str
    has_leader: bool
    regions: List[Dict[str, Any]]
    gateways: List[Dict[str, Any]]
    nodes: List[Dict[str, Any]]
    wrong_clocks: List[str]


class AuditRecord(TypedDict, total=False):
    """A record of the audit log. `kind` is `pull` or `change`.

    The keys up to `group_id` are common to both kinds. Each of the others depends on the kind.
    """

    at: str
    kind: str
    gateway: str
    request_id: str
    principal: Dict[str, Any]
    group_id: Optional[int]
    registry_id: int
    image: str
    reference: str
    digest: Optional[str]
    upstream_id: Optional[int]
    upstream: Optional[str]
    cache: str
    status: int
    error: str
    bytes: int
    duration_ms: int
    client: str
    action: str
    object: Dict[str, Any]
    fields: List[str]
    rules: Dict[str, Any]
    outcome: str


class Usage(TypedDict):
    """Usage counts. A field is null if the counts are summed over it."""

    day: Optional[str]
    registry_id: Optional[int]
    upstream_id: Optional[int]
    image: Optional[str]
    tag: Optional[str]
    principal: Optional[str]
    pulls: int
    hits: int
    bytes: int
    last_pulled_at: str
