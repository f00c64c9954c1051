"""Parsing of requests that start a run: JSON, or a multipart form with input files."""

from typing import Any, TypeVar

from croncord.domain.fields import read_fields
from croncord.domain.jobs.parameters import JSON_FIELD
from croncord.domain.model import Value
from croncord.service.idempotency import note_content
from croncord.service.runs.input_files import Files
from croncord.web import auth
from croncord.web.api.body import object_in
from croncord.web.api.endpoint import Call
from croncord.web.forms import MULTIPART, files_of, form_of

B = TypeVar("B", bound=Value)
_NO_VALUES = frozenset({JSON_FIELD, auth.CSRF_FIELD})


async def read_start(call: Call[Any], kind: type[B]) -> tuple[B, Files]:
    """Return the body as a `kind`, which must have `parameters`, and the input files.

    In a form, one field holds the JSON body and the others are parameters. Raises Malformed,
    Invalid, TooLarge.
    """
    if call.request.content_type != MULTIPART:
        return await call.optional_body(kind), {}
    form = await form_of(call.request)
    data = str(form.get(JSON_FIELD, "{}")).encode(errors="surrogatepass")
    fields = await object_in(call.request, data)
    if isinstance(given := fields.get("parameters", {}), dict):
        values = {it: text for it, text in form.items() if isinstance(text, str)}
        typed = {it: text for it, text in values.items() if it not in _NO_VALUES}
        fields["parameters"] = {**given, **typed}
    note_content(fields)
    return read_fields(kind, fields), files_of(form)
