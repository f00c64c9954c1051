# Replicated state: CONTRIBUTING.md says how to change it.
"""Interning of default values, which saves memory and keeps encodings canonical.

msgspec omits a field only if it holds the default object itself, not an equal one. So before a
value is stored in a table or encoded in a command, each field that equals its default is set to
that object. Equal values then have identical bytes on all nodes, and their digests can be compared.
"""

import enum
from collections.abc import Mapping
from functools import cache, lru_cache
from typing import Any, Final, TypeVar

import msgspec
from msgspec import inspect

from croncord.domain.feature_level import structs_in
from croncord.domain.model import Job, JobSpec

T = TypeVar("T")

_INTERNED: Final = range(-5, 257)
"""Integers that Python interns, like None, booleans, enum members and empty values."""
_SHARED_CHARACTERS_MAX: Final = 256


_Field = tuple[str, Any, bool]
"""Name and default of a field that may hold a copy of its default, and whether it may hold structs."""


def share_defaults(value: T, previous: T | None = None) -> T:
    """Return an equal value in which each field that equals its default is that object.

    `previous` is an earlier result. Items and fields that are shared with it are not examined again.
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
        if held is default or held is getattr(previous, name, default):
            continue
        shared = default if held == default else held
        if shared is held and holds_structs:
            shared = share_defaults(held)
        if shared is not held:
            changed[name] = shared
    return msgspec.structs.replace(value, **changed) if changed else value  # type: ignore[type-var]


@cache
def _fields(kind: type) -> tuple[_Field, ...]:
    """Return the fields to examine; empty if the type is not a struct."""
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


def with_shared_text(spec: JobSpec) -> JobSpec:
    """Return an equal definition that shares its common strings with recently stored ones."""
    origin = spec.origin
    if origin.imported:
        origin = msgspec.structs.replace(
            origin, crontab=_shared(origin.crontab), imported=_shared_items(origin.imported)
        )
    spec = msgspec.structs.replace(
        spec,
        schedule=tuple(map(_shared, spec.schedule)),
        tags=tuple(map(_shared, spec.tags)),
        timezone=_shared(spec.timezone),
        user=_shared(spec.user),
        working_directory=_shared(spec.working_directory),
        environment=_shared_items(spec.environment),
        origin=origin,
    )
    return share_defaults(spec)


def _shared_items(items: Mapping[str, str]) -> dict[str, str]:
    return {_shared(key): _shared(value) for key, value in items.items()}


def _shared(text: str) -> str:
    return _first_seen(text) if len(text) <= _SHARED_CHARACTERS_MAX else text


@lru_cache(maxsize=4096)  # `sys.intern` never frees a string in Python 3.12
def _first_seen(text: str) -> str:
    return text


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
        spec = with_shared_text(job.spec)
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
