"""Error pages that suggest a next step and preserve form input."""

import re
from urllib.parse import quote

from aiohttp import web

from croncord.domain.model import Job
from croncord.errors import Conflict, CronCordError, NotFound
from croncord.service.lookup import DeletedJobs
from croncord.web.app_keys import is_refresh
from croncord.web.bodies.budget import NoRoom
from croncord.web.errors import ProblemDetails, answer
from croncord.web.forms import form_of, starts_run
from croncord.web.pages.auth.resubmit import LACKS, carried_from, kept_in_page
from croncord.web.pages.auth.sign_in_form import show_sign_in
from croncord.web.pages.frame import FRAME, Frame, see_other, signed_in
from croncord.web.pages.submission import generated_fields
from croncord.web.query import local_path

_KEPT_BYTES_MAX = 64 * 1024


async def render_error(request: web.Request, problem: ProblemDetails) -> web.StreamResponse:
    """Show an error page. An unauthenticated user is sent to sign in and returns afterwards."""
    frame = request.app[FRAME]
    if problem.status == web.HTTPUnauthorized.status_code:
        try:
            carried = await carried_from(request)
        except NoRoom as error:  # a redirect would lose the input
            return await answer(request, error, render_error)
        if carried is not None:
            return await show_sign_in(frame, request, carried=carried)
        back = request.path_qs if request.method == "GET" else "/"
        sign_in = f"/login?next={quote(back, safe='/')}" if back != "/" else "/login"
        if _may_be_signed_in(request):
            return await frame.page(
                request, "go_on.html", {"next": sign_in, "title": "Redirecting"}
            )
        return see_other(sign_in)
    again = await _fields_to_resubmit(request) if problem.status in {503, 504} else None
    is_rejected = bool(problem.errors) or problem.status == Conflict.status
    context = {
        "problem": problem,
        "again": again,
        "back": _page_of_form(request) if is_rejected and request.method == "POST" else "",
        "deleted": _deleted_job(frame, request) if problem.status == NotFound.status else None,
        "is_form": request.method == "POST",
        "is_refresh": is_refresh(request),
    }
    return await frame.page(request, "problem.html", context, status=problem.status)


def _page_of_form(request: web.Request) -> str:
    """Return the path of the page that posted the form; empty if it is unknown or was a post too."""
    page = re.sub(r"^https?://[^/]*", "", request.headers.get("Referer", ""))
    return "" if page == request.path_qs else local_path(page, "")


def _deleted_job(frame: Frame, request: web.Request) -> Job | None:
    """Return the deleted job that the URL names, if the user can see it."""
    caller = signed_in(request)
    state = frame.services.replica.state
    ref = request.match_info.get("job")
    if caller is None or ref is None or state.job_named(ref):
        return None
    deleted = DeletedJobs(state, caller).newest(ref)
    return deleted.job if deleted else None


def _may_be_signed_in(request: web.Request) -> bool:
    """Return whether the browser may have withheld its cookie after a cross-site link.

    It sends the cookie once one of our pages navigates; a redirect is not enough. Without TLS,
    browsers do not send `Sec-Fetch-Site`.
    """
    site = request.headers.get("Sec-Fetch-Site")
    if site is None:
        return request.method == "GET" and "text/html" in request.headers.get("Accept", "")
    return site == "cross-site"


async def _fields_to_resubmit(request: web.Request) -> list[tuple[str, str]] | None:
    """Return the fields of a small form, so that the user can submit it again.

    Returns None if the form has a secret, unless it starts a run: that page asks for the omitted
    values again.
    """
    size = request.content_length if request.body_exists else 0
    if request.method != "POST" or size is None or size > _KEPT_BYTES_MAX:
        return None
    try:
        form = await form_of(request)
    except CronCordError:
        return None
    fields, lacks = kept_in_page([*form.items(), *generated_fields(request, form)])
    if lacks:
        return [*fields, (LACKS, " ".join(lacks))] if starts_run(request) else None
    return fields
