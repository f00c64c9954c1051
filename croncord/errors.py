"""The hierarchy of user-facing errors, with their HTTP statuses.

- Invalid (422): invalid field values; subclass ScheduleError
- Malformed (400): the request cannot be parsed
- Unauthenticated (401), Forbidden (403), TooLarge (413)
- NotFound (404); subclass Unsupported
- Conflict (409): name in use or wrong state; subclasses VersionChanged (412) and JobManaged
- NoLeader (503): no quorum, so changes are impossible
- NotReady (503): this node is catching up, or is still deciding which runs were due
- OutcomeUnknown (504): not confirmed; a retry with the same idempotency key is safe
- Unreachable: no node responded (clients)
- StoreError (500): disk failure or corrupt data
- ConfigError: invalid settings; subclasses StartBlocked, NodeRemoved and DuplicateMember

Each error has an HTTP status, a CLI exit code and a hint with the next step. Only
`croncord.web.errors` converts errors to responses, and only `croncord.cli.errors` converts them to
exit codes.
"""

from collections.abc import Sequence
from typing import ClassVar

import msgspec


class FieldError(msgspec.Struct, frozen=True):
    """A validation error: the name of the invalid field in the API, and a message that explains the problem."""

    field: str
    message: str


class CronCordError(Exception):
    """Base class of user-facing errors. `hint` gives the next step."""

    kind: ClassVar[str]
    """Stable identifier for programs: `urn:croncord:problem:KIND`."""
    status: ClassVar[int] = 500
    title: ClassVar[str] = "Internal error"
    exit_code: ClassVar[int] = 1
    manual_url = ""
    """In a client: the page of the manual that the node named for this error."""

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint

    def __reduce__(self) -> tuple[object, ...]:
        """Unpickle without `__init__`, whose arguments differ from `args` in some subclasses."""
        return _uninitialized, (type(self), self.args), self.__dict__


def _uninitialized(kind: type[CronCordError], args: tuple[object, ...]) -> CronCordError:
    return kind.__new__(kind, *args)


class Invalid(CronCordError):
    """One or more fields have invalid values. Nothing was changed."""

    kind = "invalid"
    status = 422
    title = "Invalid value"
    exit_code = 2

    def __init__(self, errors: Sequence[FieldError], *, hint: str = "") -> None:
        super().__init__("; ".join(f"{e.field}: {e.message}" for e in errors), hint=hint)
        self.errors = tuple(errors)


class ScheduleError(Invalid):
    """A schedule expression or time zone is invalid, or the schedule never fires."""

    kind = "schedule-error"

    def __init__(self, message: str, *, field: str = "schedule", hint: str = "") -> None:
        super().__init__([FieldError(field, message)], hint=hint)


class Malformed(CronCordError):
    """The request cannot be parsed: invalid JSON, header or number."""

    kind = "malformed"
    status = 400
    title = "Malformed request"
    exit_code = 2


class Unauthenticated(CronCordError):
    """The credentials are missing or invalid."""

    kind = "unauthenticated"
    status = 401
    title = "Not signed in"
    exit_code = 4


class Forbidden(CronCordError):
    """The caller is authenticated but lacks permission."""

    kind = "forbidden"
    status = 403
    title = "Not allowed"
    exit_code = 4


class NotFound(CronCordError):
    """The job, run, node or page does not exist."""

    kind = "not-found"
    status = 404
    title = "Not found"
    exit_code = 5


class Unsupported(NotFound):
    """The node's release does not have this API operation. Only clients raise it."""


class Conflict(CronCordError):
    """The name is in use, or the resource's state does not allow the operation."""

    kind = "conflict"
    status = 409
    title = "Conflict"
    exit_code = 6


class VersionChanged(Conflict):
    """Another version of the job was saved since the caller read it."""

    kind = "version-changed"
    status = 412
    title = "Version conflict"


class JobManaged(Conflict):
    """A git source manages the job, and the change has no override reason."""

    kind = "job-managed"
    title = "Job is managed by a source"


class TooLarge(CronCordError):
    """The request body exceeds the size limit."""

    kind = "too-large"
    status = 413
    title = "Too large"
    exit_code = 2


class NoLeader(CronCordError):
    """There is no quorum, so nothing can be committed."""

    kind = "no-leader"
    status = 503
    title = "No leader"
    exit_code = 3


class LeaderChanged(NoLeader):
    """Leadership changed, so the command will never be committed. Re-read the state and retry."""


class NotReady(CronCordError):
    """This node is starting, catching up or shutting down."""

    kind = "not-ready"
    status = 503
    title = "Not ready"
    exit_code = 3


class OutcomeUnknown(CronCordError):
    """The change was sent and not confirmed in time; it may or may not take effect."""

    kind = "outcome-unknown"
    status = 504
    title = "Outcome unknown"
    exit_code = 3


class Unreachable(CronCordError):
    """No node of the cluster responded."""

    kind = "unreachable"
    status = 503
    title = "No node reachable"
    exit_code = 3


class StoreError(CronCordError):
    """The local store cannot be read or written."""

    kind = "store-error"
    title = "Store error"


class ConfigError(CronCordError):
    """The settings are invalid or conflict with each other."""

    kind = "config-error"
    title = "Invalid configuration"
    exit_code = 2


class StartBlocked(ConfigError):
    """A node cannot start now, but the same settings may work later, so systemd must retry."""

    kind = "start-blocked"
    title = "Start blocked"


class NodeRemoved(ConfigError):
    """This node was removed from its cluster, and its data directory cannot rejoin."""

    kind = "node-removed"
    title = "Node removed"
    exit_code = 79


class DuplicateMember(ConfigError):
    """Another process runs as this member. The exit status keeps systemd from restarting this one."""

    kind = "duplicate-member"
    title = "Duplicate node"
    exit_code = 78

    @classmethod
    def of(cls, name: str, address: str) -> "DuplicateMember":
        """Build the error. `address` is the Raft address of the other process."""
        return cls(
            f"another process is running as node {name} (Raft address {address}) on a copy of the "
            "same data directory, so this process has stopped",
            hint=f"To add this host to the cluster, empty its data directory and join with a new name "
            f"(`croncord cluster join-token`). To run {name} here instead, stop the other process and "
            "start this one again.",
        )
