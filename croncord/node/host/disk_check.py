"""Health checks for a node's own disk, reported to the leader with its vitals."""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from croncord.clock import Clock
from croncord.domain.health import DROPPING_LOGS, HealthCheck
from croncord.errors import StoreError
from croncord.state.port import Replica

ROLLBACK_WARNING_SECONDS: Final = 3600.0
"""How long a disk rollback is reported after the resync, which itself takes only seconds."""


class DiskCheck:
    """Checks the Raft log and the stores for write failures. Never blocks."""

    def __init__(
        self,
        *,
        replica: Replica,
        clock: Clock,
        stores: Mapping[str, Callable[[], StoreError | None]],
        no_room: Callable[[], str] = str,
    ) -> None:
        """Create the check. `stores` maps names to functions that return a write error, if any.

        `no_room` returns why logs are dropped although the disk is writable.
        """
        self._no_room = no_room
        self._replica = replica
        self._clock = clock
        self._stores = stores
        self._filled_at: float | None = None

    def look(self) -> tuple[HealthCheck, ...]:
        """Return the current problems."""
        return tuple(self._found())

    def _found(self) -> Iterator[HealthCheck]:
        status = self._replica.status()
        refusals = {"Raft journal": status.refusal} if status.refusal else {}
        for name, failure in self._stores.items():
            if error := failure():
                refusals[name] = f"{error.message}. {error.hint}"
        if refusals:
            message_text = f"cannot write the {' and the '.join(refusals)} to disk"
            yield HealthCheck("disks", "bad", message_text, next(iter(refusals.values())))
        elif shortage := self._no_room():
            advice = "Raise the node's log storage limit (--output-bytes), free up disk space, or reduce log retention."
            yield HealthCheck("disks", "warning", f"{DROPPING_LOGS}: {shortage}", advice)
        if not status.rolled_back:
            return
        now = self._clock.monotonic()
        if not status.is_settled or self._filled_at is None:
            self._filled_at = now
        if now - self._filled_at <= ROLLBACK_WARNING_SECONDS:
            message_text = (
                "the node's data was rolled back, for example by restoring a VM snapshot; "
            )
            if not status.is_settled:
                message_text += "the node is resyncing from the cluster and does not vote until it has caught up"
            else:
                message_text += "the node has resynced from the cluster"
            advice = (
                "No committed data was lost. Next time, start the node with an empty data directory instead of "
                "restoring a snapshot."
            )
            yield HealthCheck("disks", "warning", message_text, advice)
