"""Conversion between JSON and frozen structs, with a readable error for each invalid field.

msgspec stops at the first error and reports it in terms of types, which does not suit forms. This
module walks the same annotations, so both accept the same input. Output includes all fields, even
the defaults that are omitted on disk.
"""

import json
import types
import typing
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from functools import cache
from itertools import islice
from typing import Any, TypeVar

import msgspec
from msgspec import inspect

from croncord.domain.auth.credentials import NODE_LABEL_PATTERN
from croncord.domain.calendar_model import DATE_PATTERN, TIMES_PATTERN
from croncord.domain.feature_level import default_of
from croncord.domain.model import (
    IONICE_PATTERN,
    LOCK_PATTERN,
    LOG_TEXT_PATTERN,
    PERCENT_PATTERN,
    UMASK_PATTERN,
)
from croncord.domain.notifications.model import ADDRESS_PATTERN, CHANNEL_PATTERN
from croncord.errors import FieldError, Invalid
from croncord.text.parsing import close_matches, parse_list

S = TypeVar("S", bound=msgspec.Struct)

ERRORS_MAX = 50
"""Maximum number of reported errors; a malicious body could cause millions."""

_FIRST_YEAR = 1970
_END_YEAR = 2199
_PLAIN = frozenset({str, int, float, bool, types.NoneType})
_PATTERNS = types.MappingProxyType(
    {
        r"^[^/\x00-\x1f\x7f]+$": "must not contain `/` or control characters",
        r"^[^\x00-\x1f\x7f]+$": "must not contain control characters",
        r"^[^\x00-\x1f\x7f]*$": "must be one line without control characters",
        DATE_PATTERN: "must be a date such as 2026-12-25, 12-25 or 2026-12-24/2026-12-26",
        TIMES_PATTERN: "must be a time range such as 09:00-17:00",
        UMASK_PATTERN: "must be three octal digits such as 022",
        "^((user|token):.|$)": "must be user:NAME or token:NAME",
        IONICE_PATTERN: "must be none, idle, or best-effort:0 to best-effort:7",
        CHANNEL_PATTERN: "must be letters, digits and `._-`, beginning with a letter or digit",
        ADDRESS_PATTERN: "must be an email address such as ops@example.com",
        NODE_LABEL_PATTERN: "must be a label and its value, such as disk=ssd",
        LOG_TEXT_PATTERN: "must be one line without control characters",
        LOCK_PATTERN: (
            "must be a lock name (letters, digits and `._-`), optionally followed by a count, as in `disk:3`"
        ),
        r"^[A-Za-z_][A-Za-z0-9_]*$": (
            "must be letters, digits and underscores, not beginning with a digit"
        ),
    }
)
_SYNONYMS = types.MappingProxyType(
    {
        "command": "script",
        "cron": "schedule",
        "depends_on": "after",
        "needs": "after",
        "options": "choices",
        "params": "parameters",
        "type": "kind",
        "tz": "timezone",
    }
)
"""Field names of other schedulers, for suggestions."""


def write_fields(value: object) -> Any:
    """Convert a value to JSON builtins, including struct fields that have their default."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, msgspec.Struct):
        fields = zip(value.__struct_encode_fields__, msgspec.structs.astuple(value), strict=True)
        return {name: it if type(it) in _PLAIN else write_fields(it) for name, it in fields}
    if isinstance(value, dict):
        return {key: write_fields(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(map(write_fields, value))
    return msgspec.to_builtins(value)


def write_sparse(value: msgspec.Struct) -> dict[str, Any]:
    """Like `write_fields`, but without the `SPARSE` fields that have their default."""
    fields: dict[str, Any] = write_fields(value)
    _drop_unset(value, fields)
    return fields


def _drop_unset(value: msgspec.Struct, fields: dict[str, Any]) -> None:
    defaults = _sparse_defaults(type(value))
    for name, held in zip(
        value.__struct_encode_fields__, msgspec.structs.astuple(value), strict=True
    ):
        if name in defaults and held == defaults[name]:
            del fields[name]
        elif isinstance(held, msgspec.Struct):
            _drop_unset(held, fields[name])


@cache
def _sparse_defaults(kind: type) -> dict[str, object]:
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    return {it.encode_name: default_of(it) for it in described.fields if _is_sparse(it.type)}


def _is_sparse(kind: inspect.Type) -> bool:
    return isinstance(kind, inspect.Metadata) and "is_sparse" in (kind.extra or {})


def merge_patch(target: Any, patch: Any) -> Any:
    """Apply a JSON merge patch: null removes, objects merge, other values replace."""
    if not isinstance(patch, Mapping):
        return patch
    merged = dict(target) if isinstance(target, Mapping) else {}
    for name, value in patch.items():
        if value is None:
            merged.pop(name, None)
        else:
            merged[name] = merge_patch(merged.get(name), value)
    return merged


def read_fields(kind: type[S], data: Mapping[str, Any], *, from_text: bool = False) -> S:
    """Convert a JSON object to `kind`. Raises Invalid with every invalid field.

    With `from_text`, numbers and booleans may be strings, as in a query string.
    """
    errors = list(islice(wrong_fields(kind, data, from_text=from_text), ERRORS_MAX))
    if errors:
        raise Invalid(errors)
    return msgspec.convert(data, kind, strict=not from_text)


def wrong_fields(
    kind: type[msgspec.Struct], data: object, path: str = "", *, from_text: bool = False
) -> Iterator[FieldError]:
    """Yield the errors of `data` as a `kind`. Nested fields are named like `target.nodes`."""
    if not isinstance(data, Mapping):
        yield FieldError(path, _object_wanted(kind))
        return
    annotations = field_types(kind)
    required = _required(kind)
    for name in data:
        if name not in annotations:
            yield FieldError(f"{path}{str(name)[:64]}", _unknown(str(name), list(annotations)))
    for name, annotation in annotations.items():
        if name in data:
            yield from _value_errors(annotation, data[name], f"{path}{name}", from_text=from_text)
        elif name in required:
            yield FieldError(f"{path}{name}", "is required")


@cache
def field_types(kind: type[msgspec.Struct]) -> dict[str, Any]:
    """Return the annotations of a struct's fields, in order."""
    hints = typing.get_type_hints(kind, include_extras=True)
    return {field.encode_name: hints[field.name] for field in msgspec.structs.fields(kind)}


