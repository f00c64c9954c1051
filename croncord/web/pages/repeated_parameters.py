"""Middleware that rejects page URLs which repeat a single-valued query parameter."""

from types import MappingProxyType

from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.web.app_keys import is_api
from croncord.web.query import JOB_FILTERS, NODE_FILTERS, RUN_FILTERS, single_valued

_REPEATABLE = MappingProxyType(
    {
        "/jobs": JOB_FILTERS,
        "/runs": RUN_FILTERS,
        "/nodes": NODE_FILTERS,
        "/discover/adopt": ("id", "group"),
        "/discover/release": ("id", "group"),
    }
)
_FORMS_IN_QUERY = ("/jobs/new", "/jobs/preview")


@web.middleware
async def check_repeated_parameters(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Raise Invalid for such a URL. API endpoints check their own parameters."""
    if not is_api(request.path) and request.path not in _FORMS_IN_QUERY:
        repeatable = ("tag", *_REPEATABLE.get(request.path, ()))
        single_valued(pair for pair in request.query.items() if pair[0] not in repeatable)
    return await handler(request)
