# Replicated state: CONTRIBUTING.md says how to change it.
"""Levels: what every node of a cluster understands. Pure.

While a cluster is upgraded, nodes of several releases read one journal. So the agreed state has a
level, and only what that level knows is written into it. It rises when all members run a release that
knows the next one (`croncord.state.level_apply`). Level 1 is the release a8960ff.

    limit: Annotated[int, since(2)] = 0        a field that came with level 2, with its default
    kind: Annotated[Kind, since(3, "slack")]   a value of a field that came with level 3
    class Rename(Command, tag="Rename"):       a command that came with level 2
        needs_level = 2
    if state.level >= 2: ...                   a rule that is another one since level 2

What a person asks for and the level does not know yet is refused with the names of the nodes that hold
it back. `CONTRIBUTING.md` tells how to raise the level.
"""

from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

LEVEL: Final = 4
"""The newest level that this release knows."""

FIRST_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0", "0.4.0")
"""The first release that knows level 1, level 2 and so on."""


def since(level: int, *values: str) -> msgspec.Meta:
    """Mark a field, or some values of one, as unknown to nodes below a level. Marks can be combined."""
    return msgspec.Meta(extra={f"since_{level}": (level, values)})


def reworded(level: int, text: str, *, before: str) -> str:
    """Return `text` from feature level 4 on, and below it the wording of the older releases.

    Refusals, run records, notifications and audit entries are stored, so their text must be the same
    on every node.
    """
    return text if level >= 4 else before


_Marks = tuple[tuple[int, tuple[str, ...]], ...]
"""Levels, each with the values that need it; without values, the field itself needs it."""
_Marked = tuple[str, Any, _Marks]
"""A field that may need a level, or hold structs with such fields: name, default, marks."""


def needed_level(value: object) -> int:
    """Return the lowest level at which a command or value can be agreed on."""
    if isinstance(value, tuple):
        return max(map(needed_level, value), default=1)
    kind: type = type(value)
    needed, fields = _levels(kind)
    for name, default, marks in fields:
        held = getattr(value, name)
        if held is default or held == default:
            continue
        items = held if isinstance(held, tuple) else (held,)
        for level, values in marks:
            if level > needed and (not values or any(item in values for item in items)):
                needed = level
        needed = max(needed, needed_level(held))
    return needed


def drop_unset(value: msgspec.Struct, fields: dict[str, Any]) -> None:
    """Take out of a value's JSON the newer fields that nobody has set.

    Programs of the first release refuse a job with a field that they do not know.
    """
    for name, default, marks in _levels(type(value))[1]:
        held = getattr(value, name)
        if any(not values for _, values in marks) and held == default:
            del fields[name]
        elif isinstance(held, msgspec.Struct):
            drop_unset(held, fields[name])


@cache
def _levels(kind: type) -> tuple[int, tuple[_Marked, ...]]:
    """Return the level that a type needs, and those of its fields that may need a higher one."""
    if not issubclass(kind, msgspec.Struct):
        return 1, ()
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = []
    for field in described.fields:
        marks = _marks(field.type)
        if marks or any(_levels(cls) != (1, ()) for cls in structs_in(field.type)):
            fields.append((field.name, _default(field), marks))
    return getattr(kind, "needs_level", 1), tuple(fields)


def _default(field: inspect.Field) -> Any:
    """Return a field's default; msgspec turns a mutable one, such as `{}`, into a factory."""
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _marks(kind: inspect.Type) -> _Marks:
    extra = kind.extra if isinstance(kind, inspect.Metadata) else None
    return tuple(mark for key, mark in (extra or {}).items() if key.startswith("since_"))


def structs_in(kind: inspect.Type) -> list[type]:
    """Return the structs that a field of this type may hold, itself or as items of a tuple."""
    match kind:
        case inspect.StructType():
            return [kind.cls]
        case inspect.Metadata():
            return structs_in(kind.type)
        case inspect.UnionType():
            return [cls for item in kind.types for cls in structs_in(item)]
        case inspect.VarTupleType():
            return structs_in(kind.item_type)
    return []
