"""Conversion of operation inputs to requests, and of responses to output structs."""

import contextlib
import typing
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from typing import Any, Generic, Protocol, TypeVar
from urllib.parse import quote

import msgspec
import msgspec.inspect as schema

from croncord.client.wire import Query
from croncord.errors import ConfigError, FieldError, Invalid
from croncord.operations import Input, Operation
from croncord.text.timestamps import iso_utc

I = TypeVar("I", bound=Input)  # noqa: E741
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

_EMPTY: dict[type[schema.Type], Any] = {
    schema.StrType: "",
    schema.LiteralType: "",  # any real choice could report a success that never happened
    schema.IntType: 0,
    schema.FloatType: 0.0,
    schema.BoolType: False,
    schema.ListType: [],
    schema.VarTupleType: [],
    schema.DictType: {},
    schema.StructType: {},
    schema.TypedDictType: {},
}
_SCALARS: dict[type[schema.Type], type | tuple[type, ...]] = {
    schema.StrType: str,
    schema.LiteralType: (str, int),
    schema.IntType: int,
    schema.FloatType: (int, float),
    schema.BoolType: bool,
    schema.NoneType: type(None),
    schema.AnyType: object,
}


class Listing(Protocol[T]):
    """An output with a list of items."""

    @property
    def items(self) -> list[T]: ...


@dataclass(frozen=True)
class Reply(Generic[T_co]):
    """A response, both as the node sent it and as the operation's output."""

    json: Any
    """For `--json`: it has exactly the fields of the node's release."""
    kind: Any

    @cached_property
    def value(self) -> T_co:
        """The output struct. Raises ConfigError if the response does not fit it."""
        try:
            return typing.cast("T_co", _convert(self.json, self.kind))
        except msgspec.ValidationError as error:
            raise ConfigError(
                f"the node sent a response that this release cannot read: {error}",
                hint="Install the cluster's release. In the CLI, you can also add --json.",
            ) from None


def _convert(data: Any, kind: Any) -> Any:
    try:
        return msgspec.convert(data, kind)
    except msgspec.ValidationError:
        return convert_leniently(data, schema.type_info(kind))


def convert_leniently(data: Any, kind: schema.Type, path: str = "$") -> Any:
    """Convert a response of another release, whose fields, choices and limits may differ.

    Unknown fields are dropped, and missing ones get an empty value, or that of
    `Meta(extra={"if_missing": VALUE})`. Raises ValidationError for a value of the wrong type.
    """
    if isinstance(kind, schema.Metadata):
        if data is msgspec.UNSET:
            data = (kind.extra or {}).get("if_missing", data)
        return convert_leniently(data, kind.type, path)
    if data is msgspec.UNSET:
        if isinstance(kind, schema.UnionType) and not kind.includes_none:
            return convert_leniently(data, kind.types[0], path)
        data = _EMPTY.get(type(kind))
    if not isinstance(kind, schema.UnionType):
        return _convert_value(data, kind, path)
    for member in kind.types[1:]:
        with contextlib.suppress(msgspec.ValidationError):
            return convert_leniently(data, member, path)
    return convert_leniently(data, kind.types[0], path)


def _convert_value(data: Any, kind: schema.Type, path: str) -> Any:
    match kind, data:
        case schema.StructType() | schema.TypedDictType(), dict():
            fields = {
                it.name: convert_leniently(
                    data.get(it.encode_name, msgspec.UNSET), it.type, f"{path}.{it.encode_name}"
                )
                for it in kind.fields
                if it.required or it.encode_name in data
            }
            return kind.cls(**fields)
        case schema.ListType() | schema.VarTupleType(), list():
            items = [convert_leniently(it, kind.item_type, f"{path}[]") for it in data]
            return items if isinstance(kind, schema.ListType) else tuple(items)
        case schema.DictType(), dict():
            return {key: convert_leniently(it, kind.value_type, path) for key, it in data.items()}
        case schema.DateTimeType(), str():
            return msgspec.convert(data, datetime)
    if not isinstance(data, _SCALARS.get(type(kind), ())):
        raise msgspec.ValidationError(f"unexpected {type(data).__name__} at `{path}`")
    return data


def path_for(operation: Operation[I, Any], given: I) -> str:
    parts = {name: quote(str(getattr(given, name)), safe="") for name in operation.path_parameters}
    if empty := [name for name, part in parts.items() if not part]:
        raise Invalid([FieldError(name, "must not be empty") for name in empty])
    return operation.path.format_map(parts)


def body_for(body: Any) -> Any:
    """Return a body without the fields that have their defaults, which older nodes may not know."""
    if not isinstance(body, msgspec.Struct):
        return body
    return {
        field.encode_name: value
        for field in msgspec.structs.fields(body)
        if (value := getattr(body, field.name))
        != (
            field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        )
    }


def query_for(operation: Operation[I, Any], given: I) -> Query:
    """Return the query parameters that differ from their defaults, which older nodes may not know."""
    values = {
        field.name: value
        for field in msgspec.structs.fields(operation.query)
        if (value := getattr(given, field.name)) != field.default
    }
    return {name: _query_value(it) for name, it in values.items()}


def _query_value(value: datetime | int | str | Sequence[str]) -> int | str | Sequence[str]:
    if isinstance(value, datetime):
        return iso_utc(value)
    return str(value).lower() if isinstance(value, bool) else value
