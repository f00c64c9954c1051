"""Outbound proxies: selects the proxy for a URL from HTTPS_PROXY, HTTP_PROXY and NO_PROXY."""

import base64
import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote_to_bytes

from yarl import URL

from croncord.errors import ConfigError
from croncord.net.addresses import is_loopback
from croncord.net.connection_errors import connection_error_text
from croncord.net.proxy_variables import split_proxy

_HOST_AND_PORT: Final = re.compile(r"(\[.*\]|[^:]*):([0-9]{1,5})")


@dataclass(frozen=True)
class Proxy:
    """An HTTP proxy. Its text form is safe to show."""

    variable: str
    """The environment variable that names the proxy."""
    url: URL
    """Scheme, host and port, without credentials."""
    authorization: str = field(default="", repr=False)
    """The value of the Proxy-Authorization header; empty without credentials."""

    @property
    def credentials(self) -> dict[str, str]:
        """The headers that only the proxy may receive."""
        return {"Proxy-Authorization": self.authorization} if self.authorization else {}

    def __str__(self) -> str:
        return f"the proxy {self.url} ({self.variable})"


class ProxyError(Exception):
    """The proxy is unreachable or refused the request, so the server did not receive it."""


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


def unreachable_proxy(proxy: Proxy, url: URL, error: Exception) -> ProxyError:
    return ProxyError(f"{connection_error_text(str(proxy), error)}; {bypass_hint(url)}")


def bypass_hint(url: URL) -> str:
    """Return the advice that ends every error of a proxy."""
    return f"to connect directly, add {url.host} to NO_PROXY"


def proxy_for(url: URL, environment: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for a request, or None to connect directly.

    Raises ConfigError if the request needs a proxy and its variable is invalid.
    """
    variable, value = _lookup(f"{url.scheme}_proxy", environment)
    host = (url.host or "").rstrip(".")
    if not value or is_loopback(host) or host.endswith(".localhost"):
        return None
    exceptions = _lookup("no_proxy", environment)[1].lower().replace(",", " ").split()
    if any(_matches(entry, url) for entry in exceptions):
        return None
    if proxy := _parse(variable, value):
        return proxy
    raise ConfigError(
        f"{variable} must be an HTTP or HTTPS URL such as http://proxy.example.com:3128; "
        f"{bypass_hint(url)}"
    )


def _lookup(name: str, environment: Mapping[str, str]) -> tuple[str, str]:
    """Return the variable in effect and its value. As in curl, the lowercase name has priority."""
    variable = name if environment.get(name, "").strip() else name.upper()
    return variable, environment.get(variable, "").strip()


def _parse(variable: str, value: str) -> Proxy | None:
    scheme, credentials, address = split_proxy(value)
    try:
        url = URL(f"{scheme}://{address}").origin()
        is_valid = scheme in ("http", "https") and bool(url.port) and " " not in address
    except ValueError:
        is_valid = False
    if not is_valid:
        return None
    if not credentials:
        return Proxy(variable, url)
    user, _, password = credentials.partition(":")
    decoded = unquote_to_bytes(f"{user}:{password}".encode(errors="surrogateescape"))
    return Proxy(variable, url, f"Basic {base64.b64encode(decoded).decode()}")


def _matches(entry: str, url: URL) -> bool:
    """Return whether an entry of NO_PROXY covers the URL. Host names are not resolved."""
    if with_port := _HOST_AND_PORT.fullmatch(entry):
        if int(with_port[2]) != url.port:
            return False
        entry = with_port[1]
    if entry == "*":
        return True
    try:
        address = ipaddress.ip_address(url.host or "")
    except ValueError:
        domain = entry.removeprefix("*").strip(".")
        names = (url.host or "", url.raw_host or "")
        return any(f".{name.rstrip('.')}".endswith(f".{domain}") for name in names)
    try:
        return address in ipaddress.ip_network(re.sub(r"[][]", "", entry), strict=False)
    except ValueError:
        return False
