# Replicated state: CONTRIBUTING.md says how to change it.
"""What is as usual is the same object everywhere: it takes room once and is left out on disk.

msgspec leaves a field out when it holds the default object itself, not one that is equal to it. So a
value is put into a table, or into a command's bytes, after every field that equals its default holds
that object. Equal values then have equal bytes on all nodes, however each node came by them, and
digests can be compared. It changes no value.
"""

import enum
from collections.abc import Mapping
from functools import cache
from typing import Any, Final, TypeVar

import msgspec
from msgspec import inspect

from croncord.domain.feature_level import structs_in
from croncord.domain.model import Job

T = TypeVar("T")

_INTERNED: Final = range(-5, 257)
"""Integers that Python has once; so it has None, truth values, members of enums and what is empty."""


_Field = tuple[str, Any, bool]
"""Name and default of a field that may hold a copy of its default, and whether it may hold structs."""


def share_defaults(value: T, previous: T | None = None) -> T:
    """Return an equal value in which whatever equals its default is that default.

    `previous` is an earlier result. Items that a tuple has in common with it are not examined again.
    """
    if isinstance(value, tuple):
        known = set(map(id, previous)) if isinstance(previous, tuple) else ()
        items = tuple(item if id(item) in known else share_defaults(item) for item in value)
        is_same = all(new is old for new, old in zip(items, value, strict=True))
        return value if is_same else items  # type: ignore[return-value]  # a tuple for a tuple
    changed = {}
    kind: type = type(value)
    for name, default, holds_structs in _fields(kind):
        held = getattr(value, name)
        if held is default:
            continue
        shared = default if held == default else held
        if shared is held and holds_structs:
            shared = share_defaults(held)
        if shared is not held:
            changed[name] = shared
    return msgspec.structs.replace(value, **changed) if changed else value  # type: ignore[type-var]


@cache
def _fields(kind: type) -> tuple[_Field, ...]:
    """Return the fields to look at; none for what is no struct."""
    if not issubclass(kind, msgspec.Struct):
        return ()
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = ((f.name, f.default, bool(structs_in(f.type))) for f in described.fields)
    return tuple(f for f in fields if f[2] or not _is_interned(f[1]))


def _is_interned(default: object) -> bool:
    if default is msgspec.NODEFAULT or default is None or isinstance(default, bool | enum.Enum):
        return True
    if isinstance(default, int):
        return default in _INTERNED
    return isinstance(default, str | bytes | tuple) and not default


class SharedParts:
    """Removes the duplicates that decoding a snapshot creates."""

    def __init__(self) -> None:
        self._strings: dict[str, str] = {}

    def string(self, text: str) -> str:
        """Return the first equal string that was passed in."""
        return self._strings.setdefault(text, text)

    def entry(self, jobs: Mapping[str, Job], table: str, key: str, value: Any) -> Any:
        """Return an equal entry of a table; `jobs` are the jobs that were restored before it."""
        if table == "jobs":
            return self._with_shared_strings(value)
        if table == "versions" and value and key in jobs:
            return (*value[:-1], _with_parts_of(jobs[key], value[-1]))
        return value

    def _with_shared_strings(self, job: Job) -> Job:
        spec = job.spec
        if spec.tags:
            spec = msgspec.structs.replace(spec, tags=tuple(map(self.string, spec.tags)))
        return msgspec.structs.replace(
            job, id=self.string(job.id), spec=spec, updated_by=self.string(job.updated_by)
        )


def _with_parts_of(job: Job, version: Job) -> Job:
    """Return the version with the job's own objects in all fields in which the two are equal."""
    if version == job:
        return job
    fields = ((name, getattr(job, name)) for name in job.__struct_fields__)
    equal = {name: value for name, value in fields if value == getattr(version, name)}
    return msgspec.structs.replace(version, **equal)
