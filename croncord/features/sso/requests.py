"""Requests to the identity provider: over HTTPS or loopback only, and limited in time and size."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import urlencode, urlsplit

import aiohttp
import msgspec

from croncord.domain.auth.identity_provider import ProviderFailed
from croncord.net.addresses import is_secure_url
from croncord.net.http_client import CallError, call, read_body

ANSWER_SECONDS: Final = 10.0
"""Timeout of each request to the provider."""
ANSWER_BYTES_MAX: Final = 1024 * 1024
T = TypeVar("T")


class Answer(NamedTuple):
    """A response with status 200."""

    host: str
    media: str
    body: bytes

    def read(self, kind: type[T]) -> T:
        """Decode the JSON body. Raises ProviderFailed."""
        try:
            return msgspec.json.decode(self.body, type=kind)
        except msgspec.MsgspecError as error:
            raise ProviderFailed(f"{self.host} sent an invalid response: {error}") from None


class _ErrorResponse(msgspec.Struct):
    """An OAuth error response (RFC 6749, 5.2)."""

    error: str = ""
    error_description: str = ""


def require_private(url: str) -> None:
    """Raise ProviderFailed unless the URL uses HTTPS or a loopback address."""
    if not is_secure_url(url):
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
    """GET the URL, or POST `form` or `json` to it. Raises ProviderFailed."""
    require_private(url)
    host = urlsplit(url).hostname or ""
    all_headers = {"Accept": "application/json", **(headers or {})}
    data = None
    if form is not None:
        data = urlencode(form).encode()
        all_headers["Content-Type"] = "application/x-www-form-urlencoded"
    elif json is not None:
        data = msgspec.json.encode(json)
        all_headers["Content-Type"] = "application/json"
    try:
        status, (media, body) = await call(
            "GET" if data is None else "POST",
            url,
            _read,
            seconds=ANSWER_SECONDS,
            data=data,
            headers=all_headers,
            decompress=True,
        )
    except CallError as error:
        raise ProviderFailed(str(error)) from None
    if status != 200:
        raise ProviderFailed(f"{host} responded with HTTP status {status}{_reason(body)}")
    return Answer(host, media, body)


async def _read(response: aiohttp.ClientResponse) -> tuple[str, bytes]:
    return response.content_type, await read_body(response, ANSWER_BYTES_MAX)


def _reason(body: bytes) -> str:
    try:
        rejection = msgspec.json.decode(body, type=_ErrorResponse)
    except msgspec.MsgspecError:
        return ""
    about = rejection.error_description.partition("\n")[0].strip()[:300]
    parts = [text for text in (rejection.error[:100], about) if text and text.isprintable()]
    return "".join(f": {text}" for text in parts)
