"""The HTTP client for notifications, calendars, single sign-on, Vault and the CLI, and URL rules.

It uses the proxies of the environment and verifies certificates. It does not follow redirects or read
~/.netrc. Each call has a timeout, and its caller limits how much of the response is read. Errors never
contain the URL, whose path may be a secret. Traffic between nodes does not use this module.
"""

import os
import ssl
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import TypeVar
from urllib.parse import urlsplit

import aiohttp
from aiohttp.abc import AbstractResolver
from yarl import URL

from croncord.errors import ConfigError
from croncord.net.proxies import Proxy, bypass_hint, proxy_for
from croncord.text.os_errors import os_error_text
from croncord.tls import UNTRUSTED_CODES
from croncord.tls.trust import client_context

T = TypeVar("T")


class CallError(Exception):
    """The request got no usable response. The message gives the cause."""


class ProxyError(aiohttp.ClientError):
    """The proxy is unreachable or refused the request, so the server did not receive it."""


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


def tls_context() -> ssl.SSLContext:
    """Return the shared context for outgoing connections. Do not modify it.

    It trusts the system's CAs, and is loaded again after their file has changed.
    """
    paths = ssl.get_default_verify_paths()
    modified = paths.cafile and Path(paths.cafile).stat().st_mtime_ns
    return _load_context((paths.cafile, paths.capath, modified))


@lru_cache(maxsize=1)
def _load_context(_cache_key: object) -> ssl.SSLContext:
    return client_context()


def tls_error_text(host: str, error: ssl.SSLError, ca_setting: str = "") -> str:
    """Return why a TLS connection to the host failed and, for an unknown CA, how to add it."""
    if not isinstance(error, ssl.SSLCertVerificationError):
        return f"{host} cannot be reached: {os_error_text(error)}"
    cause = error.verify_message.rstrip(".")
    if error.verify_code not in UNTRUSTED_CODES:
        return f"the TLS certificate of {host} is not valid: {cause}"
    ca_file = os.environ.get("SSL_CERT_FILE")
    if ca_setting:
        advice = f"set {ca_setting} to a file with its CA certificate"
    elif ca_file and not os.access(ca_file, os.R_OK):
        advice = f"SSL_CERT_FILE is set to {ca_file}, which cannot be read"
    elif ca_file:
        advice = f"add its CA certificate to {ca_file} (SSL_CERT_FILE)"
    else:
        advice = "add its CA certificate to the system's trust store, or set SSL_CERT_FILE"
    return f"the TLS certificate of {host} is not trusted ({cause}); {advice}"


def client_session(
    *,
    find_proxy: Callable[[URL], Proxy | None],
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
        proxy = find_proxy(request.url)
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
    credentials = {"Proxy-Authorization": proxy.authorization} if proxy.authorization else {}
    if request.is_ssl():
        request.update_proxy(proxy.url, None, credentials)  # sent with CONNECT, not in the tunnel
    else:
        request.update_proxy(proxy.url, None, None)
        request.headers.update(credentials)
    try:
        response = await send(request)
    except aiohttp.ClientHttpProxyError as error:
        raise ProxyError(proxy_refusal(proxy, request.url, error.status)) from None
    except aiohttp.ClientConnectorError as error:
        if (error.host, error.port) != (proxy.url.raw_host, proxy.url.port):
            raise
        message = f"{_connection_error_text(str(proxy), error)}; {bypass_hint(request.url)}"
        raise ProxyError(message) from None
    if response.status == 407:
        response.close()
        raise ProxyError(proxy_refusal(proxy, request.url, response.status))
    return response


def proxy_refusal(proxy: Proxy, url: URL, status: int) -> str:
    """Return the error for a request that the proxy answered instead of forwarding it."""
    if status in (401, 407):
        advice = f"check the user name and password in {proxy.variable}"
    elif status < 500:
        advice = "allow that host and port in the proxy"
    else:
        advice = "check that the proxy can reach that host"
    return (
        f"{proxy} responded with HTTP {status} to the request for {url.host_subcomponent}:{url.port}; "
        f"{advice} or, {bypass_hint(url)}"
    )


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
            client_session(
                find_proxy=lambda _url: proxy,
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
        raise CallError(_connection_error_text(host, error, ca_setting)) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise CallError(_connection_error_text(host, error) + route) from None


async def read_body(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    """Return the whole body. Raises CallError as soon as it exceeds the limit."""
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > bytes_max:
            limit = f"{bytes_max / 2**20:g} MiB"
            raise CallError(f"the response of {response.url.host} is larger than {limit}")
    return bytes(body)


def _connection_error_text(host: str, error: Exception, ca_setting: str = "") -> str:
    """Describe the error from OpenSSL or OS messages only. aiohttp's may contain the URL."""
    cause = getattr(error, "certificate_error", None) or getattr(error, "os_error", error)
    if isinstance(cause, ssl.SSLError):
        return tls_error_text(host, cause, ca_setting)
    if getattr(cause, "errno", None):
        return f"{host} cannot be reached: {os_error_text(cause)}"
    return f"{host} cannot be reached: {getattr(cause, 'strerror', None) or type(error).__name__}"
