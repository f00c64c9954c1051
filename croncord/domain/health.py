"""Results of health checks."""

from collections.abc import Sequence
from typing import Literal

import msgspec

NAMES_SHOWN = 3
DROPPING_LOGS = "run logs are being dropped"
BEFORE_HEALTH = "; cluster health: "
"""In a member's process status, it precedes what is wrong in the whole cluster."""
_WORK_CHECKS = frozenset({"ticks", "runs", "delay", "logs"})

Verdict = Literal["ok", "warning", "bad"]


class HealthCheck(msgspec.Struct, frozen=True):
    """The result of one health check."""

    check: str
    """Name of the check, such as `clocks`."""
    verdict: Verdict
    message: str
    advice: str = ""
    """Suggested action; empty if the check passed."""


class Health(msgspec.Struct, frozen=True):
    """The overall health of the cluster, and the checks behind it."""

    verdict: Verdict
    """The worst verdict of all checks except `spare` (fault tolerance)."""
    title: str
    """A short summary, such as `Healthy`."""
    detail: str
    """The leader, the number of nodes that are up, and any problem."""
    checks: tuple[HealthCheck, ...]

    @property
    def problems(self) -> list[HealthCheck]:
        """The checks that did not pass, worst first."""
        found = [check for check in self.checks if check.verdict != "ok"]
        return sorted(found, key=lambda check: check.verdict != "bad")

    @property
    def is_losing_work(self) -> bool:
        """Whether runs are overdue or logs are missing, unlike a fault that the cluster absorbs."""
        return any(it.verdict == "bad" and it.check in _WORK_CHECKS for it in self.checks)


def named(names: Sequence[str], total: int = 0, *, shown: int = NAMES_SHOWN) -> str:
    """Return the names, or the first few and how many more there are, of `total` if given."""
    total = max(total, len(names))
    more = f" and {total - shown} more" if total > shown else ""
    return ", ".join(names[:shown]) + more
