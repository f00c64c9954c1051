"""HTTP requests to Vault or OpenBao: TLS, namespace, standby redirects, retries and errors."""

import asyncio
import random
import socket
import ssl
import time
import uuid
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple, TypeVar
from urllib.parse import quote

import aiohttp
import msgspec
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from croncord.config.settings import Settings
from croncord.errors import StoreError
from croncord.net.addresses import is_secure_url
from croncord.net.http_client import CallError, call, read_body
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.text.os_errors import os_error_text
from croncord.tls.trust import client_context, tls_context

RESPONSE_BYTES_MAX: Final = 2 * 2**20
CONNECTION_HINT: Final = "Check the server and the node's vault_address setting."
_REQUESTS_MAX: Final = 5
RETRY_SECONDS: Final = 8.0
"""How long a request is repeated after temporary errors. A read then has time for its response."""
_FIRST_PAUSE_SECONDS: Final = 0.2
_LONGEST_PAUSE_SECONDS: Final = 1.5
_TEMPORARY: Final = (
    HTTPStatus.PRECONDITION_FAILED,  # a standby lacks the new token
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.INTERNAL_SERVER_ERROR,
    HTTPStatus.BAD_GATEWAY,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
)
_SHOWN_CHARACTERS: Final = 200

T = TypeVar("T")


class _Errors(msgspec.Struct):
    errors: list[str]


class Response(NamedTuple):
    status: int
    body: bytes
    cause: str
    """The status and Vault's error messages. Safe to show."""
    retry_after_seconds: int

    @property
    def rejects_secret_id(self) -> bool:
        """Whatever the status: repeating such a login would lock the role."""
        return "secret id" in self.cause.lower()

    @property
    def is_temporary(self) -> bool:
        return self.status in _TEMPORARY and not self.rejects_secret_id

    def decoded(self, shape: type[T]) -> T | None:
        """Return the body if it has that shape. The decoder's error is dropped: it can quote a value."""
        try:
            return msgspec.json.decode(self.body, type=shape)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return None

    def error(self) -> StoreError:
        """Return the error for a response that the caller has no better explanation for."""
        if self.status == HTTPStatus.SERVICE_UNAVAILABLE and "sealed" in self.cause:
            return StoreError("Vault is sealed", hint="Unseal it with `vault operator unseal`.")
        if self.status == HTTPStatus.TOO_MANY_REQUESTS:
            return StoreError(
                f"a quota of Vault still rejected the request after retries ({self.cause})",
                hint="Raise the quota, or spread the jobs' start times with jitter.",
            )
        return StoreError(f"unexpected response from Vault ({self.cause})", hint=CONNECTION_HINT)


class _NoResponse(StoreError):
    """The request may or may not have reached Vault."""


async def retried(send: Callable[[], Awaitable[Response]]) -> Response:
    """Repeat a request after temporary errors, and return or raise its last outcome.

    These are connection errors and the statuses in `_TEMPORARY`. `Retry-After` is honored.
    """
    give_up_at = time.monotonic() + RETRY_SECONDS
    pause = _FIRST_PAUSE_SECONDS
    while True:
        seconds = random.uniform(pause / 2, pause)  # noqa: S311  # spreads a burst
        try:
            response = await send()
        except _NoResponse:
            if time.monotonic() + seconds > give_up_at:
                raise
        else:
            seconds += response.retry_after_seconds
            if not response.is_temporary or time.monotonic() + seconds > give_up_at:
                return response
        await asyncio.sleep(seconds)
        pause = min(2 * pause, _LONGEST_PAUSE_SECONDS)


class _SharedResolver(AbstractResolver):
    """Uses one thread per host, so that a DNS outage cannot exhaust the daemon's thread pool."""

    def __init__(self) -> None:
        self._lookups = SharedCalls[list[ResolveResult]](cancel_abandoned=False)

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        query = (host, port, family)
        return await self._lookups.join(query, partial(aiohttp.ThreadedResolver().resolve, *query))

    async def close(self) -> None:
        """There is nothing to release."""


