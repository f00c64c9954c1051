"""Rendering of the sign-in page, which can also interrupt a form submission."""

from collections.abc import Mapping
from typing import NamedTuple

from aiohttp import web

from croncord.errors import CronCordError
from croncord.web.pages.auth.resubmit import SavedForm
from croncord.web.pages.frame import Frame, Slot
from croncord.web.query import local_path


class AfterSignIn(NamedTuple):
    """The page to open or the form to resubmit."""

    next: str
    carried: SavedForm | None


SIGN_IN_METHODS: Slot[AfterSignIn] = Slot()
"""Above the password form."""


async def show_sign_in(
    frame: Frame,
    request: web.Request,
    *,
    error: CronCordError | None = None,
    typed: Mapping[str, str] | None = None,
    carried: SavedForm | None = None,
) -> web.Response:
    """Show the sign-in page. `carried` is a form to resubmit afterwards."""
    typed = typed or {}
    next_path = local_path(typed.get("next") or request.query.get("next", ""))
    context = {
        "error": error,
        "name": typed.get("name", ""),
        "by_token": "token" in typed,
        "next": next_path,
        "link": typed.get("link") or ("" if carried else request.query.get("token", "")),
        "carried": carried,
        "password_sign_in": frame.services.policy.password_sign_in,
        "methods": await frame.slot(request, SIGN_IN_METHODS, AfterSignIn(next_path, carried)),
    }
    if error:
        status = error.status
    elif carried:
        status = web.HTTPUnauthorized.status_code
    else:
        status = 200
    return await frame.page(request, "login.html", context, status=status)
