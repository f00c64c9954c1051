"""Preserves a form across sign-in after its session expired, for the user to resubmit.

The input travels only in hidden fields of our own pages, never in a URL or cookie, and is not
stored on the server. Passwords and other secrets are omitted and must be entered again. Such a form
never comes from another site, because `check_origin` has rejected those.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from aiohttp import web
from markupsafe import escape

from croncord.errors import Malformed, TooLarge
from croncord.web.app_keys import is_refresh
from croncord.web.auth import CSRF_FIELD
from croncord.web.bodies.incoming import SMALL_BYTES
from croncord.web.forms import CARRIED_PATH, form_of
from croncord.web.query import local_path

CHARACTERS_MAX: Final = 1_500_000
_ESCAPED_CHARACTERS_MAX: Final = 2 * CHARACTERS_MAX
"""The limit for a kept form as HTML. Escaping makes text up to five times as long, and the page
repeats it for each sign-in method."""
FIELDS_MAX: Final = 10_000
FORMS: Final = ("application/x-www-form-urlencoded", "multipart/form-data")
SECRET: Final = "secret."  # noqa: S105  # the beginning of names
"""Fields with this prefix are omitted."""
LACKS: Final = "lacks"
"""The field of a resubmitted form that lists the omitted fields."""

_LACKS = "carried_lacks"
_MARK = "carried."
_LEFT_OUT = frozenset(
    {CSRF_FIELD, "password", "current_password", "password_again", "token", "link", "value", "key"}
)
_PAGE_WITH_DRAFT = re.compile(r"/jobs/(?:[^/?]+/(?:edit|run)|new$)")
_NOT_FOR = ("/login", "/logout", "/setup", "/api/", "/internal/")


class SavedForm(NamedTuple):
    """A form to resubmit: its target path and its fields in order."""

    path: str
    fields: tuple[tuple[str, str], ...]
    lacks: tuple[str, ...] = ()
    """Names of the fields that the user must fill in again."""

    @property
    def page(self) -> str:
        """The page for the Back button: the form if the browser has its draft, else the overview."""
        found = _PAGE_WITH_DRAFT.match(self.path)
        return found[0] if found else "/"

    def hidden(self) -> list[tuple[str, str]]:
        """Return the hidden fields that carry this form in the sign-in form."""
        marked = [(_MARK + name, value) for name, value in self.fields]
        return [(CARRIED_PATH, self.path), (_LACKS, " ".join(self.lacks)), *marked]


async def carried_from(request: web.Request) -> SavedForm | None:
    """Return the request's form, or None if there is none or it cannot be preserved. Raises NoRoom."""
    wants_page = not is_refresh(request)
    if request.method != "POST" or request.content_type not in FORMS or not wants_page:
        return None
    try:
        form = await form_of(request, keeps_run_files=False)
    except (ConnectionError, Malformed, TooLarge, web.HTTPClientError, web.RequestPayloadError):
        return None
    return _carried(request.path_qs, form.items())


def carried_in(post: Mapping[str, Any], items: Iterable[tuple[str, Any]]) -> SavedForm | None:
    """Return the form that a sign-in form carries, or None."""
    path = post.get(CARRIED_PATH)
    if not isinstance(path, str):
        return None
    marked = ((name.removeprefix(_MARK), v) for name, v in items if name.startswith(_MARK))
    found = _carried(path, marked)
    lacks = str(post.get(_LACKS, ""))[:SMALL_BYTES].split()
    return found and found._replace(lacks=tuple(lacks))


def _carried(path: str, items: Iterable[tuple[str, Any]]) -> SavedForm | None:
    fields, lacks = kept_in_page(items)
    size = sum(len(name) + len(value) for name, value in fields)
    if size > CHARACTERS_MAX or len(fields) > FIELDS_MAX or path.startswith(_NOT_FOR):
        return None
    if sum(len(escape(name + value)) for name, value in fields) > _ESCAPED_CHARACTERS_MAX:
        return None
    return SavedForm(path, tuple(fields), tuple(lacks)) if local_path(path, "") == path else None


def kept_in_page(items: Iterable[tuple[str, Any]]) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the fields that are safe to embed in a page, and the names of the omitted ones."""
    fields: list[tuple[str, str]] = []
    lacks: list[str] = []
    for name, value in items:
        if name == CSRF_FIELD:
            continue
        if name in _LEFT_OUT or name.startswith(SECRET) or not isinstance(value, str):
            lacks += [name] if value else []
        else:
            fields.append((name, value))
    return fields, lacks