class VaultHttp:
    """Sends each request on a new connection. Its methods raise StoreError."""

    def __init__(self, settings: Settings, seconds: float) -> None:
        self._settings = settings
        self._seconds = seconds
        self._resolver = _SharedResolver()
        self._ca_loads = SharedCalls[ssl.SSLContext](cancel_abandoned=False)

    async def send(
        self,
        method: str,
        path: str,
        token: str = "",
        fields: Mapping[str, object] | None = None,
        hidden: Iterable[str] = (),
        *,
        seconds: float | None = None,
        in_namespace: bool = True,
    ) -> Response:
        """Send a request. The response's `cause` lacks the token and the `hidden` texts."""
        headers = {
            "X-Vault-Request": "true",  # Vault Agent and Vault Proxy can require it
            # Their cache would give the same lease to all requests with the same headers.
            "X-Correlation-Id": str(uuid.uuid4()),
        }
        if token:
            headers["X-Vault-Token"] = token
        if self._settings.vault_namespace and in_namespace:
            headers["X-Vault-Namespace"] = self._settings.vault_namespace
        if fields is not None:
            headers["Content-Type"] = "application/json"
        data = None if fields is None else msgspec.json.encode(fields)
        url = f"{self._settings.vault_address.rstrip('/')}/v1/{quote(path)}"
        tls = await self._ca_loads.join(None, lambda: asyncio.to_thread(self._load_tls))
        for _ in range(_REQUESTS_MAX):
            try:
                status, (answer, body) = await call(
                    method,
                    url,
                    _headers_and_body,
                    seconds=seconds or self._seconds,
                    data=data,
                    headers=headers,
                    tls=tls,
                    ca_setting="vault_ca",
                    resolver=self._resolver,
                )
            except CallError as error:
                message = f"the request to Vault failed: {error}"
                raise _NoResponse(message, hint=CONNECTION_HINT) from None
            if status != HTTPStatus.TEMPORARY_REDIRECT:
                break
            url = _active_node_url(url, answer.get("Location", ""), path)
        wait = answer.get("Retry-After", "")[:9]
        cause = _cause(status, body, filter(None, (token, *hidden)))
        return Response(status, body, cause, int(wait) if wait.isdecimal() else 0)

    def _load_tls(self) -> ssl.SSLContext:
        path = self._settings.vault_ca
        if path is None:
            return tls_context()
        try:
            return client_context(path, system_cas=False)
        except OSError as error:
            raise StoreError(
                f"vault_ca: {path} cannot be loaded: {os_error_text(error)}",
                hint="The file must contain the CA certificate in PEM format.",
            ) from None


async def _headers_and_body(response: aiohttp.ClientResponse) -> tuple[Mapping[str, str], bytes]:
    return response.headers, await read_body(response, RESPONSE_BYTES_MAX)


def _active_node_url(url: str, location: str, path: str) -> str:
    """Return the target of a standby's redirect, if the credentials may be sent there.

    It must have the same path, and meet the same HTTPS and CA requirements as `vault_address`.
    """
    try:
        target = URL(location)
    except ValueError:
        target = URL()
    is_secure = is_secure_url(str(target)) and target.scheme in ("https", URL(url).scheme)
    if not is_secure or target.path != f"/v1/{path}" or target.query_string:
        where = "a different path" if is_secure else "a URL without HTTPS"
        raise StoreError(
            f"Vault redirected the request to {where}, so the credentials were not sent there",
            hint="Correct api_addr in Vault's configuration, or set vault_address to the active node.",
        )
    return str(target)


def _cause(status: int, body: bytes, credentials: Iterable[str]) -> str:
    try:
        text = " ".join(msgspec.json.decode(body, type=_Errors).errors)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        text = ""
    for credential in credentials:
        text = text.replace(credential, "***")
    # Vault formats several errors as "2 errors occurred:\n\t* first\n\t* second".
    parts = text.split("\n\t* ")
    words = "; ".join(it.strip() for it in parts[1:] or parts)[:_SHOWN_CHARACTERS].split()
    text = " ".join(filter(str.isprintable, words))
    return f"HTTP {status}: {text}" if text else f"HTTP {status}"
