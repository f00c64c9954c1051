"""Hints for API requests that match no route: by meaning first, then by spelling."""

import json
import re
from difflib import SequenceMatcher
from typing import Final
from urllib.parse import quote, unquote

from aiohttp import web

from croncord.web.app_keys import SECRET_PREFIXES

_API: Final = "/api/v1"
_SIMILARITY_MIN: Final = 0.7
_WORD_CHARACTERS_MAX: Final = 64
_FIND_RUN: Final = "Get the run's ID from `GET /api/v1/runs?job={name}"
_MEANINGS: Final = (
    (
        r"\w+ jobs?/([^/]+)/(?:kill|stop|cancel|abort)",
        _FIND_RUN + "&state=running`, then send `POST /api/v1/runs/RUN_ID/kill`.",
    ),
    (
        r"\w+ jobs?/([^/]+)/(?:logs?|output)",
        _FIND_RUN + "`, then send `GET /api/v1/runs/RUN_ID/log`.",
    ),
    (
        r"GET jobs?/([^/]+)/(?:runs|history|executions)",
        "List the job's runs with `GET /api/v1/runs?job={name}`.",
    ),
    (
        r"\w+ jobs?/([^/]+)/(?:runs|start|trigger|execute|executions)",
        "Start a run with `POST /api/v1/jobs/{name}/run`.",
    ),
    (
        r"\w+ (?:deleted-)?jobs?/([^/]+)/(?:restore|undelete)",
        'Restore a deleted job with `POST /api/v1/deleted-jobs:restore` and {{"jobs": [{json}]}}.',
    ),
    (r"\w+ jobs?/([^/]+)/(?:delete|remove)", "Delete the job with `DELETE /api/v1/jobs/{name}`."),
    (r"\w+ jobs?/([^/]+)/(?:edit|update)", "Change the job with `PATCH /api/v1/jobs/{name}`."),
    (r"\w+ jobs?/([^/]+)/(?:disable|suspend)", "Use `POST /api/v1/jobs/{name}/pause`."),
    (r"\w+ jobs?/([^/]+)/(?:enable|unpause)", "Use `POST /api/v1/jobs/{name}/resume`."),
    (
        r"GET jobs?/([^/]+)/(?:script|status)",
        "`GET /api/v1/jobs/{name}` returns the job with its script and its state.",
    ),
    (
        r"POST jobs/([^/]+)",
        "Create a job with `POST /api/v1/jobs`, or start a run with `POST /api/v1/jobs/{name}/run`.",
    ),
    (r"DELETE runs?/([^/]+)", "Kill the run with `POST /api/v1/runs/{name}/kill`."),
    (r"\w+ runs?/([^/]+)/(?:stop|cancel|abort)", "Use `POST /api/v1/runs/{name}/kill`."),
    (r"\w+ runs?/([^/]+)/output", "Use `GET /api/v1/runs/{name}/log`."),
    (r"\w+ runs?/([^/]+)/artifacts", "Use `GET /api/v1/runs/{name}/files`."),
)
"""Patterns of the method and the path below the API's prefix. The group is a name or an ID."""


def route_hint(request: web.Request) -> str:
    """Name the endpoint that an unrouted request most likely meant."""
    path = re.sub(r"^/api/+(v[0-9]+(/|$))?", "", request.rel_url.raw_path)
    words = [it for it in path.split("/") if it]
    for pattern, hint in _MEANINGS:
        if match := re.fullmatch(pattern, f"{request.method} {'/'.join(words)}"):
            name = unquote(match[1])
            return hint.format(name=quote(name, safe=""), json=json.dumps(name, ensure_ascii=False))
    if isinstance(request.match_info.http_exception, web.HTTPMethodNotAllowed):
        return ""  # the path is right
    if nearest := _nearest(request, words):
        return f"Did you mean `{nearest}`?"
    return f"`GET {_API}/openapi.json` lists all endpoints."


def _nearest(request: web.Request, words: list[str]) -> str:
    found = []
    for route in request.app.router.routes():
        template = route.resource.canonical if route.resource else ""
        is_listed = template.startswith(f"{_API}/") and not template.startswith(SECRET_PREFIXES)
        parts = template.removeprefix(f"{_API}/").split("/")
        if not is_listed or route.method == "HEAD" or len(parts) != len(words):
            continue
        pairs = [*zip(parts, words, strict=True)]
        similarity = min(_similarity(part, word) for part, word in pairs)
        if similarity >= _SIMILARITY_MIN:
            path = "/".join(word if part.startswith("{") else part for part, word in pairs)
            rank = (similarity, route.method == request.method, route.method == "GET")
            found.append((rank, f"{route.method} {_API}/{path}"))
    return max(found)[1] if found else ""


def _similarity(part: str, word: str) -> float:
    if part.startswith("{"):
        return 1
    return SequenceMatcher(None, part, word[:_WORD_CHARACTERS_MAX].lower()).ratio()
