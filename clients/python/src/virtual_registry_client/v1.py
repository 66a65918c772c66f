"""Requests to `/api/v1`, Roadstead's own API. GitLab does not have it and responds with 404.

The server's OpenAPI document, `/api/openapi.json`, describes the paths, parameters and responses.
"""

from __future__ import annotations

from datetime import date, datetime, timezone
from typing import Any, Dict, Iterator, List

from .errors import Incomplete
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
        """Iterates over a paginated list, or over the events of `audit/events`, fetching each page on demand.

        After the last event, the iterator raises `Incomplete` if the audit log has a gap in the period.
        """
        if self._path == "/api/v1/audit/events":
            return self._events(_parameters(query))
        return self._transport.pages(self._path, query=_parameters(query))

    def _events(self, query: Dict[str, Any]) -> Iterator[Any]:
        reasons: List[str] = []
        for page in self._transport.cursor_pages(self._path, query=query):
            yield from page["events"]
            for gap in page.get("coverage", {}).get("gaps", []):
                gateway = gap["gateway"] or "any gateway"
                period = f"from {gap['from'] or 'an unknown time'} until {gap['to'] or 'now'}"
                reasons.append(f"records of {gateway} {period} may be missing, because {gap['reason']}")
            reasons += [event["records"][0]["outcome"] for event in page["events"] if event["kind"] == "gap"]
        if reasons:
            raise Incomplete(200, "; ".join(dict.fromkeys(reasons)), request=f"GET {self._path}")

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
