"""Application keys, site settings and request helpers shared by the API and the web UI."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from croncord.net.addresses import Network
from croncord.service import Services


@dataclass(frozen=True, kw_only=True)
class Site:
    """The settings that determine how clients reach this node."""

    tls: bool = False
    allowed_hosts: frozenset[str] = field(default_factory=frozenset)
    """Accepted host names, in addition to those that the cluster knows."""
    trusted_proxies: Sequence[Network] = ()
    """Proxies whose forwarding headers are trusted."""
    public_url: str = ""
    """This node's `public_url` setting, for the time before a new cluster has stored it."""


SERVICES: web.AppKey[Services] = web.AppKey("services", Services)
SITE: web.AppKey[Site] = web.AppKey("site", Site)

PUBLIC_PATHS = frozenset(
    {
        *("/healthz", "/readyz", "/favicon.ico", "/docs"),
        *("/login", "/login/oidc", "/login/oidc/callback", "/setup"),
    }
)
SECRET_PREFIXES = ("/api/v1/start/", "/api/v1/started/", "/api/v1/ping/")
"""Paths below these prefixes contain a secret that authenticates the request."""
PUBLIC_PREFIXES = ("/static/", "/docs/", "/internal/", *SECRET_PREFIXES)
"""Paths that need no sign-in: static assets, the manual, and endpoints with their own authentication."""


_SECRET_PATH: Final = re.compile(f"({'|'.join(SECRET_PREFIXES)}).+")
_LONG_WORD: Final = re.compile(r"[\w%-]{20,}")


def path_for_logs(path: str, status: int) -> str:
    """Return a path without the key of a webhook or ping URL.

    A mistyped URL can have its key anywhere, so a failed request loses every word that may be one.
    """
    path = _SECRET_PATH.sub(r"\1…", path)
    if status >= web.HTTPMultipleChoices.status_code:
        path = _LONG_WORD.sub(_masked, path)
    return path[:300]


def _masked(word: re.Match[str]) -> str:
    """Mask a word in mixed case. Keys have it; IDs and most names do not."""
    text = word[0]
    return text if text in (text.lower(), text.upper()) else "…"


def is_public(path: str) -> bool:
    """Return whether the path is served without authentication."""
    return path in PUBLIC_PATHS or path.startswith(PUBLIC_PREFIXES)


def has_disconnected(request: web.Request) -> bool:
    return request.transport is None or request.transport.is_closing()


def is_refresh(request: web.Request) -> bool:
    """Return whether the request is a live refresh of an open page, not a navigation."""
    return "X-Croncord-Live" in request.headers


def is_api(path: str) -> bool:
    """Return whether the path is for programs, which expect errors as JSON."""
    others = {"/healthz", "/readyz", "/metrics", "/mcp"}
    return path.startswith(("/api/", "/internal/")) or path in others
