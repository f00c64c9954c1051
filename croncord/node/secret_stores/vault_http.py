"""HTTP requests to Vault or OpenBao: TLS, namespace, standby redirects and general errors."""

import asyncio
import socket
import ssl
from collections.abc import Iterable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import quote

import aiohttp
import msgspec
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from croncord.config.settings import Settings
from croncord.errors import StoreError
from croncord.net.addresses import is_secure_url
from croncord.net.http_client import CallError, call, read_body, tls_context
from croncord.node.secret_stores.shared_calls import SharedCalls
from croncord.text.os_errors import os_error_text
from croncord.tls.trust import client_context

RESPONSE_BYTES_MAX: Final = 2 * 2**20
CONNECTION_HINT: Final = "Check the server and the node's vault_address setting."
_REQUESTS_MAX: Final = 5
_CATCH_UP_SECONDS: Final = 0.25
_SHOWN_CHARACTERS: Final = 200


class _Errors(msgspec.Struct):
    errors: list[str]


class Response(NamedTuple):
    status: int
    body: bytes
    cause: str
    """The status and Vault's error messages. Safe to show."""

    def error(self) -> StoreError:
        """Return the error for a response that the caller has no better explanation for."""
        if self.status == HTTPStatus.SERVICE_UNAVAILABLE and "sealed" in self.cause:
            return StoreError("Vault is sealed", hint="Unseal it with `vault operator unseal`.")
        return StoreError(f"unexpected response from Vault ({self.cause})", hint=CONNECTION_HINT)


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

    async def get(self, path: str, token: str) -> Response:
        return await self._request("GET", path, {"X-Vault-Token": token}, None, [token])

    async def get_without_token(self, path: str) -> Response:
        return await self._request("GET", path, {}, None, [])

    async def post(self, path: str, credentials: Mapping[str, str]) -> Response:
        headers, data = {"Content-Type": "application/json"}, msgspec.json.encode(credentials)
        return await self._request("POST", path, headers, data, credentials.values())

    async def _request(
        self,
        method: str,
        path: str,
        headers: dict[str, str],
        data: bytes | None,
        credentials: Iterable[str],
    ) -> Response:
        headers["X-Vault-Request"] = "true"  # Vault Agent and Vault Proxy can require it
        if self._settings.vault_namespace:
            headers["X-Vault-Namespace"] = self._settings.vault_namespace
        url = f"{self._settings.vault_address.rstrip('/')}/v1/{quote(path)}"
        tls = await self._ca_loads.join(None, lambda: asyncio.to_thread(self._load_tls))
        for _ in range(_REQUESTS_MAX):
            try:
                status, (location, body) = await call(
                    method,
                    url,
                    _location_and_body,
                    seconds=self._seconds,
                    data=data,
                    headers=headers,
                    tls=tls,
                    ca_setting="vault_ca",
                    resolver=self._resolver,
                )
            except CallError as error:
                message = f"the request to Vault failed: {error}"
                raise StoreError(message, hint=CONNECTION_HINT) from None
            if status == HTTPStatus.TEMPORARY_REDIRECT:
                url = _active_node_url(url, location, path)
            elif status == HTTPStatus.PRECONDITION_FAILED:  # a standby lacks the new token
                await asyncio.sleep(_CATCH_UP_SECONDS)
            else:
                break
        return Response(status, body, _cause(status, body, credentials))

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


async def _location_and_body(response: aiohttp.ClientResponse) -> tuple[str, bytes]:
    return response.headers.get("Location", ""), await read_body(response, RESPONSE_BYTES_MAX)


def _active_node_url(url: str, location: str, path: str) -> str:
    """Return the target of a standby's redirect, if the credentials may be sent there."""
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
