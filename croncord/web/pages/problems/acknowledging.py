"""The page that acknowledges a problem with a note or a duration."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from aiohttp import web
from multidict import MultiMapping

from croncord.errors import Invalid
from croncord.web.forms import Form
from croncord.web.pages.frame import Frame, see_other
from croncord.web.query import local_path

UNDO_GIVING_UP: Final = (
    "To undo that, unacknowledge it on the overview. "
    "To only silence it, then acknowledge it with a duration."
)
_TERMS: Final = ("note", "duration", "any_error")
_SELECTORS: Final = ("key", "occurrence", "row", "group", "job", "run", "tag", "until")

Given = MultiMapping[str] | Form
"""The query of the page, or its submitted form."""


class Subject(NamedTuple):
    """What the form acknowledges."""

    name: str
    gives_up: bool
    has_failures: bool


def is_about_terms(error: Invalid) -> bool:
    """Whether the user can correct it in the form."""
    return all(it.field in _TERMS for it in error.errors)


def no_longer_listed(given: Given) -> web.Response:
    return see_other(_back(given), "Nothing was done, because the problem is no longer listed.")


def _back(given: Given) -> str:
    return local_path(str(given.get("next", "")))


async def acknowledgment_page(
    frame: Frame,
    request: web.Request,
    subject: Subject,
    given: Given,
    error: Invalid | None = None,
) -> web.Response:
    """`given` has the selection, and what the user has entered."""
    errors: Mapping[str, str] = {it.field: it.message for it in error.errors} if error else {}
    context = {
        "subject": subject,
        "fields": {it: given.getall(it, []) for it in _SELECTORS},
        "back": _back(given),
        "entered": {it: given.get(it, "") for it in _TERMS},
        "errors": errors,
    }
    return await frame.page(request, "acknowledge.html", context, status=422 if error else 200)
