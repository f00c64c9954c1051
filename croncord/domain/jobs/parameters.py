"""Validation of job parameter declarations and values.

Compiling or matching a `pattern` can take minutes, so nodes do both in `croncord.service.patterns`.
"""

import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final

import msgspec

from croncord.domain.model import JobSpec, Parameter
from croncord.errors import FieldError

JSON_FIELD: Final = "run.json"
"""The field for the JSON body in a form that uploads input files. Not a valid parameter name."""
SECRET_CHARACTERS_MIN: Final = 4
"""Shorter secrets cannot be masked in logs, because they would match everywhere."""
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?")
_WITH_COMMA: Final = re.compile(r"(-?[0-9]+),([0-9]+)")
_THOUSANDS: Final = re.compile(r"-?[1-9][0-9]{0,2},[0-9]{3}")
_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_BOOLEANS: Final = {"true": "true", "yes": "true", "on": "true", "1": "true"} | dict.fromkeys(
    ("false", "no", "off", "0"), "false"
)

PatternCheck = Callable[[str], str]
"""Returns the error message for a regular expression, or an empty text if it is valid."""


def as_text(value: Any) -> Any:
    """Convert a number, boolean or date from a job file or request to a string.

    A number keeps its digits, and an exponent is written out: `1e-5` becomes `0.00001`.
    """
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float | Decimal):
        return format(Decimal(str(value)), "f")
    return value.isoformat() if type(value) is date else value


def with_texts(parameters: Any) -> Any:
    """Convert the defaults and choices of declarations to strings. Invalid input is unchanged."""
    if not isinstance(parameters, list | tuple):
        return parameters
    return [_with_text(it) if isinstance(it, Mapping) else it for it in parameters]


def _with_text(parameter: Mapping[str, Any]) -> dict[str, Any]:
    plain = dict(parameter)
    if "default" in plain:
        plain["default"] = as_text(plain["default"])
    if isinstance(choices := plain.get("choices"), list | tuple):
        plain["choices"] = [as_text(choice) for choice in choices]
    if isinstance(values := plain.get("by_schedule"), Mapping):
        plain["by_schedule"] = {expression: as_text(value) for expression, value in values.items()}
    return plain


def read_value(parameter: Parameter, text: str) -> str:
    """Return a value as the script receives it. Raises ValueError, which never reveals a secret."""
    is_free = parameter.kind in {"text", "secret", "file"}
    value = text if is_free or text in parameter.choices else text.strip()
    shown = repr(value[:64])
    if not value:
        if parameter.required:
            raise ValueError("is required")
        return "false" if parameter.kind == "boolean" else ""
    if parameter.kind == "number":
        return _number(value.removeprefix("+") or value)
    if parameter.kind == "choice" and value not in parameter.choices:
        raise ValueError(f"{shown} is not one of {', '.join(parameter.choices)}")
    if parameter.kind == "date" and not _is_date(value):
        raise ValueError(f"{shown} is not a date such as 2027-01-31")
    if parameter.kind == "boolean":
        if value.lower() not in _BOOLEANS:
            raise ValueError(f"{shown} is neither true nor false")
        return _BOOLEANS[value.lower()]
    if parameter.kind == "secret" and len(value.strip()) < SECRET_CHARACTERS_MIN:
        least = SECRET_CHARACTERS_MIN
        raise ValueError(
            f"must have at least {least} characters; shorter secrets cannot be masked in logs"
        )
    return value


def _number(text: str) -> str:
    """Validate a number, and convert a decimal comma to a point."""
    if _THOUSANDS.fullmatch(text):
        whole = text.replace(",", "")
        point = text.replace(",", ".")
        raise ValueError(
            f"{text!r} could be {whole} or {point}; write the number that you mean without a comma"
        )
    value = _WITH_COMMA.sub(r"\1.\2", text) if _WITH_COMMA.fullmatch(text) else text
    if not _NUMBER.fullmatch(value):
        raise ValueError(f"{text[:64]!r} is not a number such as 12 or 0.5")
    return value


def _is_date(text: str) -> bool:
    try:
        return bool(_DATE.fullmatch(text) and datetime.strptime(text, "%Y-%m-%d"))  # noqa: DTZ007
    except ValueError:
        return False


def with_plain_defaults(parameters: Sequence[Parameter]) -> tuple[Parameter, ...]:
    """Normalize the defaults to the form that the script receives. Invalid ones are unchanged."""
    return tuple(map(_with_plain_default, parameters))