@cache
def _required(kind: type[msgspec.Struct]) -> frozenset[str]:
    return frozenset(field.name for field in msgspec.structs.fields(kind) if field.required)


def _object_wanted(kind: type[msgspec.Struct]) -> str:
    return f"must be an object with named fields ({', '.join(field_types(kind))})"


def _unknown(name: str, known: Sequence[str]) -> str:
    word = name[:64].lower().replace("-", "_")
    close = (
        [it for it in known if it in (word, _SYNONYMS.get(word))]
        or [it for it in known if len(word) > 2 and it.startswith(word)]
        or close_matches(word, known, n=1)
    )
    return "unknown field" + (f"; did you mean {close[0]}?" if close else "")


def _value_errors(
    annotation: Any, value: object, path: str, *, from_text: bool = False
) -> Iterator[FieldError]:
    plain, kind, arguments = _unwrap(annotation)
    if kind in (typing.Union, types.UnionType) and types.NoneType in arguments:
        if value is None:
            return
        others = tuple(argument for argument in arguments if argument is not types.NoneType)
        annotation = typing.Union[others]  # noqa: UP007  made of what the annotation has
        plain, kind, arguments = _unwrap(annotation)
    if isinstance(plain, type) and issubclass(plain, msgspec.Struct):
        if isinstance(value, Mapping):
            yield from wrong_fields(plain, value, f"{path}.")
        else:
            yield FieldError(path, _object_wanted(plain))
    elif kind in (dict, tuple) and (message := _too_many_entries(annotation, value)):
        yield FieldError(path, message)
    elif kind is dict and arguments != (str, Any) and isinstance(value, Mapping):
        for key, item in value.items():
            entry = f"{path}.{str(key)[:64]}"
            yield from _leaf(arguments[0], key, entry)
            yield from _value_errors(arguments[1], item, entry)
    elif kind is tuple and isinstance(value, list | tuple):
        invalid = next(
            ((item, e) for item in value for e in _value_errors(arguments[0], item, path)), None
        )
        yield from [_item_error(*invalid, path)] if invalid else _leaf(annotation, value, path)
    else:
        yield from _leaf(annotation, value, path, from_text=from_text)


def _too_many_entries(annotation: Any, value: object) -> str:
    """Check the length first, because checking millions of entries would block the event loop."""
    if not isinstance(value, dict | list | tuple):
        return ""
    limit = getattr(_info(annotation), "max_length", None)
    if limit is None or len(value) <= limit:
        return ""
    return f"has {len(value)} entries; at most {limit} are allowed"


def _item_error(item: object, error: FieldError, path: str) -> FieldError:
    """Add the invalid list item to the message, if it is a string."""
    if not isinstance(item, str) or not item or error.field != path:
        return error
    shown = repr(item[:64])
    return (
        error if error.message.startswith(shown) else FieldError(path, f"{shown} {error.message}")
    )


@cache
def _unwrap(annotation: Any) -> tuple[Any, Any, tuple[Any, ...]]:
    """Return the annotation without its constraints, and its origin and type arguments."""
    while typing.get_origin(annotation) is typing.Annotated:
        annotation = typing.get_args(annotation)[0]
    return annotation, typing.get_origin(annotation), typing.get_args(annotation)


def _leaf(
    annotation: Any, value: object, path: str, *, from_text: bool = False
) -> Iterator[FieldError]:
    try:
        converted = msgspec.convert(value, annotation, strict=not from_text)
    except msgspec.ValidationError:
        yield FieldError(path, _error_message(_info(annotation), value, annotation))
        return
    if isinstance(converted, str) and converted.endswith("\n"):
        info = _info(annotation)
        # `$` in a pattern also matches before a trailing newline.
        if isinstance(info, inspect.StrType) and info.pattern:
            yield FieldError(path, _PATTERNS.get(info.pattern, "must not end with a newline"))
    if isinstance(converted, datetime):
        if converted.tzinfo is None:
            yield FieldError(path, "has no UTC offset; add Z or an offset such as +01:00")
        elif not _FIRST_YEAR < converted.year < _END_YEAR:
            yield FieldError(path, f"the year must be from {_FIRST_YEAR + 1} to {_END_YEAR - 1}")


