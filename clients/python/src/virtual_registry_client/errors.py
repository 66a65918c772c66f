"""Exceptions. Every failed request raises an `ApiError`."""

from __future__ import annotations

from typing import Mapping, Optional, Sequence


class ConfigurationError(ValueError):
    """The server URL or the token is missing or invalid."""


class ApiError(Exception):
    """A failed request.

    `status` is the HTTP status, or 0 if there was no response. `message` describes the failure. `errors` maps each
    field that the server rejected to the reasons, and is empty for other failures. `request` is the method and the path.
    `message` and `errors` never contain the token.
    """

    def __init__(
        self,
        status: int,
        message: str,
        errors: Optional[Mapping[str, Sequence[str]]] = None,
        *,
        request: str = "",
        retry_after: Optional[float] = None,
    ) -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message
        self.errors: dict[str, list[str]] = {field: list(reasons) for field, reasons in (errors or {}).items()}
        self.request = request
        self.retry_after = retry_after
        """The response's `Retry-After` header in seconds, or `None` if the header is absent."""

    def __str__(self) -> str:
        return f"{self.request}: {self.message}" if self.request else self.message


class Invalid(ApiError):
    """400 or 422: a parameter is missing or malformed, or its value is not allowed."""


class Unauthorized(ApiError):
    """401: the token is missing, unknown or expired."""

    def __str__(self) -> str:
        return f"{super().__str__()}; check whether the token (ROADSTEAD_TOKEN) is mistyped, revoked or expired"


class Forbidden(ApiError):
    """403: the token's role does not permit the request."""

    def __str__(self) -> str:
        return f"{super().__str__()}; the token's role does not permit this request"


class NotFound(ApiError):
    """404: the object does not exist, or it belongs to a group that the token has no access to."""


class RateLimited(ApiError):
    """429: too many requests. `retry_after` is the time to wait in seconds."""


class Unreachable(ApiError):
    """The server did not respond. `status` is 0. The server may still have applied the change."""


class Incomplete(ApiError):
    """Records of the searched period may be missing. It is raised after the last result, and names the gaps."""


_BY_STATUS = {
    400: Invalid,
    401: Unauthorized,
    403: Forbidden,
    404: NotFound,
    422: Invalid,
    429: RateLimited,
}


def class_for(status: int) -> type[ApiError]:
    """The exception class for the HTTP status of a failed request."""
    return _BY_STATUS.get(status, ApiError)
