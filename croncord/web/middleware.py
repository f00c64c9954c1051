"""Middleware for logging, errors, host and origin checks, authentication and headers."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable
from functools import partial

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from croncord.errors import NotReady, Unauthenticated
from croncord.service import Caller
from croncord.service.state_client import (
    ReadNote,
    caller_address,
    caller_check,
    has_caller_left,
    read_note,
)
from croncord.web import auth, errors
from croncord.web.app_keys import (
    SERVICES,
    SITE,
    has_disconnected,
    is_api,
    is_public,
    is_refresh,
    path_for_logs,
)
from croncord.web.forms import (
    ANONYMOUS_LIMIT,
    NO_FILES_LIMIT,
    SIGN_IN_LIMIT,
    form_of,
    has_input_files,
    limit_form,
)
from croncord.web.host_check import check_host, check_origin, is_localhost
from croncord.web.request_origin import add_path_prefix, visit_of
from croncord.web.stream import stream_ended

RequestCounter = Callable[[str, str, int], None]

_log = logging.getLogger(__name__)
_NOTE: web.RequestKey[ReadNote] = web.RequestKey("read_note", ReadNote)
_DENIED = frozenset({401, 403, 429})
_QUIET = ("/healthz", "/readyz", "/metrics", "/static/", "/internal/")
"""Paths that machines poll frequently. Successful requests are logged at debug level."""
_PAGE_FEEDS = frozenset({"/pulse", "/live", "/runs/{run}/output", "/runs/{run}/tail"})
"""The routes from which only the scripts of an open page read."""
_PAGE_TYPES = frozenset({"text/html", "application/json"})
"""The content types of a page, and of its changed parts."""

CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; worker-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
_SECURITY = {
    "Content-Security-Policy": CONTENT_SECURITY_POLICY,
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    # Not `no-referrer`: with that, browsers send `Origin: null` with our own forms.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Permissions-Policy": "camera=(), geolocation=(), microphone=()",
    "Cache-Control": "no-store",
}
_STRICT_TRANSPORT = "max-age=31536000"
_BY_STATUS = {
    401: {"WWW-Authenticate": 'Bearer realm="croncord"'},
    503: {"Retry-After": "1"},
}


def observe(count: RequestCounter) -> Middleware:
    """Count and log each request. The query is not logged, because it may hold a secret."""

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        started = time.monotonic()
        note = ReadNote()
        # Not POST: previews, checks and sign-in work without a leader.
        note.prepares_change = request.method in {"PUT", "PATCH", "DELETE"}
        request[_NOTE] = note
        token = read_note.set(note)
        address = caller_address.set(auth.address_of(request))
        left = has_caller_left.set(partial(has_disconnected, request))
        status = 500
        is_page = False
        try:
            response = await handler(request)
            status = response.status
            is_page = _is_page(response)
            if status in _DENIED:
                _log_denied(request, status)
        except web.HTTPException as error:  # a redirect is raised, not returned
            status = error.status
            raise
        except asyncio.CancelledError:  # the node is shutting down
            status = stream_ended(request) or 503
            raise
        else:
            return response
        finally:
            read_note.reset(token)
            caller_address.reset(address)
            has_caller_left.reset(left)
            stream_ended(request)
            count(request.method, request.path, status)
            quiet = status < 400 and _is_poll(request, is_page=is_page)
            _log.log(
                logging.DEBUG if quiet else logging.INFO,
                "%s %s %d %.0f ms %s %s",
                request.method,
                path_for_logs(request.rel_url.raw_path, status),
                status,
                (time.monotonic() - started) * 1000,
                auth.caller_name(request),
                auth.address_of(request),
            )

    return middleware


def _is_page(response: web.StreamResponse) -> bool:
    is_download = "Content-Disposition" in response.headers
    return response.status == 200 and response.content_type in _PAGE_TYPES and not is_download


def _is_poll(request: web.Request, *, is_page: bool) -> bool:
    """Whether a machine or an open page repeats the request without a user's action."""
    if request.path.startswith(_QUIET):
        return True
    if request.method != "GET" or is_api(request.path):
        return False
    resource = request.match_info.route.resource
    if resource is not None and resource.canonical in _PAGE_FEEDS:
        return True
    # After its session has ended, each stream of a page is redirected to the sign-in page.
    is_stream = request.headers.get("Accept") == "text/event-stream"
    # Any client can send these headers, so they must not hide a download or a sign-in.
    return is_page and (is_refresh(request) or is_stream)


