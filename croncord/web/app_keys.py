"""What the doors share: the services, and what this site knows of itself."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from croncord.net.addresses import Network
from croncord.service import Services


@dataclass(frozen=True, kw_only=True)
class Site:
    """How this node is reached."""

    tls: bool = False
    allowed_hosts: frozenset[str] = field(default_factory=frozenset)
    """Host names under which this node may be addressed, besides those the cluster knows."""
    trusted_proxies: Sequence[Network] = ()
    """Whose word counts on where a request comes from."""
    public_url: str = ""
    """This node's `public_url` setting, for the time before a new cluster has stored it."""


SERVICES: web.AppKey[Services] = web.AppKey("services", Services)
SITE: web.AppKey[Site] = web.AppKey("site", Site)

PUBLIC_PATHS = frozenset(
    {
        *("/healthz", "/readyz", "/favicon.ico"),
        *("/login", "/login/oidc", "/login/oidc/callback", "/setup"),
    }
)
SECRET_PREFIXES = ("/api/v1/start/", "/api/v1/started/", "/api/v1/ping/")
"""What is below has a secret in its path, which is what lets one in."""
PUBLIC_PREFIXES = ("/static/", "/internal/", *SECRET_PREFIXES)
"""Open to everybody: assets, and what proves itself in its own way."""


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
    """Whether the path is answered without knowing who asks."""
    return path in PUBLIC_PATHS or path.startswith(PUBLIC_PREFIXES)


def has_left(request: web.Request) -> bool:
    """Whether the client has closed its connection."""
    return request.transport is None or request.transport.is_closing()


def is_refresh(request: web.Request) -> bool:
    """Whether a script of an open page sent the request, and not the user's navigation."""
    return "X-Croncord-Live" in request.headers


def is_api(path: str) -> bool:
    """Whether a program asks, which wants JSON even for errors."""
    return path.startswith(("/api/", "/internal/")) or path in {"/healthz", "/readyz", "/metrics"}
