"""Posting JSON to an address, and calling one; `croncord.net.http_client` says by which rules."""

import json
import math
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import aiohttp

from croncord.net import http_client


class DeliveryError(Exception):
    """Nobody took it, or not all did. `reached` says whether somebody answered, if only to refuse."""

    def __init__(
        self,
        message: str,
        *,
        reached: bool,
        wait_seconds: float | None = None,
        left: tuple[str, ...] = (),
        refused: str = "",
        is_unconfirmed: bool = False,
    ) -> None:
        super().__init__(message)
        self.reached = reached
        self.wait_seconds = wait_seconds
        """How long the other side asks to be left alone."""
        self.left = left
        """Who of several receivers is still to get it; empty: all of them."""
        self.refused = refused
        """Who of them will not get it, and why."""
        self.is_unconfirmed = is_unconfirmed
        """Whether an email was transmitted completely, so that it may have been delivered."""


class Receipt(NamedTuple):
    """What is known of a notice that was taken."""

    answer: str = ""
    """What the other side said, such as the id that it gave the message."""
    refused: str = ""
    """Who of several receivers will not get it, and why."""


class Answer(NamedTuple):
    """What an address answered."""

    status: int
    said: str
    headers: Mapping[str, str]

    @property
    def fields(self) -> dict[str, Any]:
        """The JSON object that it said; empty if it said something else."""
        try:
            fields = json.loads(self.said)
        except (ValueError, RecursionError):
            return {}
        return fields if isinstance(fields, dict) else {}


Taken = Callable[[Answer], str | None]
"""Finds in a 2xx what says that a notice was taken; None if it was not."""

TIMEOUT_SECONDS: Final = 10.0
_READ_BYTES: Final = 16384
_SHOWN_CHARACTERS: Final = 100
_TOLD_CHARACTERS: Final = 300
_WHERE_SERVICES_SAY_WHY: Final = ("message", "description", "error", "errors")


async def post_json(
    url: str,
    body: Any,
    *,
    headers: Mapping[str, str] | None = None,
    taken: Taken = lambda answer: answer.said,
    secrets: tuple[str, ...] = (),
) -> Receipt:
    """POST it. Raises DeliveryError unless the answer is 2xx and `taken` finds what it looks for.

    What is told of the answer is without `secrets` and the address.
    """
    data = json.dumps(body).encode()
    given = {"Content-Type": "application/json", **(headers or {})}
    return await _request("POST", url, data, given, taken=taken, secrets=(url, *secrets))


async def call(url: str) -> None:
    """GET it. Raises DeliveryError unless the answer is 2xx."""
    await _request("GET", url, None, {}, taken=lambda answer: answer.said, secrets=(url,))


async def _request(
    method: str,
    url: str,
    data: bytes | None,
    headers: dict[str, str],
    *,
    taken: Taken,
    secrets: tuple[str, ...],
) -> Receipt:
    try:
        status, (said, told) = await http_client.call(
            method,
            url,
            _beginning,
            seconds=TIMEOUT_SECONDS,
            data=data,
            headers=headers,
        )
    except http_client.CallError as error:
        raise DeliveryError(str(error), reached=False) from None
    answer = Answer(status, said.decode(errors="replace"), told)
    if 200 <= status < 300 and (receipt := taken(answer)) is not None:
        return Receipt(f"{status} {_shown(receipt, secrets)}".strip())
    words = _words(answer, secrets)
    host = urlsplit(url).hostname or "the host"
    route = http_client.proxy_note(url)
    is_busy = status >= 500 or status == 429
    raise DeliveryError(
        f"{host} responded with HTTP {status}" + (f": {words}" if words else "") + route,
        reached=not is_busy,
        wait_seconds=_wait_seconds(answer) if is_busy else None,
    )


async def _beginning(answer: aiohttp.ClientResponse) -> tuple[bytes, Mapping[str, str]]:
    """Return the first words of an answer, and its headers."""
    said = b""
    while len(said) < _READ_BYTES and (more := await answer.content.read(_READ_BYTES - len(said))):
        said += more
    return said, answer.headers


def _words(answer: Answer, secrets: tuple[str, ...]) -> str:
    """Return why, in the words of a service that says it in JSON, or else the first words."""
    reasons = "; ".join(dict.fromkeys(_reasons(answer.fields)))
    return _shown(reasons, secrets, _TOLD_CHARACTERS) or _shown(answer.said, secrets)


def _shown(words: str, secrets: tuple[str, ...], most: int = _SHOWN_CHARACTERS) -> str:
    for secret in filter(None, secrets):
        words = words.replace(secret, "***")
    return "".join(c if c.isprintable() else " " for c in words)[:most].strip()


def _reasons(part: Any, *, named: bool = False) -> Iterator[str]:
    match part:
        case str() if named and part:
            yield part
        case list():
            for item in part:
                yield from _reasons(item, named=named)
        case dict():
            for key, item in part.items():
                says_why = key in _WHERE_SERVICES_SAY_WHY
                yield from _reasons(item, named=says_why)


def _wait_seconds(answer: Answer) -> float | None:
    """Return how long it asks to be left alone: in the header, or as Discord and Telegram say it."""
    fields = answer.fields
    inner = fields.get("parameters")
    for told in (
        answer.headers.get("Retry-After"),
        fields.get("retry_after"),
        inner.get("retry_after") if isinstance(inner, dict) else None,
    ):
        try:
            seconds = float(told or "")
        except (TypeError, ValueError):
            continue
        if math.isfinite(seconds) and seconds >= 0:
            return seconds
    return None
