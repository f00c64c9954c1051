"""Addresses of nodes: how they are written, and what this machine can say of them."""

import ipaddress
import re
import socket
from typing import Final, Literal
from urllib.parse import urlsplit

from croncord.errors import ConfigError

HTTP_PORT: Final = 8470
RAFT_PORT: Final = 8471

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def split_address(text: str, setting: str) -> tuple[str, int]:
    """Read HOST:PORT, with brackets around an IPv6 host."""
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
    """Read an address or a network such as 10.0.0.0/8."""
    try:
        return ipaddress.ip_network(text)
    except ValueError as error:
        raise ConfigError(
            f"{setting}: {error}", hint="Examples: 127.0.0.1, 10.0.0.0/24 or ::1."
        ) from None


def with_scheme(url: str, scheme: Literal["http", "https"]) -> str:
    """Return the address with that scheme and the same port, also where the port was left out."""
    parts = urlsplit(url)
    if parts.scheme == scheme:
        return url
    default = {"http": 80, "https": 443}[parts.scheme]
    host = parts.netloc if parts.port else f"{parts.netloc}:{default}"
    return parts._replace(scheme=scheme, netloc=host).geturl()


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach the address. Names other than localhost count as no."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_wildcard(host: str) -> bool:
    """Whether the address stands for all addresses of a machine."""
    return host in ("0.0.0.0", "::")  # noqa: S104  # compared, not listened on


def is_private_way(url: str) -> bool:
    """Whether what is sent to the address cannot be read on the way: HTTPS, or this machine."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    host = parts.hostname or ""
    return (parts.scheme == "https" and host != "") or (
        parts.scheme == "http" and is_loopback(host)
    )


def address_towards(url: str) -> str:
    """Return this machine's own address on the way to a node; nothing is sent."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port or HTTP_PORT
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((host, port))
            own: str = probe.getsockname()[0]
    except (OSError, ValueError):
        return ""  # the defaults stay; the cluster says what is wrong with them
    return f"[{own}]" if ":" in own else own


def is_own(host: str) -> bool:
    """Whether something on this machine can listen there."""
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True
