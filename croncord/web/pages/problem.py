"""Pages for what went wrong: in words, with a next step, and nothing typed thrown away."""

from urllib.parse import quote

from aiohttp import web

from croncord.web.app_keys import is_refresh
from croncord.web.errors import Problem
from croncord.web.forms import form_of, starts_run
from croncord.web.pages.auth.resubmit import LACKS, carried_from, kept_in_page
from croncord.web.pages.auth.sign_in_form import show_sign_in
from croncord.web.pages.frame import FRAME, see_other

_KEPT_BYTES_MAX = 64 * 1024


async def render_error(request: web.Request, problem: Problem) -> web.StreamResponse:
    """Show a problem to a person; who is not signed in is sent to do so and comes back."""
    frame = request.app[FRAME]
    if problem.status == web.HTTPUnauthorized.status_code:
        carried = await carried_from(request)
        if carried is not None:
            return await show_sign_in(frame, request, carried=carried)
        back = request.path_qs if request.method == "GET" else "/"
        sign_in = f"/login?next={quote(back, safe='/')}" if back != "/" else "/login"
        if _may_be_signed_in(request):
            return await frame.page(
                request, "go_on.html", {"next": sign_in, "title": "Redirecting"}
            )
        return see_other(sign_in)
    again = await _again(request) if problem.status in {503, 504} else None
    context = {
        "problem": problem,
        "again": again,
        "is_form": request.method == "POST",
        "is_refresh": is_refresh(request),
    }
    return await frame.page(request, "problem.html", context, status=problem.status)


def _may_be_signed_in(request: web.Request) -> bool:
    """Whether the browser came by a link of another site, as from a chat, and held the cookie back.

    It brings the cookie once a page of ours leads on; a redirect does not count as one. Without TLS
    browsers do not say whence they come.
    """
    site = request.headers.get("Sec-Fetch-Site")
    if site is None:
        return request.method == "GET" and "text/html" in request.headers.get("Accept", "")
    return site == "cross-site"


async def _again(request: web.Request) -> list[tuple[str, str]] | None:
    """Return the fields of a small form, so that its button can be pressed again.

    None if a secret is among them, except of a run: its page asks for what is not kept.
    """
    size = request.content_length if request.body_exists else 0
    if request.method != "POST" or size is None or size > _KEPT_BYTES_MAX:
        return None
    fields, lacks = kept_in_page((await form_of(request)).items())
    if lacks:
        return [*fields, (LACKS, " ".join(lacks))] if starts_run(request) else None
    return fields
