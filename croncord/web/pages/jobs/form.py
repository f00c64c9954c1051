"""Conversion between the job form and the API's job fields. No I/O.

Form fields have the API's names, with dots for nested fields. All input is kept as text, even if
invalid, so that the form can be shown again without loss.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, count
from typing import Any

import msgspec

from croncord.domain.jobs.field_table import ARGUMENT_LISTS, FIELDS, Kind, fields_of_kind, value_of
from croncord.domain.jobs.field_text import (
    command_text,
    parse_command,
    parse_exit_codes,
    parse_share,
    split_items_note,
)
from croncord.domain.jobs.input_fields import has_implied_retry_cap
from croncord.domain.jobs.validation import READ_ONLY, SCHEDULES_MAX
from croncord.domain.model import JobSpec
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.operations.jobs import JobAnswer
from croncord.schedule import as_typed, expression_lines
from croncord.schedule.english import to_cron
from croncord.service.jobs.views import spec_json
from croncord.text.files import decode_text
from croncord.text.parsing import (
    bare,
    pairs_text,
    parse_bytes,
    parse_list,
    parse_pair,
    parse_pairs,
    parse_seconds,
    quoted,
    size_text,
    text_lines,
)
from croncord.text.script_text import normalization_notes, normalize_script
from croncord.web.pages.jobs import parameter_rows, url_template, wait_rows

TEXTS = fields_of_kind(Kind.TEXT, Kind.CHOICE)
SPANS = fields_of_kind(Kind.SPAN)
SIZES = fields_of_kind(Kind.SIZE)
NUMBERS = fields_of_kind(Kind.COUNT, Kind.NUMBER, Kind.SIZE)
SHARES = fields_of_kind(Kind.SHARE)
CODES = fields_of_kind(Kind.CODES)
TIMES = fields_of_kind(Kind.TIME)
TICKS = fields_of_kind(Kind.TICK)
LISTS = fields_of_kind(Kind.LIST)
LINES = fields_of_kind(Kind.LINES)
BOXES = frozenset(
    {"target.nodes", "calendars", "business_days.calendars", "notify.on", "notify.channels"}
)
"""Lists with one checkbox per entry. A browser sends nothing if none is checked."""
PAIRS = fields_of_kind(Kind.PAIRS)
_HIDDEN = (
    "job_id",  # identifies the job even if it is renamed while the form is open
    "version",  # the version that the form was opened on
    "was_paused",  # `yes` or `no`, at that time
    "preset",  # the schedule that a new form suggested
    "next",  # the page to show after a new job is saved
    "draft",  # the key of a prefilled form's draft in the browser
    "inherited.notify.on",  # the cluster's default events when the form was shown
    "inherited.notify.channels",  # the job's routed or default channels at that time
    "turned_on",  # the events that the form has turned on for a threshold or heartbeat
    "shown.run_on",  # the choice of nodes when the form was shown
    "script.cr",  # the symbol that stands for a carriage return in the editor, if it has any
)
_EXACT = frozenset({"script", "environment", "call.body", *LINES})
"""The fields whose surrounding spaces count."""
_CALL = (*url_template.TITLES, url_template.WRITTEN)
NAMES = frozenset(field.name for field in FIELDS).union(_HIDDEN, _CALL, ["override", "run_on"])
_FIRST = (
    "",
    "name",
    "description",
    "tags",
    "owner",
    "script",
    "script_file",
    "schedule",
    "timezone",
)
_ORDER = dict.fromkeys((*_FIRST, *sorted(NAMES)))

_SPARE_SYMBOLS_START = ord("\N{SQUARED LATIN CAPITAL LETTER R}")
_WHEN_EMPTY = {name: value_of({}, name) for name in ("business_days.week", "day_starts_at")}
_CONDITIONS = ("success", "failure", "always")


@dataclass
class Typed:
    """The form's content: text by field name, parse errors and notes for the user."""

    values: dict[str, str] = field(default_factory=dict)
    problems: list[FieldError] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def get(self, name: str, default: str = "") -> str:
        return self.values.get(name, default)

    def ticked(self, name: str) -> bool:
        return bool(self.values.get(name))

    def chosen(self, name: str) -> list[str]:
        """Return the entries of a list field."""
        return parse_list(self.values.get(name, ""))


