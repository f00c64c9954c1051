"""Converts exceptions to HTTP responses: `application/problem+json` (RFC 9457) or HTML."""

import logging
import secrets
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from aiohttp import web

from croncord.errors import (
    CronCordError,
    FieldError,
    Invalid,
    Malformed,
    NotFound,
    OutcomeUnknown,
    TooLarge,
)
from croncord.text.manual import error_link
from croncord.web.app_keys import is_api
from croncord.web.request_origin import visit_of
from croncord.web.route_hints import route_hint

_log = logging.getLogger(__name__)
_RETRY_AFTER_SECONDS = 1
_WITH_RETRY_AFTER = frozenset({429, 503})
_ERRORS_MAX = 100
_DETAIL_CHARACTERS_MAX = 8000
_MESSAGE_CHARACTERS_MAX = 2000
_FIELD_CHARACTERS_MAX = 300
_TITLES = {405: "Method not allowed", 415: "Unsupported media type"}


class ProblemDetails(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An error response (RFC 9457).

    `detail` describes the error, and `hint` suggests a fix. With status 422, `errors` lists the
    invalid fields. With status 504, `outcome` is `unknown` because the change may still take
    effect.
    """

    type: str
    title: str
    status: int
    detail: str
    hint: str = ""
    errors: list[FieldError] = []
    outcome: str = ""

    @property
    def manual_link(self) -> str:
        """The page of the manual that explains this kind of problem; empty if there is none."""
        return error_link(self.type.removeprefix(_type("")), self.errors)


ErrorPage = Callable[[web.Request, ProblemDetails], Awaitable[web.StreamResponse]]
"""Renders a problem as an HTML page."""


class UnsupportedMedia(CronCordError):
    """The request body has an unsupported content type."""

    kind = "unsupported-media"
    status = 415
    title = "Unsupported media type"
    exit_code = 2


def invalid_fields(error: Exception | None) -> tuple[FieldError, ...]:
    """Return the fields that an error names. Only `Invalid` names any."""
    return error.errors if isinstance(error, Invalid) else ()


def problem_of(error: Exception) -> ProblemDetails:
    """Convert an exception to a problem. An unexpected one is logged with an error ID."""
    if isinstance(error, CronCordError):
        return ProblemDetails(
            type=_type(error.kind),
            title=error.title,
            status=error.status,
            detail=_shortened(error.message, _DETAIL_CHARACTERS_MAX),
            hint=_shortened(error.hint),
            errors=[
                FieldError(_shortened(it.field, _FIELD_CHARACTERS_MAX), _shortened(it.message))
                for it in invalid_fields(error)[:_ERRORS_MAX]
            ],
            outcome="unknown" if isinstance(error, OutcomeUnknown) else "",
        )
    if isinstance(error, web.HTTPException):
        return _of_aiohttp(error)
    if isinstance(error, web.RequestPayloadError):
        return problem_of(
            Malformed("the request body is incomplete or uses an unsupported encoding")
        )
    number = secrets.token_hex(4)
    _log.exception("internal error %s", number, exc_info=error)
    return ProblemDetails(
        type=_type("internal"),
        title="Internal error",
        status=500,
        detail="an unexpected error occurred on this node",
        hint=f"For details, search this node's daemon log for the error ID {number}.",
    )


def _shortened(text: str, limit: int = _MESSAGE_CHARACTERS_MAX) -> str:
    """Cut the middle of a long text, which quotes the request. The cause is at the end."""
    return text if len(text) <= limit else f"{text[: limit // 2]}…{text[-limit // 2 :]}"


def _of_aiohttp(error: web.HTTPException) -> ProblemDetails:
    if isinstance(error, web.HTTPNotFound):
        return problem_of(NotFound("no page or endpoint exists at this URL"))
    if isinstance(error, web.HTTPRequestEntityTooLarge):
        return problem_of(
            TooLarge("the request body is larger than 2 MiB", hint="A script can be at most 1 MiB.")
        )
    if isinstance(error, web.HTTPBadRequest):
        return problem_of(Malformed(error.text or "cannot parse the request"))
    detail = error.reason
    if isinstance(error, web.HTTPMethodNotAllowed):
        detail = f"method {error.method} is not allowed for this URL"
        hint = f"Allowed methods: {', '.join(sorted(error.allowed_methods))}."
        title = _TITLES[405]
        return ProblemDetails(
            type=_type("method-not-allowed"), title=title, status=405, detail=detail, hint=hint
        )
    return ProblemDetails(
        type=_type("http"), title=error.reason, status=error.status, detail=detail, hint=""
    )


async def answer(
    request: web.Request, error: Exception, error_page: ErrorPage | None
) -> web.StreamResponse:
    """Return the error response: JSON for API paths, otherwise an HTML page."""
    problem = problem_of(error)
    if error is request.match_info.http_exception and request.path.startswith("/api/"):
        hint = f"{problem.hint} {route_hint(request)}".strip()
        problem = msgspec.structs.replace(problem, hint=_shortened(hint))
    if error_page is not None and not is_api(request.path):
        response = await error_page(request, problem)
    else:
        response = web.Response(
            status=problem.status,
            body=msgspec.json.encode(problem),
            content_type="application/problem+json",
        )
    response.headers.update(_headers(error, problem))
    if problem.manual_link:
        response.headers["Link"] = f'<{visit_of(request).root}{problem.manual_link}>; rel="help"'
    return response


def _headers(error: Exception, problem: ProblemDetails) -> dict[str, str]:
    headers: dict[str, Any] = {}
    if problem.status in _WITH_RETRY_AFTER:
        headers["Retry-After"] = str(getattr(error, "retry_after_seconds", _RETRY_AFTER_SECONDS))
    if isinstance(error, web.HTTPMethodNotAllowed):
        headers["Allow"] = ", ".join(sorted(error.allowed_methods))
    return headers


def _type(kind: str) -> str:
    return f"urn:croncord:problem:{kind}"
