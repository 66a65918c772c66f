"""Methods of `/api/v1`, Roadstead's own API. GitLab does not have it and responds with 404."""

from __future__ import annotations

from datetime import date, datetime, timezone
from typing import Dict, Iterator, List, Optional, Sequence, Union, cast

from .answers import (
    AuditRecord,
    CreatedToken,
    Expiry,
    Explanation,
    Group,
    LoginToken,
    Pulled,
    Why,
    RegistrySettings,
    RegistryUpstream,
    Rule,
    Storage,
    Token,
    UpstreamSettings,
    Usage,
    WarmedImage,
    WhoAmI,
)
from .transport import Query, Transport, segment
from .virtual import GroupId

TimeOrDate = Union[str, date, datetime]
"""A time or a date, as an ISO 8601 string or a Python object. A `datetime` without a time zone is local time."""


def _format_time(value: Optional[TimeOrDate]) -> Optional[str]:
    if isinstance(value, datetime):
        return value.astimezone(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return value.isoformat() if isinstance(value, date) else value


def _format_date(value: Optional[TimeOrDate]) -> Optional[str]:
    if isinstance(value, datetime):
        return value.astimezone(timezone.utc).date().isoformat()
    return _format_time(value)


class Additions:
    """The methods of `/api/v1`."""

    _transport: Transport

    # Groups and the principal

    def list_groups(self) -> List[Group]:
        """Lists the group of the token. For an admin, lists all groups."""
        return cast(List[Group], list(self._transport.pages("/api/v1/groups")))

    def create_group(self, path: str) -> Group:
        """Creates a group without registries. For admins."""
        return cast(Group, self._transport.json("POST", "/api/v1/groups", body={"path": path}))

    def delete_group(self, group_id: GroupId) -> None:
        """Deletes a group that has no registries, upstreams, tokens and rules for CI jobs. For admins."""
        self._transport.json("DELETE", f"/api/v1/groups/{segment(group_id)}")

    def whoami(self) -> WhoAmI:
        """Returns the principal that the server identified by the token."""
        return cast(WhoAmI, self._transport.json("GET", "/api/v1/whoami"))

    # Settings of registries and upstreams

    def list_registry_settings(self, group_id: Optional[GroupId] = None) -> List[RegistrySettings]:
        """Lists registries with all their settings, of one group or of every group that the token has access to."""
        return cast(List[RegistrySettings], list(self._transport.pages("/api/v1/registries", query={"group_id": group_id})))

    def get_registry_settings(self, registry_id: int) -> RegistrySettings:
        """Returns all settings of a registry, and the path prefix of its images (`pull_prefix`)."""
        return cast(RegistrySettings, self._transport.json("GET", f"/api/v1/registries/{segment(registry_id)}"))

    def update_registry_settings(
        self,
        registry_id: int,
        anonymous_pull: Optional[bool] = None,
        open_shared_upstreams: Optional[bool] = None,
    ) -> RegistrySettings:
        """Changes settings of a registry. `anonymous_pull` allows pulls without a token.

        `open_shared_upstreams` confirms that this includes upstreams of other groups. Only an admin can confirm it.
        """
        body = {"anonymous_pull": anonymous_pull, "open_shared_upstreams": open_shared_upstreams}
        path = f"/api/v1/registries/{segment(registry_id)}"
        return cast(RegistrySettings, self._transport.json("PATCH", path, body=body))

    def list_upstream_settings(self, group_id: Optional[GroupId] = None) -> List[UpstreamSettings]:
        """Lists upstreams with all their settings and rules, of one group or of every group that the token has access to."""
        return cast(List[UpstreamSettings], list(self._transport.pages("/api/v1/upstreams", query={"group_id": group_id})))

    def get_upstream_settings(self, upstream_id: int) -> UpstreamSettings:
        """Returns all settings of an upstream, and its rules."""
        return cast(UpstreamSettings, self._transport.json("GET", f"/api/v1/upstreams/{segment(upstream_id)}"))

    def create_upstream_with_settings(
        self,
        registry_id: int,
        url: str,
        name: str,
        *,
        username: Optional[str] = None,
        password: Optional[str] = None,
        description: Optional[str] = None,
        validity_seconds: Optional[int] = None,
        stale_if_error_seconds: Optional[int] = None,
        on_not_found: Optional[str] = None,
        on_error: Optional[str] = None,
        rules: Optional[Sequence[Rule]] = None,
        owns: Optional[Sequence[str]] = None,
        ca: Optional[str] = None,
        stands_for: Optional[str] = None,
        token_host: Optional[str] = None,
        hardened: Optional[bool] = None,
        counterparts: Optional[Sequence[str]] = None,
    ) -> UpstreamSettings:
        """Creates an upstream with its settings and rules, as the last one of a registry.

        The server applies everything in one step, so the rules are in force from the start. `update_upstream_settings`
        describes the settings.
        """
        body = {
            "url": url,
            "name": name,
            "username": username,
            "password": password,
            "description": description,
            "validity_seconds": validity_seconds,
            "stale_if_error_seconds": stale_if_error_seconds,
            "on_not_found": on_not_found,
            "on_error": on_error,
            "rules": None if rules is None else list(rules),
            "owns": None if owns is None else list(owns),
            "ca": ca,
            "stands_for": stands_for,
            "token_host": token_host,
            "hardened": hardened,
            "counterparts": None if counterparts is None else list(counterparts),
        }
        path = f"/api/v1/registries/{segment(registry_id)}/upstreams"
        return cast(UpstreamSettings, self._transport.json("POST", path, body=body))

    def share_upstream(
        self, registry_id: int, upstream_id: int, open_shared_upstreams: Optional[bool] = None
    ) -> RegistryUpstream:
        """Adds an upstream to a registry, as the last one. An admin can add upstreams of other groups.

        If the registry allows anonymous pulls, `open_shared_upstreams` confirms that clients without a token may pull from it.
        """
        body = {
            "registry_id": registry_id,
            "upstream_id": upstream_id,
            "open_shared_upstreams": open_shared_upstreams,
        }
        return cast(RegistryUpstream, self._transport.json("POST", "/api/v1/registry_upstreams", body=body))

    def update_upstream_settings(
        self,
        upstream_id: int,
        *,
        username: Optional[str] = None,
        password: Optional[str] = None,
        validity_seconds: Optional[int] = None,
        stale_if_error_seconds: Optional[int] = None,
        on_not_found: Optional[str] = None,
        on_error: Optional[str] = None,
        rules: Optional[Sequence[Rule]] = None,
        owns: Optional[Sequence[str]] = None,
        ca: Optional[str] = None,
        stands_for: Optional[str] = None,
        token_host: Optional[str] = None,
        hardened: Optional[bool] = None,
        counterparts: Optional[Sequence[str]] = None,
    ) -> UpstreamSettings:
        """Changes settings of an upstream.

        `validity_seconds` is how long a tag stays fresh; 0 means forever. `stale_if_error_seconds` is how much longer the
        cached copy is served if the upstream fails. `on_not_found` applies to a cached tag that the upstream no longer has:
        `stale` serves the cached copy for 24 more hours, `gone` stops serving it. `on_error` applies to a pull if the
        upstream fails: `stop` fails the pull, `next` continues with the next upstream. `rules` replaces all rules. `owns`
        has patterns of images that only this upstream is asked for. `ca` has certificate authorities (PEM) to trust for it in addition.
        `stands_for` is the registry that it is a mirror of, such as `docker.io`; an empty text removes it. `hardened` counts its
        images as hardened in the adoption report, and `counterparts` has exceptions for it, such as `golang:* = golang:1.25-dev`.
        `token_host` is a host on another domain that may get the credentials. Unless an admin sets it, a new one removes the
        stored credentials, so send `username` and `password` with it.
        """
        body = {
            "username": username,
            "password": password,
            "validity_seconds": validity_seconds,
            "stale_if_error_seconds": stale_if_error_seconds,
            "on_not_found": on_not_found,
            "on_error": on_error,
            "rules": None if rules is None else list(rules),
            "owns": None if owns is None else list(owns),
            "ca": ca,
            "stands_for": stands_for,
            "token_host": token_host,
            "hardened": hardened,
            "counterparts": None if counterparts is None else list(counterparts),
        }
        path = f"/api/v1/upstreams/{segment(upstream_id)}"
        return cast(UpstreamSettings, self._transport.json("PATCH", path, body=body))

    def list_upstream_rules(self, upstream_id: int) -> List[Rule]:
        """Lists the rules that allow or deny images of an upstream. The most specific rule that matches an image decides."""
        return cast(List[Rule], self._transport.json("GET", f"/api/v1/upstreams/{segment(upstream_id)}/rules"))

    def replace_upstream_rules(self, upstream_id: int, rules: Sequence[Rule]) -> List[Rule]:
        """Replaces all rules of an upstream."""
        path = f"/api/v1/upstreams/{segment(upstream_id)}/rules"
        return cast(List[Rule], self._transport.json("PUT", path, body={"rules": list(rules)}))

    # Tokens (role admin)

    def list_tokens(self, group_id: Optional[GroupId] = None) -> List[Token]:
        """Lists the tokens of all groups or of one group, without their values."""
        return cast(List[Token], list(self._transport.pages("/api/v1/tokens", query={"group_id": group_id})))

    def create_token(
        self,
        name: str,
        group_id: GroupId,
        role: str,
        *,
        expires_at: Optional[TimeOrDate] = None,
        expires_in_seconds: Optional[int] = None,
    ) -> CreatedToken:
        """Creates a token. `role` is `reader`, `maintainer` or `admin`.

        The value of the token is `token` in the response. The server does not return it again.
        """
        body = {
            "name": name,
            "group_id": group_id,
            "role": role,
            "expires_at": _format_time(expires_at),
            "expires_in_seconds": expires_in_seconds,
        }
        return cast(CreatedToken, self._transport.json("POST", "/api/v1/tokens", body=body))

    def delete_token(self, token_id: int) -> None:
        """Revokes a token."""
        self._transport.json("DELETE", f"/api/v1/tokens/{segment(token_id)}")

    def rotate_admin_token(self) -> CreatedToken:
        """Replaces the admin token. The previous one is never accepted again, and the server does not return the new one again."""
        return cast(CreatedToken, self._transport.json("POST", "/api/v1/admin_token", body={}))

    def list_expiries(self) -> List[Expiry]:
        """Lists the certificates and tokens that expire, the earliest first. Only an admin sees all of them."""
        return cast(List[Expiry], list(self._transport.pages("/api/v1/expiries")))

    def create_login_token(self) -> LoginToken:
        """Creates a password for `docker login`, valid for an hour and for pulls only."""
        return cast(LoginToken, self._transport.json("POST", "/api/v1/login_tokens", body={}))

    # Diagnostics, audit log and usage

    def explain(self, registry_id: int, image: str) -> Explanation:
        """Predicts the outcome of a pull: the upstream, the freshness of the cached copy, and the principals that may pull.

        `image` has a tag or a digest: `library/alpine:3.20` or `library/alpine@sha256:…`.
        """
        query: Query = {"registry_id": registry_id, "image": image}
        return cast(Explanation, self._transport.json("GET", "/api/v1/explain", query=query))

    def why(self, text: Optional[str] = None, *, cause: Optional[str] = None, limit: Optional[int] = None) -> Why:
        """Finds the cause of a failed or slow pull. `text` is what the client printed, a request ID, or an image."""
        query: Query = {"text": text, "cause": cause, "limit": limit}
        return cast(Why, self._transport.json("GET", "/api/v1/why", query=query))

    def pulled(self, registry_id: int, image: str, *, since_ms: Optional[int] = None) -> Pulled:
        """Returns whether the registry has served the image's repository since `since_ms`, the `now_ms` of an earlier result."""
        query: Query = {"registry_id": registry_id, "image": image, "since_ms": since_ms}
        return cast(Pulled, self._transport.json("GET", "/api/v1/pulled", query=query))

    def storage(self, *, group_id: Optional[GroupId] = None, group_by: Optional[str] = None) -> Storage:
        """Returns the space that stored images take, the largest first.

        `group_by` is what the space is summed by: `image`, `upstream` (the default), `registry` or `group`.
        """
        query: Query = {"group_id": group_id, "group_by": group_by}
        return cast(Storage, self._transport.json("GET", "/api/v1/storage", query=query))

    def warm_up(self, registry_id: int, images: Sequence[str], platforms: Optional[Sequence[str]] = None) -> List[WarmedImage]:
        """Downloads images before a client pulls them, and returns the result for each when all have ended.

        An image is named as for `docker pull`. `platforms` is `["linux/amd64"]` by default. A result without `is_complete` has an `error`.
        """
        body = {"images": list(images), "platforms": list(platforms) if platforms else None}
        lines = self._transport.lines("POST", f"/api/v1/registries/{segment(registry_id)}/warm_up", body=body)
        return [cast(WarmedImage, line) for line in lines if line["is_complete"] or line["error"]]

    def iterate_audit(
        self,
        *,
        start: Optional[TimeOrDate] = None,
        end: Optional[TimeOrDate] = None,
        kind: Optional[str] = None,
        registry_id: Optional[int] = None,
        upstream_id: Optional[int] = None,
        image: Optional[str] = None,
        principal: Optional[str] = None,
        group_id: Optional[GroupId] = None,
        error: Optional[str] = None,
    ) -> Iterator[AuditRecord]:
        """Iterates over the records of the audit log, newest first. Each page is fetched when it is needed.

        `kind` is `pull` or `change`. `principal` filters by principal name (substring match), `error` by the error
        of a pull. The server returns at most 10,000 records for one `end`. The iterator then raises `Invalid`; continue with
        an earlier `end`.
        """
        query: Query = {
            "from": _format_time(start),
            "to": _format_time(end),
            "kind": kind,
            "registry_id": registry_id,
            "upstream_id": upstream_id,
            "image": image,
            "principal": principal,
            "group_id": group_id,
            "error": error,
        }
        return self._transport.pages("/api/v1/audit", query=query, continuation=("X-Looked-Back-To", "to"))

    def list_usage(
        self,
        *,
        start: Optional[TimeOrDate] = None,
        end: Optional[TimeOrDate] = None,
        registry_id: Optional[int] = None,
        image: Optional[str] = None,
        group_id: Optional[GroupId] = None,
        group_by: Optional[str] = None,
    ) -> List[Usage]:
        """Lists the number of pulls, cache hits and bytes between two dates.

        `group_by` is the field that the counts are summed by: `image`, `day` or `principal` (the principal).
        """
        query = _usage_query(start, end, registry_id, image, group_id, group_by)
        return cast(List[Usage], list(self._transport.pages("/api/v1/usage", query=query)))

    def usage_csv(
        self,
        *,
        start: Optional[TimeOrDate] = None,
        end: Optional[TimeOrDate] = None,
        registry_id: Optional[int] = None,
        image: Optional[str] = None,
        group_id: Optional[GroupId] = None,
        group_by: Optional[str] = None,
    ) -> str:
        """Returns the result of `list_usage` as CSV."""
        query: Query = {**_usage_query(start, end, registry_id, image, group_id, group_by), "format": "csv"}
        text, page = "", None
        while page is None or page:
            response = self._transport.send("GET", "/api/v1/usage", query={**query, "page": page}, accept="text/csv")
            part = response.body.decode()
            # Every page has a header line. Only the first one is kept.
            text += part if not text else part.partition("\n")[2]
            page = response.headers.get("X-Next-Page", "")
        return text


def _usage_query(
    start: Optional[TimeOrDate],
    end: Optional[TimeOrDate],
    registry_id: Optional[int],
    image: Optional[str],
    group_id: Optional[GroupId],
    group_by: Optional[str],
) -> Dict[str, Union[None, str, int, bool]]:
    return {
        "from": _format_date(start),
        "to": _format_date(end),
        "registry_id": registry_id,
        "image": image,
        "group_id": group_id,
        "group_by": group_by,
    }