def _log_denied(request: web.Request, status: int) -> None:
    """Log a denied request. It changes nothing, so the audit log does not record it."""
    by = auth.caller_name(request)
    address = auth.address_of(request)
    path = path_for_logs(request.rel_url.raw_path, status)
    _log.warning(
        "denied: %d %s %s to %s from %s",
        status,
        request.method,
        path,
        by,
        address,
        extra={"by": by, "address": address, "status": status},
    )


def handle_errors(error_page: errors.ErrorPage | None) -> Middleware:
    """Return a middleware that converts exceptions to error responses."""

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            return await handler(request)
        except web.HTTPException as error:
            if error.status < 400:
                raise
            return await errors.answer(request, error, error_page)
        except Exception as error:  # noqa: BLE001  # the fallback: a 500 with a number, logged
            if isinstance(error, ConnectionError) and has_disconnected(request):
                return web.Response(status=400)  # the client is gone; only for the metrics
            return await errors.answer(request, error, error_page)

    return middleware


@web.middleware
async def check_site(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Check `Host` and `Origin`. Health checks are exempt: they reveal nothing sensitive."""
    if request.path not in {"/healthz", "/readyz"}:
        check_host(request)
        check_origin(request)
    return await handler(request)


@web.middleware
async def receive_form(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Read the whole form before the handler runs, and reject one that arrives too slowly.

    A form with input files is read only after the caller's permissions are checked. An anonymous
    caller's form has a low limit, and is read here only for a public page.
    """
    is_form = request.content_type in auth.FORMS and not is_api(request.path)
    is_anonymous = is_form and await auth.find_caller(request) is None
    if is_anonymous:
        limit_form(request, SIGN_IN_LIMIT if is_public(request.path) else ANONYMOUS_LIMIT)
    if is_form and not has_input_files(request) and (not is_anonymous or is_public(request.path)):
        await form_of(request)
    return await handler(request)


@web.middleware
async def check_caller(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Authenticate the caller. Only public paths allow anonymous requests."""
    if request.path.startswith("/internal/"):
        return await handler(request)
    if is_public(request.path):
        with contextlib.suppress(Unauthenticated, NotReady):
            await auth.identify(request)
        return await handler(request)
    await auth.identify(request)
    await check_upload(request, auth.caller(request))
    await auth.check_csrf(request)
    token = caller_check.set(partial(auth.confirm, request))
    try:
        return await handler(request)
    finally:
        caller_check.reset(token)


async def set_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add the security, node and staleness headers to a response."""
    for name, value in (_SECURITY | _BY_STATUS.get(response.status, {})).items():
        response.headers.setdefault(name, value)
    if request.app[SITE].tls and not is_localhost(request):
        response.headers.setdefault("Strict-Transport-Security", _STRICT_TRANSPORT)
    add_path_prefix(visit_of(request), response.headers)
    response.headers["Server"] = "CronCord"
    freshness = request.app[SERVICES].cluster.freshness()
    response.headers["Croncord-Node"] = _header_text(freshness.node)
    response.headers["Croncord-Leader"] = _header_text(freshness.leader or "")
    note = request.get(_NOTE)
    if note is not None and note.own_copy:
        response.headers["Croncord-Stale"] = str(freshness.stale_seconds)


def _header_text(name: str) -> str:
    """Escape the non-ASCII characters of a header value."""
    return name.encode("ascii", "backslashreplace").decode()


async def check_upload(request: web.Request, caller: Caller) -> None:
    """Allow a large form only if the caller may run the job and the job has a file parameter.

    Raises Forbidden, NotFound.
    """
    size = request.content_length
    is_small = size is not None and size <= NO_FILES_LIMIT.size
    if not has_input_files(request) or (is_small and "Content-Encoding" not in request.headers):
        return
    services = request.app[SERVICES]
    path = request.match_info
    ref = path.get("job") or (await services.runs.get(caller, path["run"])).job_id
    job = await services.jobs.get(caller, ref)
    caller.require_job("run", job.tags)
    if all(it.kind != "file" for it in job.parameters):
        limit_form(request, NO_FILES_LIMIT)