@cache
def _info(annotation: Any) -> inspect.Type:
    return _without_metadata(inspect.type_info(annotation))


def _without_metadata(info: inspect.Type) -> inspect.Type:
    """Remove the wrapper that `since` and descriptions add."""
    return info.type if isinstance(info, inspect.Metadata) else info


def _error_message(info: inspect.Type, value: object, annotation: Any) -> str:
    if isinstance(info, inspect.UnionType):
        return _union_error(info, value, annotation)
    if isinstance(info, inspect.StrType):
        return _text_error(info, value)
    if isinstance(info, inspect.LiteralType | inspect.EnumType):
        choices = _choices(annotation) if isinstance(info, inspect.LiteralType) else info.cls
        return f"{str(value)[:64]!r} is not one of {', '.join(map(str, choices))}"
    if isinstance(info, inspect.VarTupleType | inspect.ListType):
        return _list_error(info, value)
    return f"must be {_wanted(info)}"


def _union_error(info: inspect.UnionType, value: object, annotation: Any) -> str:
    kinds = [_without_metadata(it) for it in info.types if not isinstance(it, inspect.NoneType)]
    if len(kinds) == 1:
        return _error_message(kinds[0], value, annotation)
    if any(isinstance(it, inspect.FloatType) for it in kinds):  # "a number" includes whole ones
        kinds = [it for it in kinds if not isinstance(it, inspect.IntType)]
    return f"must be {', or '.join(dict.fromkeys(map(_wanted, kinds)))}"


def _wanted(info: inspect.Type) -> str:
    """Describe the valid values of a type."""
    if isinstance(info, inspect.IntType | inspect.FloatType):
        return _number_wanted(info)
    if isinstance(info, inspect.StrType) and info.pattern == PERCENT_PATTERN:
        return 'a percentage such as "10%"'
    if isinstance(info, inspect.LiteralType):
        return f"one of {', '.join(map(str, info.values))}"
    return _WANTED.get(type(info), "of the type that the API reference gives")


_WANTED = types.MappingProxyType(
    {
        inspect.BoolType: "true or false",
        inspect.DateTimeType: "a time such as 2027-01-01T00:00:00Z",
        inspect.DateType: "a date such as 2027-01-31",
        inspect.DictType: "an object of names and values",
        inspect.ListType: "a list",
        inspect.StrType: "text",
        inspect.StructType: "an object with named fields",
        inspect.VarTupleType: "a list",
    }
)


def _list_error(info: inspect.VarTupleType | inspect.ListType, value: object) -> str:
    if isinstance(value, list | tuple) and len(value) < (info.min_length or 0):
        return f"has {len(value)} entries; specify at least {info.min_length}"
    if not isinstance(value, str | int) or isinstance(value, bool):
        return "must be a list"
    entries: list[Any] = parse_list(str(value)[:64])
    if isinstance(_without_metadata(info.item_type), inspect.IntType):
        entries = [int(it) for it in entries if it.isdecimal()] or [1, 2]
    return f"must be a list, such as {json.dumps(entries, ensure_ascii=False)}"


def _text_error(info: inspect.StrType, value: object) -> str:
    if isinstance(value, int | float | Decimal | date | time):
        # Quotes alone may not help: YAML 1.1 and TOML turn the octal 022 into 18.
        if info.pattern == UMASK_PATTERN:
            return f"{_PATTERNS[UMASK_PATTERN]}, in quotes"
        return "must be text; put the value in quotes"
    if not isinstance(value, str):
        may_be_empty = value is None and not info.min_length
        return 'must be text; write "" for an empty value' if may_be_empty else "must be text"
    if not value and info.min_length:
        return "is empty"
    if info.max_length is not None and len(value) > info.max_length:
        return f"is {len(value)} characters long; at most {info.max_length} are allowed"
    return _PATTERNS.get(info.pattern or "", "has an invalid format")


def _number_wanted(info: inspect.IntType | inspect.FloatType) -> str:
    kind = "a whole number" if isinstance(info, inspect.IntType) else "a number"
    if info.ge is None or info.le is None:
        return kind + ("" if info.ge is None else f", at least {info.ge}")
    return f"{kind} from {info.ge} to {info.le}"


def _choices(annotation: Any) -> tuple[str, ...]:
    arguments = typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Literal:
        return arguments
    return tuple(choice for argument in arguments for choice in _choices(argument))


def utc_milliseconds(instant: datetime) -> datetime:
    """Convert an aware time to UTC with the millisecond resolution of the replicated state."""
    instant = instant.astimezone(UTC)
    return instant.replace(microsecond=instant.microsecond // 1000 * 1000)
