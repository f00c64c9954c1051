"""Job validation beyond type checks.

All invalid fields are reported at once, by their API names. Input is normalized first: short forms,
Windows line endings and times in other zones.
"""

import re
import unicodedata
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import islice
from typing import Any

import msgspec

from croncord.domain.calendars import business_calendar
from croncord.domain.fields import ERRORS_MAX, utc_milliseconds, write_fields, wrong_fields
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.container_rules import (
    EMPTY_SCRIPT_HINT,
    container_conflicts,
    container_errors,
    has_image,
    needs_no_script,
)
from croncord.domain.jobs.fan_out import fan_out_errors
from croncord.domain.jobs.field_table import FIELDS, value_of
from croncord.domain.jobs.input_fields import DEFAULT_RETRY_CAP, explain_error, plain_fields
from croncord.domain.jobs.locks import parse_lock
from croncord.domain.jobs.parameters import (
    PatternCheck,
    compile_error,
    declaration_errors,
    with_plain_defaults,
)
from croncord.domain.jobs.wait_rules import wait_errors
from croncord.domain.model import SCRIPT_BYTES_MAX, JobSpec, Retries
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.business_date import day_start_errors
from croncord.domain.runs.exit_codes import exit_code_errors
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.schedule import MONDAY_TO_FRIDAY, check_schedule
from croncord.schedule.compile import is_spread
from croncord.schedule.english import reject_english
from croncord.text.files import decode_text
from croncord.text.script_text import normalize_script

SCHEDULES_MAX = 20
ENVIRONMENT_ENTRIES_MAX = 500
ENVIRONMENT_BYTES_MAX = 512 * 1024
VARIABLE_BYTES_MAX = 128 * 1024 - 1
"""Linux refuses to start a program with a longer NAME=value."""
ENTRIES_MAX = 10_000
"""Maximum total items in a job's lists and objects; 30 parameters with all choices have 5,000."""

READ_ONLY = frozenset(
    {
        "id",
        "version",
        "next_run",
        "next_ping",
        "ping_url",
        "last_run",
        "running",
        "state",
        "created_at",
        "updated_at",
        "updated_by",
        "script_sha256",
        "script_bytes",
        "placement",
        "managed_by",
        "warnings",
        "schedule_summary",
        "pause_note",
        "paused_until",
        "mute",
        "problems",
        "unconfirmed_nodes",
        "unreported_runs",
    }
)
"""Fields that the cluster adds to a job. They are ignored in a request body."""

_BIDIRECTIONAL = frozenset("\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069")
_IGNORABLE_RANGES = (
    *((0xAD, 0xAD), (0x34F, 0x34F), (0x61C, 0x61C), (0x115F, 0x1160), (0x17B4, 0x17B5)),
    *((0x180B, 0x180F), (0x200B, 0x200F), (0x2060, 0x206F), (0x2800, 0x2800), (0x3164, 0x3164)),
    *((0xFE00, 0xFE0F), (0xFEFF, 0xFEFF), (0xFFA0, 0xFFA0), (0xFFF0, 0xFFF8), (0xE0000, 0xE0FFF)),
)
"""Unicode's *Default_Ignorable_Code_Point* without musical and shorthand marks, and the empty Braille cell."""
_JOINERS = frozenset("\u200c\u200d\ufe0e\ufe0f")
_NAME_MAX = 128
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*\$?")


def read_job(fields: Mapping[str, Any]) -> JobSpec:
    """Build a job definition from its JSON object. Raises Invalid with every invalid field.

    This compiles the job's patterns in this process. Nodes use `croncord.service.patterns` instead.
    """
    spec = read_job_fields(fields)
    check_consistency(spec, compile_error)
    return spec


def read_job_without_patterns(fields: Mapping[str, Any]) -> JobSpec:
    """Like `read_job`, for a job whose patterns were checked before or will be checked later."""
    spec = read_job_fields(fields)
    check_consistency(spec, lambda _pattern: "")
    return spec


