"""What autonomous jobs need from the node's disk, runner and host."""

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, Protocol

from croncord.domain.runs.record import Run
from croncord.protocol.ports import LaunchRequest, LogKey
from croncord.protocol.vitals import OffPeriods


class Store(Protocol):
    """Durable values by key."""

    def load(self) -> dict[str, bytes]:
        """Return all values. It is called once, before any write."""

    async def write(self, changes: Mapping[str, bytes | None]) -> None:
        """Set or delete values, durably and all or none. Raises StoreError."""


class LocalRunner(Protocol):
    """The runner of *local* attempts, which start before the cluster knows them.

    Nothing of them reaches a log store until `Runner.wait` is called, which raises NotFound if
    the attempt has left no trace. `Runner.start` does not return them.
    """

    async def launch_local(self, request: LaunchRequest) -> None:
        """Like `Runner.launch`."""

    def local_attempts(self) -> Collection[LogKey]:
        """Return those that were not forgotten yet, also from before a restart."""

    def scripts_of(self, job_id: str) -> Collection[LogKey]:
        """Return all attempts with that `LaunchRequest.job_id` that are starting or running."""

    def local_scripts(self) -> Collection[LogKey]:
        """Return the local attempts that are starting or running."""

    async def rename(self, key: LogKey, new: LogKey) -> None:
        """Give another key to a local attempt that has ended, if it has left a trace."""

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """See `Runner`."""

    async def forget(self, *keys: LogKey) -> None:
        """See `Runner`."""


class LocalHost(NamedTuple):
    store: Store
    runner: LocalRunner
    instance_seconds: Callable[[], float]
    """The time since the boot, or since the data directory was copied here, if that is shorter."""
    off_periods: Callable[[], OffPeriods]
    """Empty until they are known."""
    obstacle: Callable[[], str] = str
    """Why nothing may start now, for example because the cluster refuses this copy of a node."""
    is_refused: Callable[[], bool] = bool
    """Whether the cluster refuses this copy. That also happens briefly after a reboot."""
    release_cause: Callable[[Run], str] = lambda _: ""
    """Why the host's own scheduler runs this time of an adopted job."""
    note_unrecorded: Callable[[], None] = lambda: None
    """Called for each run that has started, and that the cluster will never record."""
