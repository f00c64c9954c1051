"""The HTTP client for notifications, calendars, single sign-on and Vault, and URL rules.

It uses the proxies of the environment and verifies certificates. It does not follow redirects or read
~/.netrc. Each call has a timeout, and its caller limits how much of the response is read. Errors never
contain the URL, whose path may be a secret. Traffic between nodes does not use this module.
"""

import os
import ssl
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar
from urllib.parse import urlsplit

import aiohttp
from aiohttp.abc import AbstractResolver
from yarl import URL

from croncord.errors import ConfigError
from croncord.net.connection_errors import connection_error_text
from croncord.net.proxies import (
    Proxy,
    ProxyError,
    bypass_hint,
    proxy_for,
    proxy_refusal,
    unreachable_proxy,
)
from croncord.tls.trust import tls_context

T = TypeVar("T")


class CallError(Exception):
    """The request got no usable response. The message gives the cause."""


def url_error(url: str) -> str:
    """Return why a URL is invalid; empty if it is valid."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not url.isprintable() or any(c.isspace() for c in url):
        return "must be an HTTP or HTTPS URL such as https://hooks.example.com/abc"
    return "must not contain a fragment (#...)" if parts.fragment else ""


def mail_address_error(address: str) -> str:
    """Return why an email address cannot be written into a header; empty if it can."""
    is_encoded_word = "?=" in address.partition("=?")[2]
    return "must not contain an encoded word (=?...?=)" if is_encoded_word else ""


def redacted_url(url: str) -> str:
    """Return the URL without the parts that may be secret: credentials, path and query."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    host = f"[{host}]" if ":" in host else host
    return f"{parts.scheme}://{host}" + (f":{parts.port}" if parts.port else "") + "/…"


def _session(
    *,
    proxy: Proxy | None,
    tls: ssl.SSLContext,
    timeout: aiohttp.ClientTimeout,
    headers: Mapping[str, str],
    decompress: bool,
    resolver: AbstractResolver | None = None,
) -> aiohttp.ClientSession:
    """Return a session that opens a new connection for each request. Requests can raise ProxyError."""

    async def route(
        request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        return await (send(request) if proxy is None else _send_through(proxy, request, send))

    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(force_close=True, ssl=tls, resolver=resolver),
        middlewares=(route,),
        timeout=timeout,
        headers=headers,
        auto_decompress=decompress,
        trust_env=False,
    )


async def _send_through(
    proxy: Proxy, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    if request.is_ssl():
        request.update_proxy(proxy.url, None, proxy.credentials)  # only sent with CONNECT
    else:
        request.update_proxy(proxy.url, None, None)
        request.headers.update(proxy.credentials)
    try:
        response = await send(request)
    except aiohttp.ClientHttpProxyError as error:
        raise ProxyError(proxy_refusal(proxy, request.url, error.status)) from None
    except aiohttp.ClientConnectorError as error:
        if (error.host, error.port) != (proxy.url.raw_host, proxy.url.port):
            raise
        raise unreachable_proxy(proxy, request.url, error) from None
    if response.status == 407:
        response.close()
        raise ProxyError(proxy_refusal(proxy, request.url, response.status))
    return response


def proxy_note(url: str) -> str:
    """Return a suffix for an HTTP error status that a proxy may have sent instead of the server.

    It is empty for HTTPS, where the proxy cannot write the response.
    """
    target = URL(url)
    return _route_text(target, proxy_for(target, os.environ)) if target.scheme == "http" else ""


def _route_text(url: URL, proxy: Proxy | None) -> str:
    return f"; the request went through {proxy}; {bypass_hint(url)}" if proxy else ""


async def call(
    method: str,
    url: str,
    read: Callable[[aiohttp.ClientResponse], Awaitable[T]],
    *,
    seconds: float,
    data: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    decompress: bool = False,
    tls: ssl.SSLContext | None = None,
    ca_setting: str = "",
    resolver: AbstractResolver | None = None,
) -> tuple[int, T]:
    """Return the status of the response and the result of `read`. Raises CallError.

    With `decompress`, the Content-Encoding is decoded piece by piece while `read` consumes the body.
    `ca_setting` names the setting that determines which CAs `tls` trusts.
    """
    host = urlsplit(url).hostname or "the host"
    own_headers = {"User-Agent": "CronCord", "Accept-Encoding": "identity"}
    route = ""
    try:
        target = URL(url)
        proxy = proxy_for(target, os.environ)
        route = _route_text(target, proxy)
        async with (
            _session(
                proxy=proxy,
                tls=tls or tls_context(),
                resolver=resolver,
                timeout=aiohttp.ClientTimeout(total=seconds),
                headers={**(headers or {}), **own_headers},
                decompress=decompress,
            ) as session,
            session.request(method, target, data=data, allow_redirects=False) as response,
        ):
            return response.status, await read(response)
    except (ConfigError, ProxyError) as error:
        raise CallError(str(error)) from None
    except TimeoutError:
        raise CallError(f"{host} did not respond within {seconds:.0f} s{route}") from None
    except aiohttp.ClientPayloadError:
        raise CallError(f"the response of {host} is incomplete or cannot be decompressed") from None
    except aiohttp.ClientConnectorCertificateError as error:
        raise CallError(connection_error_text(host, error, ca_setting)) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise CallError(connection_error_text(host, error) + route) from None


async def read_body(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    """Return the whole body. Raises CallError as soon as it exceeds the limit."""
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > bytes_max:
            limit = f"{bytes_max / 2**20:g} MiB"
            raise CallError(f"the response of {response.url.host} is larger than {limit}")
    return bytes(body)