def typed_from_job(job: Mapping[str, Any]) -> Typed:
    """Fill the form from a job in API format."""
    values: dict[str, str] = {}
    for name in (*TEXTS, *SPANS, *NUMBERS, *SHARES, *TIMES):
        value = value_of(job, name)
        text = "" if value is None else str(value)
        values[name] = text.removesuffix(".0") if isinstance(value, float) else text
    values |= {name: size_text(int(values[name])) for name in SIZES if values[name]}
    if has_implied_retry_cap(job):  # so that it follows a new delay
        values["retries.max_delay_seconds"] = ""
    for name in TICKS:
        values[name] = "true" if value_of(job, name) else ""
    for name in (*LISTS, *CODES):
        values[name] = ", ".join(listed(str(entry)) for entry in value_of(job, name))
    values |= {name: "\n".join(value_of(job, name)) for name in LINES}
    variables = job["environment"].items()
    values["environment"] = "\n".join(f"{k}={quoted(v, ',')}" for k, v in variables)
    values["target.labels"] = pairs_text(job["target"]["labels"])
    schedule = job["schedule"]
    values["schedule"] = schedule if isinstance(schedule, str) else "\n".join(schedule)
    values["after"] = "\n".join(_after_line(it["job"], it["on"]) for it in job["after"])
    values |= parameter_rows.typed_rows(value_of(job, "parameters"))
    values |= wait_rows.typed_rows(value_of(job, "wait_for"))
    values |= editor_values(job["script"])
    values |= {name: command_text(value_of(job, name)) for name in ARGUMENT_LISTS}
    for name in ("container.volumes", "for_each.items"):
        values[name] = "\n".join(map(listed, value_of(job, name)))
    values["was_paused"] = "yes" if values["paused"] else "no"
    values["job_id"] = job.get("id", "")
    values["version"] = str(job["version"])
    return Typed(values)


def typed_from_post(pairs: Iterable[tuple[str, str]]) -> Typed:
    """Collect the submitted fields without validation. Checkboxes of one name form a list."""
    values: dict[str, str] = {}
    for name, value in pairs:
        is_in_row = parameter_rows.is_field(name) or wait_rows.is_field(name)
        if is_in_row or name.removeprefix("keep.") in NAMES:
            is_exact = name in _EXACT or name.endswith(".default")
            # Browsers send every line break in a text area as CRLF.
            text = (value if is_exact else value.strip()).replace("\r\n", "\n")
            values[name] = f"{values[name]}, {text}" if name in values and text else text
    return Typed(values)


def editor_values(text: str) -> dict[str, str]:
    """Return the form fields for a script.

    A text area turns a carriage return, as in `sed 's/^M$//'`, into a line break. The editor
    therefore shows a symbol in its place, which the script does not use itself.
    """
    script = normalize_script(text)
    if "\r" not in script:
        return {"script": script, "script.cr": ""}
    used = set(script)
    symbols = chain("\N{SYMBOL FOR CARRIAGE RETURN}", map(chr, count(_SPARE_SYMBOLS_START)))
    symbol = next(it for it in symbols if it not in used)
    return {"script": script.replace("\r", symbol), "script.cr": symbol}


def load_script_file(typed: Typed, data: bytes, filename: str) -> None:
    """Load an uploaded script into the form, recording errors and conversions in `typed`."""
    try:
        text = decode_text(data, filename)
    except Invalid as error:
        typed.problems.append(FieldError("script_file", f"{error.message}. {error.hint}"))
        return
    typed.notes += [f"In {filename}, {note}." for note in normalization_notes(text)]
    typed.values |= editor_values(text)


def apply_url_template(typed: Typed) -> None:
    """Write the script for the fields of “Call a URL”, unless the browser has done that."""
    has_call = any(typed.get(name) for name in url_template.TITLES if name != "call.method")
    if not has_call or typed.get(url_template.WRITTEN) or typed.ticked("heartbeat"):
        return
    try:
        script = url_template.script_from(typed.values)
    except Invalid as error:
        typed.problems.extend(error.errors)
        return
    if typed.get("script").strip() not in ("", script.strip()):
        message = "would replace the script in the editor; clear either the script or these fields"
        typed.problems.append(FieldError("call.url", message))
        return
    typed.values = {name: text for name, text in typed.values.items() if name not in _CALL}
    typed.values |= editor_values(script)


def fields_from(typed: Typed) -> dict[str, Any]:
    """Return the API fields. Unparsable ones are omitted and added to `typed.problems`."""
    fields: dict[str, Any] = {}
    get = typed.values
    for name in TEXTS:
        if name in get:
            _put(fields, name, get[name] or _WHEN_EMPTY.get(name, ""))
    lines = [expr for _, expr in schedules(typed)]
    fields["schedule"] = lines[0] if len(lines) == 1 else lines or ""
    fields["script"] = _script(typed)
    fields["parameters"] = parameter_rows.read_rows(get)
    fields["wait_for"] = wait_rows.read_rows(get)
    for name in (*SPANS, *NUMBERS, *SHARES, *CODES, *TIMES):
        if name in get:
            _scalar(typed, fields, name, get[name])
    for name in TICKS:
        _put(fields, name, typed.ticked(name))
    for name in PAIRS:
        if name in get:
            _pairs(typed, fields, name)
    _lists(typed, fields)
    for name in ARGUMENT_LISTS:
        if name in get:
            _arguments(typed, fields, name)
    return _without_hidden_input(fields)


def _without_hidden_input(fields: dict[str, Any]) -> dict[str, Any]:
    if fields["heartbeat"]:
        return fields | {"script": "", "schedule": fields["schedule"] or "@manual"}
    return fields | {"ping_grace_seconds": None}


def _script(typed: Typed) -> str:
    script = typed.get("script")
    if symbol := typed.get("script.cr"):
        script = script.replace(symbol, "\r")
    return script if script.strip() else ""


