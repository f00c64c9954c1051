"""HTTP request and response types, and URL building."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec
from yarl import URL

from croncord.client.bodies import Body, form_body
from croncord.errors import ConfigError

Query = Mapping[str, str | int | Sequence[str] | None]
"""Query parameters. None and empty strings are not sent."""


@dataclass(frozen=True, kw_only=True)
class Request:
    """An API request that can be sent to any node."""

    method: str
    path: str
    query: Query
    body: Any = None
    form: Mapping[str, str | Path] | None = None
    """Form fields and files, sent instead of `body`."""
    if_match: int | None = None
    """The required version of the job; 0 if the job must not exist."""
    idempotency_key: str = ""
    wait_seconds: int = 0
    """How long the node is asked to delay its response."""
    repeatable: bool = False
    """Whether the request is idempotent."""

    def headers(self) -> dict[str, str]:
        headers = {"Idempotency-Key": self.idempotency_key} if self.idempotency_key else {}
        if self.if_match == 0:
            headers["If-None-Match"] = "*"
        elif self.if_match is not None:
            headers["If-Match"] = f'"{self.if_match}"'
        return headers

    def content(self, files: ExitStack) -> Body | None:
        """Return the body. Raises ConfigError for an unreadable file."""
        if self.form is not None:
            return form_body(self.form, files)
        if self.body is None:
            return None
        if isinstance(self.body, bytes):
            return Body("application/octet-stream", [self.body])
        return Body("application/json", [msgspec.json.encode(self.body)])


@dataclass(frozen=True)
class Answer:
    """A node's HTTP response."""

    url: URL
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def is_stale(self) -> bool:
        """Whether the node responded from its own copy, without the confirmation of a quorum."""
        return "Croncord-Stale" in self.headers

    def json(self) -> Any:
        """Decode the body; None if it is empty. Raises ConfigError if it is not JSON."""
        if not self.body:
            return None
        try:
            return msgspec.json.decode(self.body)
        except (msgspec.DecodeError, UnicodeDecodeError):
            raise ConfigError(
                f"{self.url} did not return JSON and does not appear to be a CronCord node",
                hint="Check --url: another program may be listening on that port.",
            ) from None


def target(url: URL, path: str, query: Query) -> URL:
    """Return the full URL of a path and query on a node."""
    wanted: list[tuple[str, object]] = []
    for name, given in query.items():
        listed = given if isinstance(given, list | tuple) else [given]
        values = [it for it in dict.fromkeys(listed) if it not in (None, "")]
        wanted += [(name, it) for it in values]
    suffix = "?" + urlencode(wanted) if wanted else ""
    return URL(f"{str(url).rstrip('/')}{path}{suffix}", encoded=True)
