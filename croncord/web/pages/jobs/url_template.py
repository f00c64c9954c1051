"""The “Call a URL” template of the job form, which writes the job's script. No I/O."""

import re
from collections.abc import Mapping
from typing import Final

from croncord.errors import FieldError, Invalid
from croncord.text.curl_script import (
    TIMEOUT_SECONDS,
    Text,
    UrlCall,
    Variable,
    curl_script,
    has_header,
)
from croncord.text.parsing import parse_seconds

TITLES: Final = {
    "call.url": "URL",
    "call.method": "Method",
    "call.timeout": "Request timeout",
    "call.headers": "Headers",
    "call.body": "Body",
    "call.statuses": "Expected status",
    "call.expected_text": "Expected text",
}
WRITTEN: Final = "call.written"
"""The field that the browser sets while the editor has received the script for these values."""
METHODS: Final = tuple((it, it) for it in ("GET", "POST", "PUT", "PATCH", "DELETE", "HEAD"))

_VARIABLE: Final = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")


def script_from(values: Mapping[str, str]) -> str:
    """Return the script for the template's fields. Raises Invalid."""
    text = {name.removeprefix("call."): values.get(name, "") for name in TITLES}
    try:
        timeout = parse_seconds(text["timeout"]) if text["timeout"] else TIMEOUT_SECONDS
    except ValueError as error:
        raise Invalid([FieldError("call.timeout", str(error))]) from None
    headers = [_header(line) for line in text["headers"].split("\n") if line.strip()]
    if text["body"] and not has_header(headers, "Content-Type"):
        is_json = text["body"].lstrip().startswith(("{", "["))
        kind = "application/json" if is_json else "application/x-www-form-urlencoded"
        headers.append(("Content-Type", [kind]))
    call = UrlCall(
        url=_with_escapes(text["url"]),
        method=text["method"] or "GET",
        headers=headers,
        body=_with_escapes(text["body"]),
        timeout_seconds=timeout,
        statuses=text["statuses"].lower().replace(",", " ").split() or ["2xx"],
        expected_text=text["expected_text"],
    )
    try:
        return curl_script(call)
    except Invalid as error:
        raise Invalid([FieldError(f"call.{it.field}", it.message) for it in error.errors]) from None


def _header(line: str) -> tuple[str, Text]:
    name, colon, value = line.partition(":")
    text = _with_variables(value.strip())
    return name.strip() if colon else "", text  # an empty name is reported as an error


def _with_variables(text: str) -> Text:
    pieces = _VARIABLE.split(text)
    return [Variable(piece) if number % 2 else piece for number, piece in enumerate(pieces)]


def _with_escapes(text: str) -> Text:
    """Like `_with_variables`, but `$${` stands for a literal `${`."""
    return [piece for part in text.split("$${") for piece in ("${", *_with_variables(part))][1:]
