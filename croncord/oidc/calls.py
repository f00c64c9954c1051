"""Calls to the provider: bounded in time and size, to where nobody listens on the way.

Redirects are not followed, proxies of the environment are not used, certificates are verified.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import urlsplit

import aiohttp
import msgspec

from croncord.addresses import is_private_way
from croncord.domain.identity_provider import ProviderFailed
from croncord.reasons import os_error_text

ANSWER_SECONDS: Final = 10.0
ANSWER_BYTES_MAX: Final = 1024 * 1024
T = TypeVar("T")


class Answer(NamedTuple):
    """What came back with status 200."""

    host: str
    media: str
    body: bytes

    def read(self, kind: type[T]) -> T:
        """Return its JSON. Raises ProviderFailed."""
        try:
            return msgspec.json.decode(self.body, type=kind)
        except msgspec.MsgspecError as error:
            raise ProviderFailed(f"{self.host} sent an invalid response: {error}") from None


class _Refusal(msgspec.Struct):
    """How a provider says no (RFC 6749, 5.2)."""

    error: str = ""
    error_description: str = ""


def require_private(url: str) -> None:
    """Raise ProviderFailed for an address on whose way somebody could listen."""
    if not is_private_way(url):
        raise ProviderFailed(
            f"the identity provider uses the endpoint {url[:200]!r}, which is not an HTTPS URL"
        )


async def ask(
    url: str,
    *,
    form: Mapping[str, str] | None = None,
    json: Any = None,
    headers: Mapping[str, str] | None = None,
) -> Answer:
    """GET the address, or POST the form or the JSON to it. Raises ProviderFailed."""
    require_private(url)
    host = urlsplit(url).hostname or ""
    timeout = aiohttp.ClientTimeout(total=ANSWER_SECONDS)
    try:
        async with (
            aiohttp.ClientSession(
                timeout=timeout, headers={"Accept": "application/json"}
            ) as session,
            session.request(
                "GET" if form is None and json is None else "POST",
                url,
                data=form,
                json=json,
                headers=headers,
                allow_redirects=False,
            ) as answer,
        ):
            body = await _read(answer.content)
            status, media = answer.status, answer.content_type
    except TimeoutError:
        raise ProviderFailed(f"{host} did not respond within {ANSWER_SECONDS:.0f} s") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise ProviderFailed(f"{host} cannot be reached: {os_error_text(error)}") from None
    if status != 200:
        raise ProviderFailed(f"{host} responded with HTTP status {status}{_reason(body)}")
    return Answer(host, media, body)


async def _read(content: aiohttp.StreamReader) -> bytes:
    """Return all of it. Raises ValueError when that is too much."""
    body = bytearray()
    async for chunk in content.iter_any():
        body += chunk
        if len(body) > ANSWER_BYTES_MAX:
            raise ValueError(f"the response is larger than {ANSWER_BYTES_MAX} bytes")
    return bytes(body)


def _reason(body: bytes) -> str:
    try:
        refusal = msgspec.json.decode(body, type=_Refusal)
    except msgspec.MsgspecError:
        return ""
    about = refusal.error_description.partition("\n")[0].strip()[:300]
    told = [text for text in (refusal.error[:100], about) if text and text.isprintable()]
    return "".join(f": {text}" for text in told)
