# Replicated state: CONTRIBUTING.md says how to change it.
"""Cluster feature levels, which keep rolling upgrades compatible.

During an upgrade, nodes of several releases read the same Raft log. The replicated state therefore
has a feature level, and stores only what that level supports. It rises when all members run a
release that supports the next one (`croncord.state.cluster.feature_level`). Level 1 is the release a8960ff.

- New field, with a default: `limit: Annotated[int, since(2)] = 0`
- New value of a field: `kind: Annotated[Kind, since(3, "slack")]`
- New syntax in a text field: a property `syntax_level`, as in `JobSpec`
- New command: `needs_level = 2` in its class
- Changed rule: `if state.level >= 2: ...`

A request that needs a higher level is rejected with the names of the nodes that hold the level
back. `CONTRIBUTING.md` explains how to raise the level.
"""

from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

LEVEL: Final = 4
"""The highest feature level that this release supports."""

FIRST_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0", "0.4.0")
"""The first release that supports each feature level, starting at 1."""


def since(level: int, *values: str) -> msgspec.Meta:
    """Mark a field, or some of its values, as requiring a feature level. Marks can be combined."""
    return msgspec.Meta(extra={f"since_{level}": (level, values)})


def reworded(level: int, text: str, *, before: str) -> str:
    """Return `text` from feature level 4 on, and below it the wording of the older releases.

    Rejections, run records, notifications and audit entries are stored, so their text must be the
    same on every node.
    """
    return text if level >= 4 else before


_Marks = tuple[tuple[int, tuple[str, ...]], ...]
"""Feature levels, each with the values that need it; without values, the field needs it."""
_Marked = tuple[str, Any, _Marks]
"""Name, default and marks of a field that, directly or nested, may need a feature level."""


def needed_level(value: object) -> int:
    """Return the lowest feature level at which a command or value can be committed."""
    if isinstance(value, tuple):
        return max(map(needed_level, value), default=1)
    kind: type = type(value)
    needed, fields = _levels(kind)
    needed = max(needed, getattr(value, "syntax_level", 1))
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
    """Remove unset newer fields from a value's JSON.

    Clients of the first release reject a job with an unknown field.
    """
    for name, default, marks in _levels(type(value))[1]:
        held = getattr(value, name)
        if any(not values for _, values in marks) and held == default:
            del fields[name]
        elif isinstance(held, msgspec.Struct):
            drop_unset(held, fields[name])


@cache
def _levels(kind: type) -> tuple[int, tuple[_Marked, ...]]:
    """Return the feature level that a type needs, and its fields that may need a higher one."""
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
    """Return the struct types that a field of this type may hold, directly or in a tuple."""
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
