"""Health checks for missing or corrupted logs and artifacts."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.logs.output.local import LocalLogs
from croncord.protocol.ports import Absence

ALARM_TIME: Final = timedelta(hours=24)
"""How long a loss fails the health check. A loss is permanent, so it then becomes a warning."""

_LISTING: Final = (
    "To list the affected runs, search the daemon log on the node that reports this problem: "
    "journalctl -u croncord --grep 'is missing'"
)
_PROBLEMS: Final = {
    Absence.UNREACHABLE: (
        "no reachable node has a complete copy",
        f"Start any node that is down. {_LISTING}",
    ),
    Absence.LOST: (
        "no node has a complete copy, so this node gave up copying them",
        f"Check the nodes' disks with `dmesg`. {_LISTING}",
    ),
}


class LogHealth:
    """Derives health checks from the known state of this node's copies. Never blocks."""

    def __init__(self, *, local: LocalLogs, clock: Clock) -> None:
        self._local = local
        self._clock = clock

    def checks(self) -> Iterator[HealthCheck]:
        """Yield the problems, and the logs that this node gave up because they were deleted."""
        totals = self._local.gaps.totals
        for reason, (cause, advice) in _PROBLEMS.items():
            runs = totals[reason].runs
            latest = totals[reason].latest
            if runs:
                is_recent = latest is not None and self._clock.now() - latest < ALARM_TIME
                message = f"logs of {_runs(runs)} are missing: {cause}"
                yield HealthCheck("logs", "bad" if is_recent else "warning", message, advice)
        if deleted := totals[Absence.DELETED].runs:
            message = (
                f"gave up copying the logs of {_runs(deleted)}, which the other nodes had deleted"
            )
            yield HealthCheck("logs", "ok", message)
        if damaged := len({key.run_id for key in self._local.damaged}):
            yield HealthCheck(
                "logs",
                "warning",
                f"logs of {_runs(damaged)} are corrupted on this node's disk",
                "The logs are copied again automatically if another node has them. Check the disk with `dmesg`.",
            )


def _runs(count: int) -> str:
    return "1 run" if count == 1 else f"{count} runs"
