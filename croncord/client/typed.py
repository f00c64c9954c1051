"""Conversion of operation inputs to requests, and of responses to output structs."""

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
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.errors import ConfigError
from croncord.operations import Input, Operation

I = TypeVar("I", bound=Input)  # noqa: E741
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

_EMPTY: dict[type[schema.Type], Any] = {
    schema.StrType: "",
    schema.IntType: 0,
    schema.FloatType: 0.0,
    schema.BoolType: False,
    schema.ListType: [],
    schema.VarTupleType: [],
    schema.DictType: {},
    schema.StructType: {},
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
                hint="Use the CLI of the cluster's release, or add --json.",
            ) from None


def _convert(data: Any, kind: Any) -> Any:
    try:
        return msgspec.convert(data, kind)
    except msgspec.ValidationError:
        return msgspec.convert(_adapted(data, schema.type_info(kind)), kind)


def _adapted(data: Any, kind: schema.Type) -> Any:
    """Adapt a response of another release: drop unknown fields, and fill missing ones with empty values.

    `Meta(extra={"if_missing": VALUE})` on a field replaces its empty value.
    """
    if isinstance(kind, schema.Metadata):
        if data is msgspec.UNSET:
            data = (kind.extra or {}).get("if_missing", data)
        return _adapted(data, kind.type)
    if data is msgspec.UNSET:
        empty = kind.values[0] if isinstance(kind, schema.LiteralType) else _EMPTY.get(type(kind))
        return _adapted(empty, kind)
    match kind, data:
        case schema.StructType(), dict():
            return {
                field.encode_name: _adapted(data.get(field.encode_name, msgspec.UNSET), field.type)
                for field in kind.fields
                if field.required or field.encode_name in data
            }
        case schema.ListType() | schema.VarTupleType(), list():
            return [_adapted(item, kind.item_type) for item in data]
        case schema.DictType(), dict():
            return {key: _adapted(item, kind.value_type) for key, item in data.items()}
        case schema.UnionType(), dict() | list():
            for member in kind.types:
                data = _adapted(data, member)
    return data


def path_for(operation: Operation[I, Any], given: I) -> str:
    parts = {name: quote(str(getattr(given, name)), safe="") for name in operation.path_parameters}
    return operation.path.format_map(parts)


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
