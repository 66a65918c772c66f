"""The server URL and the token, from arguments or environment variables."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Mapping, Optional
from urllib.parse import urlsplit

from .errors import ConfigurationError

# The first pair whose URL is set is used. The pairs are never mixed, so that a token is only sent to its own server.
_VARIABLE_PAIRS = (("ROADSTEAD_URL", "ROADSTEAD_TOKEN"), ("GITLAB_URL", "GITLAB_TOKEN"))
# Visible ASCII characters. For some other characters, `http.client` raises an error that quotes the header and thus the token.
_TOKEN = re.compile(r"[\x21-\x7e]+")


@dataclass(frozen=True)
class Connection:
    """A server URL and the request header that authenticates the client."""

    url: str
    """Scheme, host and path prefix, without a trailing slash and without `/api/…`."""
    header: str
    token: str = field(repr=False)


def find(
    base_url: Optional[str], token: Optional[str], job_token: Optional[str], environment: Mapping[str, str]
) -> Connection:
    """Reads the connection settings from the arguments. Missing arguments fall back to the environment."""
    if token and job_token:
        raise ConfigurationError("token and job_token are mutually exclusive; pass only one of them")
    url, token_variables = base_url, ["ROADSTEAD_TOKEN"]
    if url and url == environment.get("GITLAB_URL"):
        token_variables.append("GITLAB_TOKEN")
    if not url:
        for url_variable, token_variable in _VARIABLE_PAIRS:
            url = environment.get(url_variable)
            if url:
                token_variables = [token_variable]
                break
    if not url:
        raise ConfigurationError("no server URL: pass base_url, or set ROADSTEAD_URL (or GITLAB_URL)")
    if job_token:
        return Connection(_checked_url(url), "JOB-TOKEN", _checked_token(job_token))
    if not token:
        token = next((environment[name] for name in token_variables if environment.get(name)), None)
    if not token:
        raise ConfigurationError(f"no token: pass token or job_token, or set {' or '.join(token_variables)}")
    return Connection(_checked_url(url), "PRIVATE-TOKEN", _checked_token(token))


def _checked_url(text: str) -> str:
    text = text.strip()
    try:
        parts = urlsplit(text)
        # `parts.port` raises ValueError for an invalid port.
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid, parts = False, urlsplit("")
    # The message omits the URL, because the URL contains a password.
    if parts.username is not None or parts.password is not None:
        raise ConfigurationError("the server URL must not contain credentials; pass a token instead")
    if not is_valid:
        raise ConfigurationError(f"{text!r} is not the URL of a server; use a URL such as https://roadstead.example")
    # The URL of the API is accepted as well as the URL of the server.
    path = re.sub(r"/api/v[14]$", "", parts.path.rstrip("/")).rstrip("/")
    return f"{parts.scheme}://{parts.netloc}{path}"


def _checked_token(text: str) -> str:
    text = text.strip()
    if not _TOKEN.fullmatch(text):
        raise ConfigurationError(
            "the token is empty or contains spaces, control characters or non-ASCII characters; "
            "check that it was copied correctly"
        )
    return text
