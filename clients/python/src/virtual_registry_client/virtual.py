"""Methods of `/api/v4`, which is compatible with GitLab: registries, upstreams, cache entries and cleanup policies.

Parameters that are `None` are not sent, so `update_` methods keep the current value and `create_` methods use the default.
"""

from __future__ import annotations

from typing import Iterator, List, Optional, Union, cast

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
from .transport import Transport, segment

GroupId = Union[int, str]
"""The ID of a group, as an integer or a string, or its path."""

_CONTAINER = "/api/v4/virtual_registries/container"


def _group_path(group_id: GroupId, rest: str) -> str:
    return f"/api/v4/groups/{segment(group_id)}/-/virtual_registries/{rest}"


def _registry_path(registry_id: int, rest: str = "") -> str:
    return f"{_CONTAINER}/registries/{segment(registry_id)}{rest}"


def _upstream_path(upstream_id: int, rest: str = "") -> str:
    return f"{_CONTAINER}/upstreams/{segment(upstream_id)}{rest}"


def _association_path(registry_upstream_id: int) -> str:
    return f"{_CONTAINER}/registry_upstreams/{segment(registry_upstream_id)}"


class VirtualRegistries:
    """The methods of `/api/v4`."""

    _transport: Transport

    # Registries

    def list_virtual_registries(self, group_id: GroupId) -> List[Registry]:
        """Lists the registries of a group."""
        return cast(List[Registry], self._transport.json("GET", _group_path(group_id, "container/registries")))

    def create_virtual_registry(self, group_id: GroupId, name: str, description: Optional[str] = None) -> Registry:
        """Creates a registry in a group. With an admin token, the group is created too if it does not exist."""
        body = {"name": name, "description": description}
        return cast(Registry, self._transport.json("POST", _group_path(group_id, "container/registries"), body=body))

    def get_virtual_registry(self, registry_id: int) -> RegistryDetails:
        """Returns a registry and its upstreams, in lookup order."""
        return cast(RegistryDetails, self._transport.json("GET", _registry_path(registry_id)))

    def update_virtual_registry(
        self, registry_id: int, name: Optional[str] = None, description: Optional[str] = None
    ) -> Registry:
        """Changes the name or the description of a registry."""
        body = {"name": name, "description": description}
        return cast(Registry, self._transport.json("PATCH", _registry_path(registry_id), body=body))

    def delete_virtual_registry(self, registry_id: int) -> None:
        """Deletes a registry. Upstreams that no other registry uses are deleted too, with their cache."""
        self._transport.json("DELETE", _registry_path(registry_id))

    def purge_registry_cache(self, registry_id: int) -> None:
        """Deletes the cache of the upstreams that only this registry uses."""
        self._transport.json("DELETE", _registry_path(registry_id, "/cache"))

    # Upstreams

    def list_group_upstreams(self, group_id: GroupId, upstream_name: Optional[str] = None) -> List[Upstream]:
        """Lists the upstreams of a group. `upstream_name` filters by words that the name contains."""
        path = _group_path(group_id, "container/upstreams")
        return cast(List[Upstream], list(self._transport.pages(path, query={"upstream_name": upstream_name})))

    def list_registry_upstreams(self, registry_id: int) -> List[LinkedUpstream]:
        """Lists the upstreams of a registry, in lookup order."""
        return cast(List[LinkedUpstream], self._transport.json("GET", _registry_path(registry_id, "/upstreams")))

    def create_upstream(
        self,
        registry_id: int,
        url: str,
        name: str,
        username: Optional[str] = None,
        password: Optional[str] = None,
        cache_validity_hours: Optional[int] = None,
        description: Optional[str] = None,
    ) -> LinkedUpstream:
        """Creates an upstream and adds it to the end of a registry's lookup order.

        `cache_validity_hours` is how long a tag stays fresh; 0 means forever.
        """
        body = {
            "url": url,
            "name": name,
            "username": username,
            "password": password,
            "cache_validity_hours": cache_validity_hours,
            "description": description,
        }
        return cast(LinkedUpstream, self._transport.json("POST", _registry_path(registry_id, "/upstreams"), body=body))

    def get_upstream(self, upstream_id: int) -> UpstreamDetails:
        """Returns an upstream and its positions in the registries that use it."""
        return cast(UpstreamDetails, self._transport.json("GET", _upstream_path(upstream_id)))

    def update_upstream(
        self,
        upstream_id: int,
        *,
        url: Optional[str] = None,
        name: Optional[str] = None,
        description: Optional[str] = None,
        username: Optional[str] = None,
        password: Optional[str] = None,
        cache_validity_hours: Optional[int] = None,
    ) -> Upstream:
        """Changes an upstream. A new `url` removes the stored credentials unless both `username` and `password` are sent."""
        body = {
            "url": url,
            "name": name,
            "description": description,
            "username": username,
            "password": password,
            "cache_validity_hours": cache_validity_hours,
        }
        return cast(Upstream, self._transport.json("PATCH", _upstream_path(upstream_id), body=body))

    def delete_upstream(self, upstream_id: int) -> None:
        """Deletes an upstream and its cache, and removes it from every registry."""
        self._transport.json("DELETE", _upstream_path(upstream_id))

    def purge_upstream_cache(self, upstream_id: int) -> None:
        """Deletes the cache of an upstream."""
        self._transport.json("DELETE", _upstream_path(upstream_id, "/cache"))

    def test_upstream(
        self,
        upstream_id: int,
        url: Optional[str] = None,
        username: Optional[str] = None,
        password: Optional[str] = None,
    ) -> ConnectionTest:
        """Tests the connection to an upstream by signing in.

        The parameters override the stored settings for this test only. Stored credentials are never sent to another `url`.
        """
        body = {"url": url, "username": username, "password": password}
        return cast(ConnectionTest, self._transport.json("POST", _upstream_path(upstream_id, "/test"), body=body))

    def test_new_upstream(
        self, group_id: GroupId, url: str, username: Optional[str] = None, password: Optional[str] = None
    ) -> ConnectionTest:
        """Tests the connection to an upstream before it is created. The server stores nothing."""
        body = {"url": url, "username": username, "password": password}
        path = _group_path(group_id, "container/upstreams/test")
        return cast(ConnectionTest, self._transport.json("POST", path, body=body))

    # Upstreams of a registry

    def link_upstream(self, registry_id: int, upstream_id: int) -> RegistryUpstream:
        """Adds an existing upstream to the end of a registry's lookup order. Both must be in the same group."""
        body = {"registry_id": registry_id, "upstream_id": upstream_id}
        return cast(RegistryUpstream, self._transport.json("POST", f"{_CONTAINER}/registry_upstreams", body=body))

    def move_upstream(self, registry_upstream_id: int, position: int) -> RegistryUpstream:
        """Moves an upstream within a registry. Position 1 is the first. The upstreams in between shift by one."""
        body = {"position": position}
        return cast(RegistryUpstream, self._transport.json("PATCH", _association_path(registry_upstream_id), body=body))

    def unlink_upstream(self, registry_upstream_id: int) -> None:
        """Removes an upstream from a registry. The upstream itself is kept."""
        self._transport.json("DELETE", _association_path(registry_upstream_id))

    # Aliases that follow the resource name in the GitLab API
    create_registry_upstream = link_upstream
    update_registry_upstream = move_upstream
    delete_registry_upstream = unlink_upstream

    # Cache entries

    def list_cache_entries(self, upstream_id: int, search: Optional[str] = None) -> List[CacheEntry]:
        """Lists the cache entries of an upstream, newest first. `search` filters by `relative_path` (substring match)."""
        return list(self.iterate_cache_entries(upstream_id, search))

    def iterate_cache_entries(self, upstream_id: int, search: Optional[str] = None) -> Iterator[CacheEntry]:
        """Iterates over the cache entries of an upstream, one page in memory at a time.

        Do not delete entries during the iteration: the following pages would shift, and entries would be skipped. Use
        `list_cache_entries` instead.
        """
        return self._transport.pages(_upstream_path(upstream_id, "/cache_entries"), query={"search": search})

    def delete_cache_entry(self, entry_id: str) -> None:
        """Deletes a cache entry."""
        self._transport.json("DELETE", f"{_CONTAINER}/cache_entries/{segment(entry_id)}")

    # Cleanup policies

    def get_cleanup_policy(self, group_id: GroupId) -> CleanupPolicy:
        """Returns the cleanup policy of a group. Raises `NotFound` if the group has none."""
        return cast(CleanupPolicy, self._transport.json("GET", _group_path(group_id, "cleanup/policy")))

    def create_cleanup_policy(
        self,
        group_id: GroupId,
        *,
        enabled: Optional[bool] = None,
        keep_n_days_after_download: Optional[int] = None,
        cadence: Optional[int] = None,
        notify_on_success: Optional[bool] = None,
        notify_on_failure: Optional[bool] = None,
    ) -> CleanupPolicy:
        """Creates the cleanup policy of a group.

        `keep_n_days_after_download` is how long an unused cache entry is kept. `cadence` is the number of days between runs:
        1, 7, 14, 30 or 90.
        """
        body = {
            "enabled": enabled,
            "keep_n_days_after_download": keep_n_days_after_download,
            "cadence": cadence,
            "notify_on_success": notify_on_success,
            "notify_on_failure": notify_on_failure,
        }
        return cast(CleanupPolicy, self._transport.json("POST", _group_path(group_id, "cleanup/policy"), body=body))

    def update_cleanup_policy(
        self,
        group_id: GroupId,
        *,
        enabled: Optional[bool] = None,
        keep_n_days_after_download: Optional[int] = None,
        cadence: Optional[int] = None,
        notify_on_success: Optional[bool] = None,
        notify_on_failure: Optional[bool] = None,
    ) -> CleanupPolicy:
        """Changes the cleanup policy of a group."""
        body = {
            "enabled": enabled,
            "keep_n_days_after_download": keep_n_days_after_download,
            "cadence": cadence,
            "notify_on_success": notify_on_success,
            "notify_on_failure": notify_on_failure,
        }
        return cast(CleanupPolicy, self._transport.json("PATCH", _group_path(group_id, "cleanup/policy"), body=body))

    def delete_cleanup_policy(self, group_id: GroupId) -> None:
        """Deletes the cleanup policy of a group. Images are then no longer evicted by age."""
        self._transport.json("DELETE", _group_path(group_id, "cleanup/policy"))
