"""Parsing and validation of the cluster's public URL, which may have a path prefix."""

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
"""First segments of all CronCord routes. A public URL's path must not start with one."""
DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class PublicAddress(NamedTuple):
    """The parts of a URL such as `https://cron.example.com/cron`."""

    scheme: str
    host: str
    """Includes the port if the URL has one."""
    path: str
    """Without a trailing slash; empty if there is no prefix."""

    @property
    def origin(self) -> str:
        return f"{self.scheme}://{self.host}"

    def is_at(self, host: str, *, with_port: bool = True) -> bool:
        """Return whether a Host header matches. Many proxies omit the port."""
        own = host_and_port(self.host)
        other = host_and_port(host)
        if own is None or other is None or own[0] != other[0]:
            return False
        default = DEFAULT_PORTS[self.scheme]
        return not with_port or (own[1] or default) == (other[1] or default)


def host_and_port(host: str) -> tuple[str, int] | None:
    """Return the name and port (0 if absent) of a Host header; None if it is invalid."""
    try:
        parts = urlsplit(f"//{host}")
        name = parts.hostname or ""
        port = parts.port or 0
    except ValueError:
        return None
    if not name or parts.path or parts.query or parts.fragment or parts.username is not None:
        return None
    return name.removesuffix("."), port


@lru_cache(maxsize=8)
def public_address(url: str) -> PublicAddress | None:
    """Parse a public URL; None if it is invalid."""
    return None if public_url_error(url) else _parts(url)


def public_url_error(url: str) -> str:
    """Return the error message for an invalid public URL; empty if it is valid."""
    try:
        parts = urlsplit(url)
        host = host_and_port(urlsplit(url).netloc)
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


def prefix_of_path(path: str) -> str:
    """Return the prefix before CronCord's own route, such as `/cron` for `/cron/jobs/backup`."""
    before: list[str] = []
    for part in path.strip("/").split("/"):
        if part in OWN_PATHS or not part:
            break
        before.append(f"/{part}")
    return "".join(before)