def read_job_fields(fields: Mapping[str, Any]) -> JobSpec:
    """First step of `read_job`: check each field by itself. Raises Invalid."""
    _check_size(fields)
    tidy = plain_fields({n: value for n, value in fields.items() if n not in READ_ONLY})
    if isinstance(tidy.get("script"), str):
        tidy["script"] = normalize_script(tidy["script"])
    checks = _CHECKS
    if needs_no_script({"script_bytes": fields.get("script_bytes"), **tidy}):
        tidy["script"] = ""
        checks = {name: check for name, check in _CHECKS.items() if name != "script"}
    typed = islice(wrong_fields(JobSpec, tidy), ERRORS_MAX)
    errors = [explain_error(error) for error in typed if error.field != "schedule"]
    errors += _timing_errors(tidy)
    invalid_fields = {error.field.partition(".")[0] for error in errors}
    for name, check in checks.items():
        if name in tidy and name not in invalid_fields:
            errors += check(tidy[name])
    if errors:
        raise Invalid([_with_container_hint(error, tidy) for error in errors])
    tidy.setdefault("schedule", ["@manual"])
    spec = msgspec.convert(tidy, JobSpec)
    return msgspec.structs.replace(
        spec,
        tags=tuple(dict.fromkeys(spec.tags)),
        secrets=tuple(dict.fromkeys(spec.secrets)),
        parameters=with_plain_defaults(spec.parameters),
        retries=_with_fitting_cap(spec.retries),
        start_at=spec.start_at and utc_milliseconds(spec.start_at),
        end_at=spec.end_at and utc_milliseconds(spec.end_at),
    )


def _with_fitting_cap(retries: Retries) -> Retries:
    """Raise the default cap to a longer delay. The job is stored with it."""
    if retries.max_delay_seconds == DEFAULT_RETRY_CAP < retries.delay_seconds:
        return msgspec.structs.replace(retries, max_delay_seconds=retries.delay_seconds)
    return retries


def _with_container_hint(error: FieldError, fields: Mapping[str, Any]) -> FieldError:
    if has_image(fields) and error.field == "script" and str(fields.get("script")).isspace():
        return FieldError("script", f"{error.message}; {EMPTY_SCRIPT_HINT}")
    if has_image(fields) and error.field == "user":
        return FieldError("user", f"{error.message}; for a user of the image, set container.user")
    return error


def check_consistency(spec: JobSpec, check_pattern: PatternCheck) -> None:
    """Second step of `read_job`: check the fields against each other. Raises Invalid."""
    if errors := list(_contradictions(spec, check_pattern)):
        raise Invalid(errors)


def _check_size(fields: Mapping[str, Any]) -> None:
    """Reject huge lists by their length, before their entries are validated one by one."""
    left = ENTRIES_MAX
    for name, value in fields.items():
        pending = [value]
        while pending:
            item = pending.pop()
            if isinstance(item, dict | list | tuple):
                left -= len(item)
                if left < 0:
                    message = f"is too large: a job may have at most {ENTRIES_MAX} list items and keys in total"
                    raise Invalid([FieldError(str(name)[:64], message)])
                pending += item.values() if isinstance(item, dict) else item


def decode_script(data: bytes) -> str:
    """Decode a script file. Raises Invalid if it is too large or is not text."""
    if len(data) > 2 * SCRIPT_BYTES_MAX:
        raise Invalid([FieldError("script", _too_long(len(data)))])
    return decode_text(data, "script")


def environment_errors(environment: object, field: str = "environment") -> Iterator[FieldError]:
    """Yield the errors that prevent well-typed variables from being passed to a process."""
    assert isinstance(environment, Mapping)
    if len(environment) > ENVIRONMENT_ENTRIES_MAX:
        yield FieldError(
            field,
            f"has {len(environment)} entries; at most {ENVIRONMENT_ENTRIES_MAX} are allowed",
        )
        return
    total = 0
    for name, value in environment.items():
        size = len(f"{name}={value}".encode(errors="replace"))
        total += size
        if name.startswith("CRONCORD_"):
            yield FieldError(
                f"{field}.{name}",
                "must not begin with CRONCORD_: variables with that prefix are set by CronCord",
            )
        elif "\0" in value:
            yield FieldError(f"{field}.{name}", "must not contain NUL characters")
        elif size > VARIABLE_BYTES_MAX:
            yield FieldError(
                f"{field}.{name}", f"is {size} bytes long; at most {VARIABLE_BYTES_MAX} are allowed"
            )
    if total > ENVIRONMENT_BYTES_MAX:
        yield FieldError(
            field, f"is {total} bytes long; at most {ENVIRONMENT_BYTES_MAX} are allowed"
        )


