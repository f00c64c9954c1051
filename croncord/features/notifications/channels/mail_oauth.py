"""Access tokens for SMTP, from the OAuth client credentials grant (RFC 6749, 4.4)."""

import asyncio
import time
from typing import Final
from urllib.parse import urlencode, urlsplit

import aiohttp
import msgspec

from croncord.domain.notifications.model import SmtpOAuth
from croncord.features.notifications.channels.webhook import TIMEOUT_SECONDS, DeliveryError
from croncord.net import http_client

_RENEWAL_MARGIN_SECONDS: Final = 120
_RESPONSE_BYTES_MAX: Final = 65536
_SHOWN_CHARACTERS: Final = 300


class _Response(msgspec.Struct):
    access_token: str = ""
    expires_in: float = 0
    error: str = ""
    error_description: str = ""


class AccessTokens:
    """Requests a token, and keeps it in memory until shortly before it expires."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._credentials: tuple[SmtpOAuth, str] | None = None
        self._token = ""
        self._renew_at = 0.0

    async def get(self, oauth: SmtpOAuth, client_secret: str) -> str:
        """Return a token for these credentials. Raises DeliveryError."""
        async with self._lock:
            now = time.time()  # a monotonic clock stops while the machine is suspended
            if self._credentials != (oauth, client_secret) or now >= self._renew_at:
                response = await _request(oauth, client_secret)
                self._credentials = (oauth, client_secret)
                self._token = response.access_token
                self._renew_at = now + response.expires_in - _RENEWAL_MARGIN_SECONDS
            return self._token

    def discard(self) -> None:
        """Request a new token next time, because the server rejected this one."""
        self._credentials = None


async def _request(oauth: SmtpOAuth, client_secret: str) -> _Response:
    form = {
        "grant_type": "client_credentials",
        "client_id": oauth.client_id,
        "client_secret": client_secret,
        "scope": oauth.scope,
    }
    try:
        status, response = await http_client.call(
            "POST",
            oauth.token_url,
            _read,
            seconds=TIMEOUT_SECONDS,
            data=urlencode(form).encode(),
            headers={"Content-Type": "application/x-www-form-urlencoded"},
        )
    except http_client.CallError as error:
        raise DeliveryError(f"cannot get an OAuth token: {error}", reached=False) from None
    if status == 200 and response.access_token:
        return response
    reason = f"{response.error} {response.error_description}".replace(client_secret, "***")
    reason = " ".join(reason.split())[:_SHOWN_CHARACTERS] or "no access token"
    advice = "" if status >= 500 or status == 429 else "; check the OAuth settings for SMTP"
    raise DeliveryError(
        f"cannot get an OAuth token: {urlsplit(oauth.token_url).hostname} responded with "
        f"HTTP {status}: {reason}{advice}",
        reached=False,
    )


async def _read(response: aiohttp.ClientResponse) -> _Response:
    body = b""
    while more := await response.content.read(_RESPONSE_BYTES_MAX - len(body)):
        body += more
    try:
        return msgspec.json.decode(body, type=_Response, strict=False)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return _Response()
