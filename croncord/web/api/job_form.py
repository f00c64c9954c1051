"""Parsing of a job that is sent as a multipart form, as by `curl -F name=a -F script=@a.sh`.

Invalid values stay text, so that validation reports them together with all other errors.
"""

import re
from typing import Any, Final

from aiohttp import web

from croncord.domain.fields import merge_patch
from croncord.domain.jobs.field_table import FIELDS, Kind
from croncord.domain.jobs.field_text import parse_exit_codes, parse_share
from croncord.domain.jobs.input_fields import expand_short_forms
from croncord.errors import FieldError, Invalid, Malformed, TooLarge
from croncord.operations import Json
from croncord.service.idempotency import note_content
from croncord.text.files import decode_text
from croncord.text.parsing import parse_list, parse_pair, parse_pairs, text_lines
from croncord.web import auth
from croncord.web.api.body import object_in
from croncord.web.forms import BodyLimit, Upload, form_of, limit_form

JSON_PART: Final = "job.json"
_LIMIT: Final = BodyLimit(4 * 2**20, "A script can be at most 1 MiB.")
_FULL_NAMES: Final = {
    "container": "container.image",
    "for_each": "for_each.items",
    "retries": "retries.count",
}
_TEXT_LISTS: Final = ("schedule", "after", "wait_for")
"""Lists whose entries may contain commas."""
_FIELDS: Final = {field.name: field for field in FIELDS}
_BOOLEANS: Final = {"true": True, "false": False}
_DECIMAL: Final = re.compile(r"-?[0-9]{1,18}(\.[0-9]{1,18})?")


async def read_job_form(request: web.Request) -> Json:
    """Return the fields of a job as in a JSON body. Raises Malformed, Invalid, TooLarge."""
    parts = await _read_parts(request)
    fields: Json = {}
    if JSON_PART in parts:
        data = _single(JSON_PART, parts.pop(JSON_PART)).encode()
        fields = expand_short_forms(await object_in(request, data))
    for name, texts in parts.items():
        value = _value(name, texts)
        for key in reversed(name.split(".", 2)):
            value = {key: value}
        fields = merge_patch(fields, value)
    note_content(fields)
    return fields


async def read_script_form(request: web.Request) -> bytes:
    """Return the script of a form that has no other field. Raises like `read_job_form`."""
    fields = await read_job_form(request)
    if fields.keys() != {"script"} or not isinstance(fields["script"], str):
        raise Malformed(
            "the form must have exactly one field, named script",
            hint="Use `curl -F script=@FILE`. To change other fields too, PATCH the job.",
        )
    return fields["script"].encode()


async def _read_parts(request: web.Request) -> dict[str, list[str]]:
    limit_form(request, _LIMIT)
    form = await form_of(request)
    parts: dict[str, list[str]] = {}
    for name, value in form.items():
        if not name.isprintable():
            raise Malformed(f"the form field name {name[:64]!a} is not printable UTF-8")
        if name != auth.CSRF_FIELD:
            parts.setdefault(_FULL_NAMES.get(name, name), []).append(_text(name, value))
    return parts


def _text(name: str, value: str | Upload) -> str:
    if isinstance(value, str) and name == "script":
        # curl ends the text of `-F script=a;b` at the semicolon, which would drop commands unnoticed.
        raise Invalid(
            [FieldError(name, "must be sent as a file in a form")],
            hint="Use `-F script=@FILE`, or pipe the script into `curl -F script=@-`. "
            """For one command, you can also send JSON: -d '{"name": "NAME", "script": "COMMAND"}'""",
        )
    if isinstance(value, str):
        # Some charsets that a part may declare can produce lone surrogates.
        return decode_text(value.encode(errors="surrogatepass"), name)
    if value.size > len(value.data):
        raise TooLarge(f"the file for {name[:64]} is too large", hint=_LIMIT.hint)
    return decode_text(value.data, name)


def _value(name: str, texts: list[str]) -> Any:
    kind = _FIELDS[name].typed.kind if name in _FIELDS else Kind.TEXT
    if name in _TEXT_LISTS:
        return texts
    if name == "parameters":
        raise Invalid([FieldError(name, f"must be sent as JSON, in the part {JSON_PART}")])
    try:
        if name == "environment":
            return dict(map(parse_pair, texts))
        if kind is Kind.PAIRS:
            return {key: it for text in texts for key, it in parse_pairs(text).items()}
        if kind is Kind.CODES:
            return parse_exit_codes(",".join(texts))
        if kind is Kind.LINES:
            return text_lines("\n".join(texts))
        if kind is Kind.LIST:
            return [entry for text in texts for entry in parse_list(text)]
        return _scalar(kind, _single(name, texts))
    except ValueError as error:
        raise Invalid([FieldError(name, str(error))]) from None


def _scalar(kind: Kind, text: str) -> Any:
    if kind is Kind.SHARE:
        return parse_share(text)
    if kind is Kind.TICK:
        return _BOOLEANS.get(text.lower(), text)
    if kind in (Kind.COUNT, Kind.NUMBER) and (number := _DECIMAL.fullmatch(text)):
        return float(text) if number[1] else int(text)
    return text


def _single(name: str, texts: list[str]) -> str:
    if len(texts) > 1:
        raise Invalid([FieldError(name[:64], "is specified more than once")])
    return texts[0]
