# Replicated state: CONTRIBUTING.md says how to change it.
"""Cluster feature levels, which keep rolling upgrades compatible.

During an upgrade, nodes of two releases read the same Raft log. The replicated state therefore has
a feature level, and stores only what that level supports. It rises when all nodes run a release
that supports the next one (`croncord.state.cluster.feature_level`).

- New field, with a default: `limit: Annotated[int, since(8)] = 0`
- New value of a field: `kind: Annotated[Kind, since(8, "slack")]`
- New command: `needs_level = 8` in its class
- Changed rule: a row in `Rule`, and `if not state.has(Rule.RESULT_FAULTS): return _at_level_7(...)`

A request that needs a higher level is rejected with the names of the nodes that hold the level
back. `docs/internals/recipes.md` explains how to raise the level.
"""

from enum import Enum, unique
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

LEVEL: Final = 8
"""The highest feature level that this release supports."""

OLDEST_LEVEL: Final = 7
"""The lowest feature level that this source knows. `croncord.upgrades` converts older data."""

FIRST_RELEASES: Final = {7: "0.7.0", 8: "0.8.0"}
"""The first release that supports each feature level."""


@unique
class Rule(Enum):
    """A behavior that starts at a feature level. Never change the level of a released rule.

    A comment above a rule says what users see while the cluster is BELOW that rule's feature level.
    """

    # A run with a fault fails without a reason and without its exit code.
    RESULT_FAULTS = 8, "A lost artifact or an unfinished search fails a run with its own reason"
    # A worker's log cannot be read if all of its replicas were down or full.
    ADDED_REPLICAS = 8, "A member that stores a log for its replicas joins them"
    # Such a script goes on after a failed command, and has the result of its last one.
    STRICT_SCRIPTS = 8, "A script without a shebang stops at its first failed command"
    # It counts as a success: it closes failures and sends a recovery, unless its job is adopted.
    IDLE_RUNS = 8, "A run with nothing to do repairs nothing"
    # Without `notify.too_long_seconds`, nothing alerts until the queue is full.
    BLOCKED_QUEUES = 8, "A run that holds up the queue of a `queue_all` job takes too long"
    # A job without `user` is root on a host that allows other users, any operator may name a user,
    # and every operator can put a job on a member that cannot keep its keys from it.
    JOB_USERS = 8, "Only admins and grants choose a job's user, and the default is unprivileged"
    # Such a run still starts if it only overrides variables that its job defines.
    DECLARED_PARAMETERS = 8, "A waiting run with variables needs a requester who can edit the job"
    # The last admin can be removed or demoted.
    LAST_ADMIN = 8, "The last user with the admin role keeps it"
    # Only the member's log warns.
    PLAIN_HTTP_PROBLEM = 8, "A member that serves plain HTTP without `no_tls` opens a problem"
    # Every log is masked as it is read, and a group's members do not pass on their items' credentials.
    MASKED_LOGS = 8, "A node masks a run's recognized credentials before it stores the log"

    def __init__(self, level: int, _summary: str) -> None:
        self.level = level


def since(level: int, *values: str) -> msgspec.Meta:
    """Mark a field, or some of its values, as requiring a feature level. Marks can be combined."""
    return msgspec.Meta(extra={f"since_{level}": (level, values)})


SPARSE: Final = msgspec.Meta(extra={"is_sparse": True})
"""Marks a job field that the API omits while it has its default. Each new job field needs it,
because a node of the previous release rejects a job with a field that it does not know."""

_Marks = tuple[tuple[int, tuple[str, ...]], ...]
"""Feature levels, each with the values that need it; without values, the field needs it."""
_Marked = tuple[str, Any, _Marks]
"""Name, default and marks of a field that, directly or nested, may need a feature level."""


def needed_level(value: object) -> int:
    """Return the lowest feature level at which a command or value can be committed."""
    if isinstance(value, dict):
        value = tuple(value.values())
    if isinstance(value, tuple):
        return max(map(needed_level, value), default=OLDEST_LEVEL)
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


def field_level(kind: inspect.Type) -> int:
    """Return the feature level that a field of this type needs for any value but its default."""
    return max((level for level, values in _marks(kind) if not values), default=OLDEST_LEVEL)


@cache
def _levels(kind: type) -> tuple[int, tuple[_Marked, ...]]:
    """Return the feature level that a type needs, and its fields that may need a higher one."""
    if not issubclass(kind, msgspec.Struct):
        return OLDEST_LEVEL, ()
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    fields = []
    for field in described.fields:
        marks = _marks(field.type)
        if marks or any(_levels(cls) != (OLDEST_LEVEL, ()) for cls in structs_in(field.type)):
            fields.append((field.name, default_of(field), marks))
    return getattr(kind, "needs_level", OLDEST_LEVEL), tuple(fields)


def default_of(field: inspect.Field) -> Any:
    """Return a field's default; msgspec turns a mutable one, such as `{}`, into a factory."""
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _marks(kind: inspect.Type) -> _Marks:
    extra = kind.extra if isinstance(kind, inspect.Metadata) else None
    return tuple(mark for key, mark in (extra or {}).items() if key.startswith("since_"))


def structs_in(kind: inspect.Type) -> list[type]:
    """Return the struct types that a field of this type may hold, also in a tuple or dict."""
    match kind:
        case inspect.StructType():
            return [kind.cls]
        case inspect.Metadata():
            return structs_in(kind.type)
        case inspect.UnionType():
            return [cls for item in kind.types for cls in structs_in(item)]
        case inspect.VarTupleType():
            return structs_in(kind.item_type)
        case inspect.DictType():
            return structs_in(kind.value_type)
    return []