def _arguments(typed: Typed, fields: dict[str, Any], name: str) -> None:
    text = typed.get(name)
    try:
        _put(fields, name, parse_command(text))
    except ValueError as error:
        typed.problems.append(FieldError(name, str(error)))
        _put(fields, name, [text])  # or validation would also ask for a script


def schedules(typed: Typed) -> Iterator[tuple[str, str]]:
    """Yield each line of the schedule with its expression. Unclear English is added to the problems."""
    for number, line in enumerate(expression_lines(typed.get("schedule"))):
        try:
            # Validation rejects a longer list by its length.
            expr = to_cron(as_typed(line)) if number < SCHEDULES_MAX else line
        except ScheduleError as error:
            typed.problems.extend(error.errors)
            expr = line
        yield line, expr


def errors_by_field(errors: Sequence[FieldError]) -> dict[str, list[str]]:
    """Group errors by field, in form order. Errors without a field are under `""`."""
    sorted_errors: dict[str, list[str]] = {name: [] for name in _ORDER}
    for error in errors:
        name = error.field
        message = error.message
        while name not in _ORDER:
            name = re.sub(r"[.\[][^.\[]*$", "", name) if re.search(r"[.\[]", name) else ""
        inner = error.field[len(name) :].strip(".[]")
        if inner:
            message = f"{inner}: {message}"
        sorted_errors[name].append(message)
    return {name: messages for name, messages in sorted_errors.items() if messages}


def _scalar(typed: Typed, fields: dict[str, Any], name: str, text: str) -> None:
    """Set a number, duration or time. An empty value means the default."""
    if not text:
        _put(fields, name, value_of({}, name))
        return
    try:
        _put(fields, name, _read(name, text))
    except ValueError as error:
        typed.problems.append(FieldError(name, str(error)))


def _read(name: str, text: str) -> int | float | str | list[int]:
    if name in CODES:
        return parse_exit_codes(text)
    if name in SHARES:
        return parse_share(text)
    if name in TIMES:
        return text
    if name in SPANS:
        return parse_seconds(text)
    if name in SIZES:
        return parse_bytes(text)
    try:
        return float(text) if name == "retries.backoff" else int(text)
    except ValueError:
        message = f"{text!r} is not a number"
        raise ValueError(message) from None


def _pairs(typed: Typed, fields: dict[str, Any], name: str) -> None:
    """Set KEY=VALUE entries: labels from one text, variables from one line each."""
    try:
        found = (
            parse_pairs(typed.get(name)) if name != "environment" else _variables(typed.get(name))
        )
        _put(fields, name, found)
    except ValueError as error:
        typed.problems.append(FieldError(name, str(error)))


def _variables(text: str) -> dict[str, str]:
    found: dict[str, str] = {}
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip():
            continue
        try:
            name, value = parse_pair(line)
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
        if name in found:
            raise ValueError(f"line {number}: {name} is defined twice")
        found[name] = bare(value)
    return found


def _lists(typed: Typed, fields: dict[str, Any]) -> None:
    for name in LISTS:
        if name in typed.values or name in BOXES:
            _put(fields, name, parse_list(typed.get(name)))
    fields |= {name: text_lines(typed.get(name)) for name in LINES if name in typed.values}
    if (note := split_items_note(typed.get("for_each.items"))) and note not in typed.notes:
        typed.notes.append(note)
    if "after" in typed.values:
        fields["after"] = list(_dependencies(typed.get("after")))


def listed(text: str) -> str:
    """Quote a list entry so that the form can parse it again."""
    return quoted(text, ",")


def _after_line(job: str, on: str) -> str:
    """Format a dependency: `extract`, or `extract on failure`."""
    return job if on == "success" and _dependency(job)["job"] == job else f"{job} on {on}"


def _dependencies(text: str) -> Iterator[dict[str, str]]:
    return (_dependency(line.strip()) for line in text.splitlines() if line.strip())


def _dependency(line: str) -> dict[str, str]:
    words = line.rsplit(maxsplit=2)
    if len(words) == 3 and words[1].lower() == "on" and words[2].lower() in _CONDITIONS:
        return {"job": words[0], "on": words[2].lower()}
    return {"job": line, "on": "success"}


def merge_into_job(job: JobAnswer, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Merge the form's fields into a job, keeping the fields that the form does not have."""
    merged = {
        name: value for name, value in msgspec.to_builtins(job).items() if name not in READ_ONLY
    }
    for name, value in fields.items():
        old = merged.get(name)
        is_group = isinstance(old, dict) and name != "environment"
        merged[name] = {**old, **value} if is_group and old is not None else value
    return merged


def _put(fields: dict[str, Any], name: str, value: Any) -> None:
    group, dot, inner = name.partition(".")
    if dot:
        fields.setdefault(group, {})[inner] = value
    else:
        fields[name] = value


DEFAULTS = typed_from_job({**spec_json(JobSpec(name="", script="")), "version": ""}).values
JOB_FILE_FIELDS = [
    (it.name, it.typed.kind, DEFAULTS.get(it.name, ""), it.typed.may_be_none) for it in FIELDS
]
"""The field table for `job-file.js`."""
