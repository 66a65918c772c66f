"""Requests to `/api/v1`, Roadstead's own API. GitLab does not have it and responds with 404.

The server's OpenAPI document, `/api/openapi.json`, describes the paths, parameters and responses.
"""

from __future__ import annotations

from datetime import date, datetime, timezone
from typing import Any, Dict, Iterator, List

from .transport import Transport


def _parameters(given: Dict[str, Any]) -> Dict[str, Any]:
    """Formats times and dates, and strips the trailing underscore from names such as `from_` that avoid a keyword."""

    def value_of(value: Any) -> Any:
        if isinstance(value, datetime):
            return value.astimezone(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        return value.isoformat() if isinstance(value, date) else value

    return {name.rstrip("_"): value_of(value) for name, value in given.items()}


class Endpoint:
    """An endpoint under `/api/v1`. Parameters that are `None` are not sent. A `datetime` without a time zone is local time."""

    def __init__(self, transport: Transport, path: str) -> None:
        self._transport = transport
        self._path = path

    def get(self, **query: Any) -> Any:
        """Returns an object, or one page of a list."""
        return self._transport.json("GET", self._path, query=_parameters(query))

    def post(self, **fields: Any) -> Any:
        return self._transport.json("POST", self._path, body=_parameters(fields))

    def put(self, **fields: Any) -> Any:
        return self._transport.json("PUT", self._path, body=_parameters(fields))

    def patch(self, **fields: Any) -> Any:
        return self._transport.json("PATCH", self._path, body=_parameters(fields))

    def delete(self) -> None:
        self._transport.json("DELETE", self._path)

    def iterate(self, **query: Any) -> Iterator[Any]:
        """Iterates over a paginated list, fetching each page on demand.

        An audit log query returns at most 10,000 records, after which the iterator raises `Invalid`. To read older
        records, repeat the query with an earlier `to`.
        """
        # The server ends a search of the audit log early if it takes too long, and says how far back it looked.
        continuation = ("X-Looked-Back-To", "to") if self._path == "/api/v1/audit" else None
        return self._transport.pages(self._path, query=_parameters(query), continuation=continuation)

    def run(self, **fields: Any) -> List[Any]:
        """Starts a long-running operation, such as a warm-up, waits for it to finish, and returns its progress lines."""
        return self._transport.lines("POST", self._path, body=_parameters(fields))

    def csv(self, **query: Any) -> str:
        """Returns all pages of a report as CSV."""
        text, page = "", None
        while page is None or page:
            page_query = {**_parameters(query), "format": "csv", "page": page}
            response = self._transport.send("GET", self._path, query=page_query, accept="text/csv")
            part = response.body.decode()
            # Every page has a header line. Only the first one is kept.
            text += part if not text else part.partition("\n")[2]
            page = response.headers.get("X-Next-Page", "")
        return text
