"""Health checks for logs and artifacts that are missing or damaged, reported with a node's vitals."""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timedelta
from typing import Final

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.logs.local import LocalLogs
from croncord.ports import Ledger, LogKey

ALARM_TIME: Final = timedelta(hours=24)
"""How long a loss fails the health check. Nothing brings it back, so it then becomes a warning."""


class LogHealth:
    """Judges what this node has found out about its copies. Waits for nothing."""

    def __init__(
        self,
        *,
        local: LocalLogs,
        ledger: Ledger,
        clock: Clock,
        missing: Callable[[], Iterable[LogKey]],
    ) -> None:
        """`missing` returns the outputs that no reachable node has complete."""
        self._local = local
        self._ledger = ledger
        self._clock = clock
        self._missing = missing
        self._lost_at: dict[LogKey, datetime | None] = {}

    def checks(self) -> Iterator[HealthCheck]:
        """Yield what is wrong now."""
        known = self._lost_at
        self._lost_at = {
            key: known[key] if key in known else self._time_of_loss(key) for key in self._missing()
        }
        if self._lost_at:
            recent = self._clock.now() - ALARM_TIME
            is_recent = any(at is not None and at > recent for at in self._lost_at.values())
            yield HealthCheck(
                "logs",
                "bad" if is_recent else "warning",
                f"logs of {_runs(self._lost_at)} are missing: no reachable node has a complete copy",
                "Start any node that is down. To list the affected runs, search the daemon log on the node that "
                "reports this problem: journalctl -u croncord --grep 'is missing'",
            )
        if damaged := [key for key in self._local.damaged if key not in self._lost_at]:
            yield HealthCheck(
                "logs",
                "warning",
                f"logs of {_runs(damaged)} are corrupted on this node's disk",
                "The logs are copied again from other nodes automatically. Check the disk with `dmesg`.",
            )

    def _time_of_loss(self, key: LogKey) -> datetime | None:
        """Return when the damage was found here, or the end of a run whose log never arrived.

        The other nodes may have deleted the log of an old run to free space.
        """
        if self._local.is_damaged(key):
            return self._clock.now()
        run = self._ledger.get(key.run_id)
        return None if run is None else run.finished_at


def _runs(keys: Iterable[LogKey]) -> str:
    count = len({key.run_id for key in keys})
    return "1 run" if count == 1 else f"{count} runs"
