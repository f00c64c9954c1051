"""The address by which people reach the cluster, perhaps with a path before each of ours. Pure."""

from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import urlsplit

OWN_PATHS: Final = frozenset(
    [
        "api",
        "audit",
        "calendar",
        "calendars",
        "cluster",
        "day",
        "favicon.ico",
        "find",
        "healthz",
        "internal",
        "jobs",
        "login",
        "logout",
        "logs",
        "metrics",
        "nodes",
        "preferences",
        "pulse",
        "readyz",
        "runs",
        "settings",
        "setup",
        "static",
        "views",
    ]
)
"""How every path of ours begins: the path of a public address must begin otherwise."""
DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class PublicAddress(NamedTuple):
    """`https://cron.example.com/cron` in its parts."""

    scheme: str
    host: str
    """As it was written, with a port where there is one."""
    path: str
    """Without a slash at its end; empty for none."""

    @property
    def origin(self) -> str:
        """Scheme and host, as browsers name the site."""
        return f"{self.scheme}://{self.host}"

    def is_at(self, host: str, *, with_port: bool = True) -> bool:
        """Whether a Host header names it; many proxies leave the port out."""
        own, other = host_and_port(self.host), host_and_port(host)
        if own is None or other is None or own[0] != other[0]:
            return False
        default = DEFAULT_PORTS[self.scheme]
        return not with_port or (own[1] or default) == (other[1] or default)


def host_and_port(host: str) -> tuple[str, int] | None:
    """Return name and port of a Host header, 0 for no port; None for what is none."""
    try:
        parts = urlsplit(f"//{host}")
        name, port = parts.hostname or "", parts.port or 0
    except ValueError:
        return None
    if not name or parts.path or parts.query or parts.fragment or parts.username is not None:
        return None
    return name.removesuffix("."), port


@lru_cache(maxsize=8)
def public_address(url: str) -> PublicAddress | None:
    """Return the parts of an address; None for one that cannot be the cluster's."""
    return None if wrong_public_url(url) else _parts(url)


def wrong_public_url(url: str) -> str:
    """Return what is wrong with an address for the cluster, empty if nothing is."""
    try:
        parts, host = urlsplit(url), host_and_port(urlsplit(url).netloc)
    except ValueError:
        host = None
    if host is None or parts.scheme not in DEFAULT_PORTS or not url.isprintable() or " " in url:
        return "is not a valid http or https URL"
    if not url.isascii():
        return "contains characters that browsers encode differently; copy the URL from the browser's address bar"
    if parts.query or parts.fragment:
        return "must not have a query string or fragment"
    path = parts.path.rstrip("/")
    if (
        "//" in path
        or any(part in {".", ".."} for part in path.split("/"))
        or set(path) & set("\"'<>")
    ):
        return "has a path that browsers would rewrite; remove any `//`, `.` or `..` segments, quotes and angle brackets"
    if path and path.split("/")[1] in OWN_PATHS:
        return f"must not use the path /{path.split('/')[1]}, which is reserved by CronCord"
    return ""


def _parts(url: str) -> PublicAddress:
    parts = urlsplit(url)
    return PublicAddress(parts.scheme, parts.netloc.lower(), parts.path.rstrip("/"))


def path_before_ours(path: str) -> str:
    """Return what stands before our own part of a path: `/cron` of `/cron/jobs/backup`."""
    before: list[str] = []
    for part in path.strip("/").split("/"):
        if part in OWN_PATHS or not part:
            break
        before.append(f"/{part}")
    return "".join(before)