def _with_plain_default(parameter: Parameter) -> Parameter:
    default = parameter.default
    values = parameter.by_schedule
    try:
        return msgspec.structs.replace(
            parameter,
            default=default and read_value(parameter, default),
            by_schedule={known: read_value(parameter, value) for known, value in values.items()},
        )
    except ValueError:
        return parameter


def preset_values(spec: JobSpec) -> list[tuple[Parameter, str]]:
    """Return each default and per-schedule value of a job, with its parameter."""
    return [
        (it, value) for it in spec.parameters for value in (it.default, *it.by_schedule.values())
    ]


def declaration_errors(spec: JobSpec, check_pattern: PatternCheck) -> Iterator[FieldError]:
    names = [parameter.name for parameter in spec.parameters]
    for index, parameter in enumerate(spec.parameters):
        field = f"parameters.{parameter.name}"
        if parameter.name in names[:index]:
            yield FieldError(field, "is declared twice")
            continue
        if parameter.name.startswith("CRONCORD_"):
            yield FieldError(
                field,
                "must not begin with CRONCORD_: variables with that prefix are set by CronCord",
            )
        for other in ("environment", "secrets"):
            if parameter.name in getattr(spec, other):
                yield FieldError(field, f"is also defined in `{other}`; remove one of the two")
        yield from _own_errors(parameter, field, check_pattern)
        yield from _schedule_errors(spec, parameter, f"{field}.by_schedule")
        if (
            parameter.required
            and not parameter.default_value
            and (cause := _automatic_trigger(spec, parameter))
        ):
            yield FieldError(
                field,
                f"is required and has no default, so the job could never start {cause}: "
                "add a default, or make the job manual-only",
            )


def _own_errors(
    parameter: Parameter, field: str, check_pattern: PatternCheck
) -> Iterator[FieldError]:
    kind = parameter.kind
    if kind == "choice" and not parameter.choices:
        yield FieldError(f"{field}.choices", "are required for a `choice` parameter")
    elif kind != "choice" and parameter.choices:
        yield FieldError(
            f"{field}.choices", f"apply only to `choice` parameters, not to `{kind}` parameters"
        )
    elif kind == "secret" and parameter.default:
        message = "would be readable by anyone who can see the job; list a stored secret in `secrets` instead"
        yield FieldError(f"{field}.default", message)
    elif kind == "file" and parameter.default:
        yield FieldError(
            f"{field}.default",
            "is not allowed for a `file` parameter: the file is uploaded with each run",
        )
    elif parameter.default:
        try:
            read_value(parameter, parameter.default)
        except ValueError as error:
            yield FieldError(f"{field}.default", str(error))
    if parameter.pattern and kind not in {"text", "secret"}:
        yield FieldError(
            f"{field}.pattern",
            f"applies only to `text` and `secret` parameters, not to `{kind}` parameters",
        )
    elif parameter.pattern and (pattern_error := check_pattern(parameter.pattern)):
        yield FieldError(f"{field}.pattern", pattern_error)


def _schedule_errors(spec: JobSpec, parameter: Parameter, field: str) -> Iterator[FieldError]:
    """Yield the errors in a parameter's `by_schedule` values."""
    if parameter.by_schedule and parameter.kind == "secret":
        yield FieldError(field, "would be readable by anyone who can see the job")
        return
    for expression, value in parameter.by_schedule.items():
        if expression not in spec.schedule:
            known = ", ".join(map(repr, spec.schedule))
            yield FieldError(
                field, f"{expression[:64]!r} is not one of the job's schedules: {known}"
            )
        try:
            read_value(parameter, value)
        except ValueError as error:
            yield FieldError(field, str(error))


def compile_error(pattern: str) -> str:
    """Check a pattern by compiling it in this process, without a timeout. Not for nodes."""
    try:
        with warnings.catch_warnings(action="ignore"):
            re.compile(pattern)
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        return not_a_pattern(str(error))
    return ""


def not_a_pattern(reason: str) -> str:
    """Return the error message for a pattern that `re` rejects for that reason."""
    return f"is not a valid regular expression: {reason}"


def _automatic_trigger(spec: JobSpec, parameter: Parameter) -> str:
    """Describe the automatic trigger that would start the job without this value, if any."""
    if any(it != "@manual" and not parameter.by_schedule.get(it) for it in spec.schedule):
        return "on its schedule"
    if spec.after:
        return "after other jobs"
    return "on new nodes" if spec.target.on_join or spec.target.on_boot else ""
