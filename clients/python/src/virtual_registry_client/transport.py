"""HTTP requests to the server, with retries, redirects and pagination."""

from __future__ import annotations

import email.utils
import http.client
import json
import random
import re
import socket
import ssl
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from datetime import datetime, timezone
from email.message import Message
from typing import Any, Callable, Dict, Iterator, List, Mapping, Optional, Union
from urllib.parse import parse_qsl, quote, urlencode, urljoin, urlsplit

from .connection import Connection
from .errors import ApiError, Unreachable, class_for

Query = Mapping[str, Union[None, str, int, bool]]

# RFC 9110 §9.2.2. Only these methods are retried.
_IDEMPOTENT_METHODS = frozenset({"GET", "HEAD", "PUT", "DELETE"})
# Temporary failures of the server or of a proxy.
_RETRYABLE_STATUSES = frozenset({429, 502, 503, 504})
_REDIRECT_STATUSES = frozenset({301, 302, 303, 307, 308})
_MAX_REDIRECTS = 5
# The maximum that the server allows.
_PER_PAGE = 100
# In seconds. If `Retry-After` is longer, the client raises the error and the caller decides whether to wait.
_MAX_RETRY_AFTER = 30.0


@dataclass(frozen=True)
class Response:
    """A successful response."""

    status: int
    headers: Message
    body: bytes


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Disables the redirects of urllib, which would send the token to any host. `Transport` handles redirects itself."""

    def redirect_request(self, *_: Any) -> None:
        return None


def segment(value: Union[int, str]) -> str:
    """Encodes a value as one path segment: the group `a/b` becomes `a%2Fb`."""
    text = str(value)
    # URL normalisation removes dot segments, so the request would address a different object.
    if text in ("", ".", ".."):
        raise ValueError(f"{text!r} is not a valid ID")
    return quote(text, safe="")


class Transport:
    """Sends requests to one server."""

    def __init__(
        self,
        connection: Connection,
        *,
        timeout: float,
        retries: int,
        context: Optional[ssl.SSLContext] = None,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._connection = connection
        self._timeout = timeout
        self._retries = retries
        self._sleep = sleep
        handlers: list[urllib.request.BaseHandler] = [_NoRedirects()]
        if context is not None:
            handlers.append(urllib.request.HTTPSHandler(context=context))
        self._opener = urllib.request.build_opener(*handlers)

    def json(self, method: str, path: str, *, query: Optional[Query] = None, body: Optional[Mapping[str, Any]] = None) -> Any:
        """Sends a request and returns the JSON response, or `None` if the response has no content."""
        return self._parse_json(method, path, self.send(method, path, query=query, body=body))

    def lines(self, method: str, path: str, *, body: Mapping[str, Any]) -> List[Any]:
        """Sends a request and returns the response, which has one JSON object per line."""
        response = self.send(method, path, body=body)
        lines = (Response(response.status, response.headers, line) for line in response.body.splitlines())
        return [self._parse_json(method, path, line) for line in lines]

    def pages(self, path: str, *, query: Optional[Query] = None) -> Iterator[Any]:
        """Yields every item of a list. Each page is fetched when its first item is needed."""
        page_query: Dict[str, Union[None, str, int, bool]] = {"per_page": _PER_PAGE, **(query or {})}
        requested_pages: set[str] = set()
        while True:
            response = self.send("GET", path, query=page_query)
            items = self._parse_json("GET", path, response)
            if not isinstance(items, list):
                raise self._error(response.status, f"GET {path}", "the response is not a JSON array")
            yield from items
            next_page = _next_page(response.headers)
            if next_page is None:
                return
            page_query = {**page_query, **next_page}
            page = urlencode(_query_parameters(page_query))
            # Prevents an infinite loop if the server returns the same next page again.
            if page in requested_pages:
                message = "pagination loop: the server returned a next page that was already requested"
                raise self._error(response.status, f"GET {path}", message)
            requested_pages.add(page)

    def cursor_pages(self, path: str, *, query: Query) -> Iterator[Dict[str, Any]]:
        """Yields every page of a search that continues with `next_cursor`. Each is fetched when it is needed."""
        cursor = query.get("cursor")
        while True:
            page = self.json("GET", path, query={**query, "cursor": cursor})
            if not isinstance(page, dict):
                raise self._error(200, f"GET {path}", "the response is not a JSON object")
            yield page
            if page.get("next_cursor") is None:
                return
            if page["next_cursor"] == cursor:
                raise self._error(200, f"GET {path}", "pagination loop: the server returned the same cursor again")
            cursor = page["next_cursor"]

    def send(
        self,
        method: str,
        path: str,
        *,
        query: Optional[Query] = None,
        body: Optional[Mapping[str, Any]] = None,
        accept: str = "application/json",
    ) -> Response:
        """Sends a request, with retries, and returns the successful response. Raises `ApiError` for any other."""
        url = self._connection.url + path
        parameters = _query_parameters(query or {})
        if parameters:
            url += "?" + urlencode(parameters)
        headers = {self._connection.header: self._connection.token, "Accept": accept, "User-Agent": _USER_AGENT}
        data = None
        if body is not None:
            data = json.dumps({name: value for name, value in body.items() if value is not None}).encode()
            headers["Content-Type"] = "application/json"
        request_name = f"{method} {path}"
        retries_left = self._retries if method in _IDEMPOTENT_METHODS else 0
        response_lost = False
        while True:
            try:
                return self._send_once(method, url, headers, data, request_name)
            except ApiError as error:
                # An earlier attempt deleted the object, but its response was lost.
                if response_lost and method == "DELETE" and error.status == 404:
                    return Response(204, Message(), b"")
                response_lost = response_lost or error.status == 0
                delay = self._retry_delay(error, attempt=self._retries - retries_left) if retries_left > 0 else None
                if delay is None:
                    raise
                retries_left -= 1
            self._sleep(delay)

    def _retry_delay(self, error: ApiError, attempt: int) -> Optional[float]:
        """The delay before the next attempt in seconds, or `None` if the request must not be retried."""
        if error.status not in _RETRYABLE_STATUSES and not isinstance(error, Unreachable):
            return None
        # An untrusted certificate is a permanent failure.
        if isinstance(getattr(error.__cause__, "reason", None), ssl.SSLCertVerificationError):
            return None
        if error.retry_after is not None:
            return error.retry_after if error.retry_after <= _MAX_RETRY_AFTER else None
        # The jitter keeps clients that failed at the same time from retrying at the same time.
        return float(0.5 * 2**attempt * random.uniform(0.5, 1.0))

    def _send_once(
        self, method: str, url: str, headers: Mapping[str, str], data: Optional[bytes], request_name: str
    ) -> Response:
        status = 0
        for _ in range(_MAX_REDIRECTS + 1):
            request = urllib.request.Request(url, data=data, headers=dict(headers), method=method)
            try:
                with self._opener.open(request, timeout=self._timeout) as response:
                    return Response(response.status, response.headers, response.read())
            except urllib.error.HTTPError as response:
                with response:
                    status, response_headers = response.code, response.headers
                    if status not in _REDIRECT_STATUSES:
                        body = _read_error_body(response)
                        raise self._response_error(status, response_headers, body, request_name) from None
                url = self._redirect_target(method, url, status, response_headers, request_name)
            except (urllib.error.URLError, http.client.HTTPException, OSError) as error:
                raise self._connection_error(error, request_name) from error
        raise self._error(status, request_name, f"more than {_MAX_REDIRECTS} redirects")

    def _redirect_target(self, method: str, url: str, status: int, headers: Message, request_name: str) -> str:
        """The URL that a redirect leads to. Raises `ApiError` if the redirect must not be followed."""
        target = urljoin(url, headers.get("Location", ""))
        origin, target_origin = _origin(url), _origin(target)
        is_https_upgrade = (
            origin == ("http", target_origin[1], 80) and target_origin[0] == "https" and target_origin[2] == 443
        )
        if target_origin != origin and not is_https_upgrade:
            raise self._error(
                status,
                request_name,
                f"redirected to another server ({target_origin[0]}://{target_origin[1]}), which must not receive the token; "
                "if that server is correct, set base_url or ROADSTEAD_URL to its URL",
            )
        # Only 307 and 308 preserve the method and the body (RFC 9110 §15.4).
        if method not in ("GET", "HEAD") and status not in (307, 308):
            raise self._error(
                status,
                request_name,
                f"redirected to {_without_query(target)} with a status that does not preserve the method; "
                "set base_url or ROADSTEAD_URL to the server URL of the redirect target",
            )
        return target

    def _parse_json(self, method: str, path: str, response: Response) -> Any:
        if response.status == 204 or not response.body:
            return None
        try:
            return json.loads(response.body)
        except ValueError:
            media_type = response.headers.get_content_type()
            message = f"the response is {media_type}, not JSON; check that {self._connection.url} is the URL of the server"
            raise self._error(response.status, f"{method} {path}", message) from None

    def _response_error(self, status: int, headers: Message, body: bytes, request_name: str) -> ApiError:
        message, errors = _parse_error_body(status, body)
        return self._error(status, request_name, message, errors, retry_after=_retry_after(headers))

    def _connection_error(self, error: Exception, request_name: str) -> ApiError:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, (TimeoutError, socket.timeout)):
            reason = f"no response within {self._timeout:g} s"
        elif isinstance(cause, ConnectionRefusedError):
            reason = "connection refused; check that the server is running"
        else:
            reason = str(cause) or type(cause).__name__
        return Unreachable(0, self._redact(f"cannot reach {self._connection.url}: {reason}"), request=request_name)

    def _error(
        self,
        status: int,
        request_name: str,
        message: str,
        errors: Optional[Dict[str, list[str]]] = None,
        retry_after: Optional[float] = None,
    ) -> ApiError:
        errors = {self._redact(name): [self._redact(reason) for reason in reasons] for name, reasons in (errors or {}).items()}
        return class_for(status)(status, self._redact(message), errors, request=request_name, retry_after=retry_after)

    def _redact(self, text: str) -> str:
        """Removes the token from a text. The error page of a proxy may quote the request."""
        return text.replace(self._connection.token, "[token]")


_USER_AGENT = "virtual-registry-client/0.1"


def _read_error_body(response: urllib.error.HTTPError) -> bytes:
    """The body of an error response, or no bytes if it cannot be read: the status alone is enough for an `ApiError`."""
    try:
        return response.read(65_536)
    except (http.client.HTTPException, OSError):
        return b""


def _query_parameters(query: Query) -> Dict[str, str]:
    return {name: _format_value(value) for name, value in query.items() if value is not None}


def _format_value(value: Union[None, str, int, bool]) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _origin(url: str) -> tuple[str, str, Optional[int]]:
    try:
        parts = urlsplit(url)
        port = parts.port or {"http": 80, "https": 443}.get(parts.scheme)
        return parts.scheme, (parts.hostname or "").lower(), port
    except ValueError:
        return "", "", None


def _without_query(url: str) -> str:
    return url.partition("?")[0]


def _parse_error_body(status: int, body: bytes) -> tuple[str, Dict[str, list[str]]]:
    """The message and the reasons by field of an error response.

    The body is `{"message": text}`, `{"message": {field: [reason]}}` or `{"error": text}`.
    """
    status_line = f"{status} {http.client.responses.get(status, '')}".strip()
    try:
        content = json.loads(body)
    except ValueError:
        return status_line, {}
    if not isinstance(content, dict):
        return status_line, {}
    message = content.get("message", content.get("error"))
    if isinstance(message, dict):
        errors = {
            str(name): [str(reason) for reason in (reasons if isinstance(reasons, list) else [reasons])]
            for name, reasons in message.items()
        }
        summary = "; ".join(f"{name} {reason}" for name, reasons in errors.items() for reason in reasons)
        return f"{status_line}: {summary}" if summary else status_line, errors
    if isinstance(message, str) and message:
        return message if message.startswith(str(status)) else f"{status_line}: {message}", {}
    return status_line, {}


def _retry_after(headers: Message) -> Optional[float]:
    """The value of `Retry-After` in seconds. The header has a number of seconds or a date (RFC 9110 §10.2.3)."""
    text = (headers.get("Retry-After") or "").strip()
    if text.isdigit():
        return float(text)
    try:
        date = email.utils.parsedate_to_datetime(text)
    except (TypeError, ValueError, IndexError):
        return None
    if date.tzinfo is None:
        date = date.replace(tzinfo=timezone.utc)
    return max(0.0, (date - datetime.now(timezone.utc)).total_seconds())


_NEXT_LINK = re.compile(r"<([^>]*)>\s*;[^,<]*\brel=\"?next\"?")


def _next_page(headers: Message) -> Optional[Dict[str, str]]:
    """The query parameters of the next page, or `None` after the last page."""
    page = (headers.get("X-Next-Page") or "").strip()
    if page:
        return {"page": page}
    # Only the query of the link is used. Its host may be an internal name of the server that the client cannot reach.
    link = _NEXT_LINK.search(headers.get("Link") or "")
    if link is None:
        return None
    return {name: value for name, value in parse_qsl(urlsplit(link.group(1)).query) if not name.endswith("_token")}