def name_errors(name: object) -> Iterator[FieldError]:
    """Yield the errors of a name that has passed the length and pattern checks of `Name`."""
    assert isinstance(name, str)
    if name != name.strip():
        yield FieldError("name", "must not begin or end with a space")
    elif name in {".", ".."}:
        yield FieldError("name", "must not be `.` or `..`, which have a special meaning in URLs")
    elif invisible := next((c for c in name if _is_invisible(c)), None):
        yield FieldError(
            "name",
            f"must not contain the character U+{ord(invisible):04X}, which is invisible",
        )


def composed(name: str) -> str:
    """Normalize a name to NFC, because composed and decomposed accents look the same."""
    whole = unicodedata.normalize("NFC", name[:_NAME_MAX]) + name[_NAME_MAX:]
    return whole if len(whole) <= _NAME_MAX else name


def look_alike_errors(name: str, field: str = "name") -> Iterator[FieldError]:
    """Yield errors for invisible characters and irregular spaces, which make names look alike.

    This applies only to new names; existing ones remain valid.
    """
    if " ".join(name.split()) != name:
        yield FieldError(field, "must separate words with single regular spaces")
        return
    if name.isascii():
        return
    for before, character in zip(" " + name, name, strict=False):
        if _is_ignorable(character) and not (character in _JOINERS and _is_joined(before)):
            message = f"must not contain the character U+{ord(character):04X}, which is invisible"
            yield FieldError(field, message)
            return


def _is_ignorable(character: str) -> bool:
    code = ord(character)
    return any(first <= code <= last for first, last in _IGNORABLE_RANGES)


def _is_joined(before: str) -> bool:
    """Return whether a joiner after that character is visible, as in emoji and some scripts."""
    is_part = unicodedata.category(before) in {"So", "Sk", "Mn", "Mc"}
    return is_part or unicodedata.bidirectional(before) == "AL"


def _is_invisible(character: str) -> bool:
    if character in _BIDIRECTIONAL:
        return True
    return unicodedata.category(character) in {"Cc", "Cs", "Zl", "Zp"}


def _timing_errors(fields: Mapping[str, Any]) -> Iterator[FieldError]:
    """Yield the time zone and schedule errors. An invalid zone is reported only once."""
    zone = fields.get("timezone", "UTC")
    dst = fields.get("dst", "cron")
    dst = dst if dst in ("cron", "once", "skip", "every") else "cron"
    if not isinstance(zone, str):
        zone = "UTC"  # already reported as a type error
    try:
        check_schedule("@manual", zone, dst)
    except ScheduleError as error:
        yield from error.errors
        zone = "UTC"
    days = fields.get("business_days")
    week = days.get("week") if isinstance(days, Mapping) else None
    try:
        business = business_calendar(week[:64], ()) if isinstance(week, str) else MONDAY_TO_FRIDAY
    except ScheduleError as error:
        yield from error.errors
        business = business_calendar("MON-SUN", ())
    schedule = fields.get("schedule", ["@manual"])
    if not isinstance(schedule, list | tuple):
        yield FieldError("schedule", "must be one expression or a list of them")
        return
    if not 1 <= len(schedule) <= SCHEDULES_MAX:
        yield FieldError(
            "schedule",
            f"has {len(schedule)} expressions; specify 1 to {SCHEDULES_MAX}, or `@manual` for no schedule",
        )
        return
    for expr in schedule:
        try:
            reject_english(expr)
            check_schedule(expr, zone, dst, business=business)
        except ScheduleError as error:
            which = f"{expr!r}: " if len(schedule) > 1 else ""
            yield from (FieldError(e.field, f"{which}{e.message}") for e in error.errors)


def _script_errors(script: str) -> Iterator[FieldError]:
    size = len(script.encode(errors="replace"))
    if not script.strip():
        yield FieldError("script", "is empty")
    elif size > SCRIPT_BYTES_MAX:
        yield FieldError("script", _too_long(size))
    elif "\0" in script:
        where = script.count("\n", 0, script.index("\0")) + 1
        yield FieldError(
            "script", f"line {where} contains a NUL character; the script must be UTF-8 text"
        )


def _too_long(size: int) -> str:
    return f"is {size} bytes long; at most {SCRIPT_BYTES_MAX} are allowed"


