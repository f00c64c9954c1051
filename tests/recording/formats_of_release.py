"""What the agreed values and commands of a release are made of, as JSON: `path: [type, default, level]`.

The path begins with the tag of a command or the name of a table. Classes have no names here: they are
not on the disk. The level is the one that a field or command needs, and the last part gives the levels of
single values (see `croncord.domain.feature_level`). Without a mark, it is 0.
"""

import json
import sys
from collections.abc import Iterator
from typing import Any, get_args

import msgspec
from msgspec import inspect

from croncord.state.commands import AnyCommand
from croncord.state.snapshot import StateCopy

NO_DEFAULT = "must be given"
_BOUNDS = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")
Format = dict[str, list[Any]]


def formats() -> Format:
    """Return everything that a journal or a snapshot can hold."""
    found: Format = {}
    for command in get_args(AnyCommand):
        described = inspect.type_info(command)
        assert isinstance(described, inspect.StructType)
        tag = str(described.tag)
        found[tag] = ["command", NO_DEFAULT, getattr(command, "needs_level", 0), []]
        found |= _fields(described, tag)
    described = inspect.type_info(StateCopy)
    assert isinstance(described, inspect.StructType)
    found |= _fields(described, "state")
    return json.loads(msgspec.json.encode(found))


def _fields(struct: inspect.StructType, path: str) -> Iterator[tuple[str, list[Any]]]:
    for field in struct.fields:
        kind, extra = _bare(field.type)
        default = NO_DEFAULT if field.required else _plain(field)
        inner = [*_structs(kind)]
        marks = [mark for key, mark in extra.items() if key.startswith("since_")]
        level = max((needed for needed, _ in marks), default=0)
        values = {value: needed for needed, marked in marks for value in marked}
        yield f"{path}.{field.encode_name}", [_text(kind), default, level, values]
        for each in inner:
            yield from _fields(each, f"{path}.{field.encode_name}")


def _plain(field: inspect.Field) -> Any:
    return _built(field.default_factory() if field.default is msgspec.NODEFAULT else field.default)


def _built(value: Any) -> Any:
    """Return a default as JSON; of a struct what is not as usual, whether its bytes have that or not."""
    if not isinstance(value, msgspec.Struct):
        return msgspec.to_builtins(value)
    fields = msgspec.structs.fields(value)
    held = {field.name: (getattr(value, field.name), field.default) for field in fields}
    return {name: _built(now) for name, (now, usual) in held.items() if now != usual}


def _bare(kind: inspect.Type) -> tuple[inspect.Type, dict[str, Any]]:
    if isinstance(kind, inspect.Metadata):
        return kind.type, kind.extra or {}
    return kind, {}


def _structs(kind: inspect.Type) -> Iterator[inspect.StructType]:
    """Yield the structs that a value of a type may hold at its top."""
    kind, _ = _bare(kind)
    if isinstance(kind, inspect.StructType):
        yield kind
    for part in _parts(kind):
        yield from _structs(part)


def _parts(kind: inspect.Type) -> list[inspect.Type]:
    match kind:
        case inspect.UnionType():
            return sorted(kind.types, key=_text)
        case inspect.VarTupleType() | inspect.ListType():
            return [kind.item_type]
        case inspect.TupleType():
            return list(kind.item_types)
        case inspect.DictType():
            return [kind.key_type, kind.value_type]
    return []


def _text(kind: inspect.Type) -> str:
    """Return a type in words: `tuple(str(max_length=9))`, `one of: a | b`."""
    kind, _ = _bare(kind)
    if isinstance(kind, inspect.EnumType):
        return _choice(each.value for each in kind.cls)
    if isinstance(kind, inspect.LiteralType):
        return _choice(kind.values)
    if isinstance(kind, inspect.StructType):
        return "fields"
    name = type(kind).__name__.removesuffix("Type").lower()
    told = [_text(part) for part in _parts(kind)]
    told += [
        f"{bound}={value}" for bound in _BOUNDS if (value := getattr(kind, bound, None)) is not None
    ]
    return f"{name}({', '.join(told)})" if told else name


def _choice(values: Any) -> str:
    return "one of: " + " | ".join(sorted(map(str, values)))


if __name__ == "__main__":
    json.dump(formats(), sys.stdout, indent=0)
