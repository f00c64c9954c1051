"""Route patterns whose variables accept braces, which aiohttp excludes by default.

A variable named `path` also accepts slashes.
"""

import re
from collections.abc import Iterable

from aiohttp import web

_PART = re.compile(r"{(\w+)}")
_PATTERNS = {"path": r"[\s\S]+"}


def with_any_names(routes: Iterable[web.AbstractRouteDef]) -> list[web.AbstractRouteDef]:
    """Return the routes with each `{part}` matching everything up to the next slash."""
    return [
        web.RouteDef(route.method, _PART.sub(_any_name, route.path), route.handler, route.kwargs)
        if isinstance(route, web.RouteDef)
        else route
        for route in routes
    ]


def _any_name(part: re.Match[str]) -> str:
    return f"{{{part[1]}:{_PATTERNS.get(part[1], '[^/]+')}}}"