def _directory_errors(directory: str) -> Iterator[FieldError]:
    if directory and not directory.startswith("/"):
        yield FieldError("working_directory", "must be an absolute path, beginning with `/`")
    elif "\0" in directory:
        yield FieldError("working_directory", "must not contain NUL characters")


def _user_errors(user: str) -> Iterator[FieldError]:
    if user and not _USER.fullmatch(user):
        yield FieldError("user", "must be a Unix user name, such as www-data")


def _contradictions(spec: JobSpec, check_pattern: PatternCheck) -> Iterator[FieldError]:
    if spec.start_at and spec.end_at and spec.end_at <= spec.start_at:
        yield FieldError("end_at", "must be after start_at")
    if both := next((name for name in spec.secrets if name in spec.environment), None):
        yield FieldError("secrets", f"{both} is also defined in `environment`")
    if spec.heartbeat:
        yield from _unused_by_heartbeat(spec)
        yield from _expected_ping_errors(spec)
    elif spec.ping_grace_seconds:
        yield FieldError("ping_grace_seconds", "applies only to a heartbeat job")
    yield from declaration_errors(spec, check_pattern)
    yield from fan_out_errors(spec)
    yield from container_conflicts(spec)
    yield from exit_code_errors(spec.exit_codes)
    if len(spec.schedule) > 1 and after_end_delay(spec):
        yield FieldError("schedule", "@after-end must be the only schedule; remove the others")
    yield from wait_errors(spec)
    names = [parse_lock(lock)[0] for lock in spec.locks]
    if twice := next((name for name in names if names.count(name) > 1), None):
        yield FieldError("locks", f"lists {twice} twice")
    retries = spec.retries
    if retries.max_delay_seconds < retries.delay_seconds:
        yield FieldError(
            "retries.max_delay_seconds",
            f"{retries.max_delay_seconds} is less than retries.delay_seconds ({retries.delay_seconds}), the delay before the first retry; "
            "raise it (--retry-max-delay), or shorten the delay (--retry-delay)",
        )


def _unused_by_heartbeat(spec: JobSpec) -> Iterator[FieldError]:
    fields = write_fields(spec)
    for field in (it for it in FIELDS if not it.applies_to_heartbeats):
        name = field.name
        default = value_of({}, field.name)
        if value_of(fields, name) == default:
            continue
        advice = "remove it in the job's form or file, or in the editor of `croncord job edit JOB`"
        if field.option and type(default) in (str, int) and default != "":
            advice = f"set it to its default ({field.option} {default})"
        if name == "kill_grace_seconds":
            advice = "for late pings, use ping_grace_seconds (--ping-grace)"
        yield FieldError(
            name, f"does not apply to a heartbeat job, which CronCord never runs; {advice}"
        )


def _expected_ping_errors(spec: JobSpec) -> Iterator[FieldError]:
    if not spec.has_ping_schedule:
        for name in ("calendars", "start_at", "end_at"):
            if getattr(spec, name):
                yield FieldError(name, "applies to a heartbeat job only if it has a schedule")
        if spec.ping_grace_seconds and not spec.expect_within_seconds:
            yield FieldError("ping_grace_seconds", "needs a schedule or expect_within_seconds")
    elif spec.expect_within_seconds:
        yield FieldError(
            "expect_within_seconds",
            "cannot be combined with the schedule of a heartbeat job; remove it, or set the schedule to @manual",
        )
    if any(is_spread(it) or it.lower().startswith(("@every", "@after")) for it in spec.schedule):
        yield FieldError(
            "schedule",
            "H, @every and @after-end do not say when an external job runs; give its exact times, "
            "or a period in expect_within_seconds (--expect-within)",
        )


def _deadline_errors(text: str, field: str = "must_end_by") -> Iterator[FieldError]:
    try:
        if text:
            deadline(text, "UTC", datetime(2026, 1, 1, tzinfo=UTC))
    except ValueError as error:
        yield FieldError(field, str(error))


def _wait_until_errors(text: str) -> Iterator[FieldError]:
    return _deadline_errors(text, "wait_until")


_CHECKS: Mapping[str, Callable[[Any], Iterator[FieldError]]] = {
    "name": name_errors,
    "script": _script_errors,
    "environment": environment_errors,
    "working_directory": _directory_errors,
    "container": container_errors,
    "user": _user_errors,
    "must_end_by": _deadline_errors,
    "day_starts_at": day_start_errors,
    "wait_until": _wait_until_errors,
}
