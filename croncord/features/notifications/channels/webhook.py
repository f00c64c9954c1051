"""HTTP requests for notification channels, under the rules of `croncord.net.http_client`."""

import json
import math
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import aiohttp

from croncord.net import http_client


class DeliveryError(Exception):
    """Delivery failed for some or all recipients.

    `reached` is true if the destination responded, even with a rejection. HTTP 429 and 5xx count as
    not reached.
    """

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
        """Retry delay requested by the destination."""
        self.left = left
        """Recipients that still need the notification. Empty means all."""
        self.refused = refused
        """Recipients that were permanently rejected, with the reasons."""
        self.is_unconfirmed = is_unconfirmed
        """Whether an email was transmitted completely, so that it may have been delivered."""


class Receipt(NamedTuple):
    """The result of a successful delivery."""

    answer: str = ""
    """The destination's response, such as the message ID."""
    refused: str = ""
    """Recipients that were permanently rejected, with the reasons."""


class Answer(NamedTuple):
    """An HTTP response."""

    status: int
    said: str
    headers: Mapping[str, str]

    @property
    def fields(self) -> dict[str, Any]:
        """The body as a JSON object, or empty if it is not one."""
        try:
            fields = json.loads(self.said)
        except (ValueError, RecursionError):
            return {}
        return fields if isinstance(fields, dict) else {}


Taken = Callable[[Answer], str | None]
"""Extracts the delivery confirmation from a 2xx response, or returns None if there is none."""

TIMEOUT_SECONDS: Final = 10.0
_READ_BYTES: Final = 16384
_SHOWN_CHARACTERS: Final = 100
_REASON_CHARACTERS: Final = 300
_ERROR_FIELDS: Final = ("message", "description", "error", "errors")


async def post_json(
    url: str,
    body: Any,
    *,
    headers: Mapping[str, str] | None = None,
    taken: Taken = lambda answer: answer.said,
    secrets: tuple[str, ...] = (),
) -> Receipt:
    """POST a JSON body. Raises DeliveryError unless the response is 2xx and `taken` accepts it.

    The URL and `secrets` are masked in the reported response.
    """
    data = json.dumps(body).encode()
    given = {"Content-Type": "application/json", **(headers or {})}
    return await _request("POST", url, data, given, taken=taken, secrets=(url, *secrets))


async def call(url: str) -> None:
    """GET the URL. Raises DeliveryError unless the response is 2xx."""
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
        status, (said, raw) = await http_client.call(
            method,
            url,
            _read_start,
            seconds=TIMEOUT_SECONDS,
            data=data,
            headers=headers,
        )
    except http_client.CallError as error:
        raise DeliveryError(str(error), reached=False) from None
    answer = Answer(status, said.decode(errors="replace"), raw)
    if 200 <= status < 300 and (receipt := taken(answer)) is not None:
        return Receipt(f"{status} {_shown(receipt, secrets)}".strip())
    text = _error_text(answer, secrets)
    host = urlsplit(url).hostname or "the host"
    route = http_client.proxy_note(url)
    is_busy = status >= 500 or status == 429
    raise DeliveryError(
        f"{host} responded with HTTP {status}" + (f": {text}" if text else "") + route,
        reached=not is_busy,
        wait_seconds=_wait_seconds(answer) if is_busy else None,
    )


async def _read_start(answer: aiohttp.ClientResponse) -> tuple[bytes, Mapping[str, str]]:
    """Return the start of the response body, and the headers."""
    said = b""
    while len(said) < _READ_BYTES and (more := await answer.content.read(_READ_BYTES - len(said))):
        said += more
    return said, answer.headers


def _error_text(answer: Answer, secrets: tuple[str, ...]) -> str:
    """Return the error messages from a JSON response, or else the start of the body."""
    reasons = "; ".join(dict.fromkeys(_reasons(answer.fields)))
    return _shown(reasons, secrets, _REASON_CHARACTERS) or _shown(answer.said, secrets)


def _shown(text: str, secrets: tuple[str, ...], limit: int = _SHOWN_CHARACTERS) -> str:
    for secret in filter(None, secrets):
        text = text.replace(secret, "***")
    return "".join(c if c.isprintable() else " " for c in text)[:limit].strip()


def _reasons(part: Any, *, named: bool = False) -> Iterator[str]:
    match part:
        case str() if named and part:
            yield part
        case list():
            for item in part:
                yield from _reasons(item, named=named)
        case dict():
            for key, item in part.items():
                is_error_field = key in _ERROR_FIELDS
                yield from _reasons(item, named=is_error_field)


def _wait_seconds(answer: Answer) -> float | None:
    """Return the retry delay from `Retry-After`, or from a Discord or Telegram response body."""
    fields = answer.fields
    inner = fields.get("parameters")
    delays = [answer.headers.get("Retry-After"), fields.get("retry_after")]
    if isinstance(inner, dict):
        delays.append(inner.get("retry_after"))
    for raw in delays:
        try:
            seconds = float(raw or "")
        except (TypeError, ValueError):
            continue
        if math.isfinite(seconds) and seconds >= 0:
            return seconds
    return None
