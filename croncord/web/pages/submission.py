"""Makes a form that starts a run safe to send twice, by a reload or by *Try again*."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from aiohttp import web

from croncord.service.idempotency import RepeatableRequest, repeatable
from croncord.web import auth
from croncord.web.forms import Form

SUBMISSION: Final = "submission"
"""The field with the idempotency key. `dialogs.js` adds it each time that the user submits a form."""
_KEY: web.RequestKey[str] = web.RequestKey(SUBMISSION, str)


@contextmanager
def once_per_submission(request: web.Request, form: Form, subject: str = "") -> Iterator[None]:
    """Give a repeated submission its first result. `subject` separates the changes of one form."""
    key = request.setdefault(_KEY, str(form.get(SUBMISSION) or secrets.token_hex(16)))
    identity = (auth.caller_name(request), request.raw_path, key, subject)
    token = repeatable.set(RepeatableRequest("\x00".join(identity)))
    try:
        yield
    finally:
        repeatable.reset(token)


def generated_fields(request: web.Request, form: Form) -> list[tuple[str, str]]:
    """Return the key that the node chose because the browser sent none, as form fields."""
    return [(SUBMISSION, request[_KEY])] if _KEY in request and SUBMISSION not in form else []
