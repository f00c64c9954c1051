"""Parsing and classification of network addresses and URLs."""

import ipaddress
import re
import socket
from typing import Final, Literal
from urllib.parse import urlsplit

from croncord.errors import ConfigError

DNS_CACHE_SECONDS: Final = 1
"""How long a node's resolved addresses are reused. A restarted container has new ones."""
HTTP_PORT: Final = 8470
RAFT_PORT: Final = 8471
DEFAULT_URL: Final = f"http://127.0.0.1:{HTTP_PORT}"

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def split_address(text: str, setting: str) -> tuple[str, int]:
    """Parse HOST:PORT. An IPv6 host is written in brackets."""
    host, colon, port = text.strip().rpartition(":")
    if "://" in text:
        plain = text.strip().partition("://")[2].rstrip("/")
        raise ConfigError(f"{setting}: {text!r} is a URL, expected HOST:PORT", hint=f"Use {plain}.")
    if not colon or not host or not re.fullmatch(r"[0-9]{1,5}", port) or not 0 < int(port) < 65536:
        raise ConfigError(
            f"{setting}: invalid address {text!r}, expected HOST:PORT",
            hint="Example: 127.0.0.1:8470",
        )
    return host.strip("[]"), int(port)


def network_of(text: str, setting: str) -> Network:
    """Parse an IP address or a network such as 10.0.0.0/8."""
    try:
        return ipaddress.ip_network(text)
    except ValueError as error:
        raise ConfigError(
            f"{setting}: {error}", hint="Examples: 127.0.0.1, 10.0.0.0/24 or ::1."
        ) from None


def with_scheme(url: str, scheme: Literal["http", "https"]) -> str:
    """Return the URL with another scheme and the same port, even if the port was implicit."""
    parts = urlsplit(url)
    if parts.scheme == scheme:
        return url
    default = {"http": 80, "https": 443}[parts.scheme]
    host = parts.netloc if parts.port else f"{parts.netloc}:{default}"
    return parts._replace(scheme=scheme, netloc=host).geturl()


def is_loopback(host: str) -> bool:
    """Whether the host is a loopback address or `localhost`. Names are not resolved."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_wildcard(host: str) -> bool:
    return host in ("0.0.0.0", "::")  # noqa: S104  # compared, not listened on


def is_secure_url(url: str) -> bool:
    """Whether traffic to the URL is safe from eavesdropping: HTTPS, or HTTP to loopback."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    host = parts.hostname or ""
    if parts.scheme == "https":
        return host != ""
    return parts.scheme == "http" and is_loopback(host)


def address_towards(url: str) -> str:
    """Return the local IP address of the route to a URL, without sending any packets."""
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        port = parts.port or HTTP_PORT
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((host, port))
            own: str = probe.getsockname()[0]
    except (OSError, ValueError):
        return ""  # keep the defaults; the cluster reports if they are unusable
    return f"[{own}]" if ":" in own else own


def listen_hosts(host: str) -> tuple[str, ...]:
    """Return the hosts to bind for a listen address. `::` means all addresses of both families.

    With a socket for each family, an IPv4 client never appears as ::ffff:192.0.2.1.
    """
    if host != "::":
        return (host,)
    return ("::", "0.0.0.0") if is_own("::") else ("0.0.0.0",)  # noqa: S104  # as configured


def is_own(host: str) -> bool:
    """Whether a local socket can bind to the host."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True
