"""Supervision of optional background tasks, which are restarted instead of stopping the node.

Their inputs are replicated, so a bug that stopped the leader would also stop each of its successors.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.metrics import Family, counter, gauges

_log = logging.getLogger(__name__)

FIRST_BACKOFF_SECONDS: Final = 1.0
BACKOFF_SECONDS_MAX: Final = 60.0
RECOVERY_SECONDS: Final = 180.0
"""A task is healthy again this long after its last failure. Exceeds a backoff plus a step."""

TaskFactory = Callable[[], Coroutine[Any, Any, None]]
"""Starts a loop that runs until it is cancelled. It is called again after each failure."""
Tasks = Iterator[tuple[str, TaskFactory]]

_record_failure: ContextVar[Callable[[BaseException], None]] = ContextVar("record_failure")


def report_failure(work: str, error: BaseException) -> None:
    """Log a bug and mark the current task as failing, for a task that continues with other items."""
    _log.error("internal error while %s", work, exc_info=error)
    if record := _record_failure.get(None):
        record(error)


@dataclass
class _Failures:
    count: int = 0
    last_at: float = -math.inf
    error_type: str = ""
    """Without the message, which may contain data that a viewer must not see."""


class Supervisor:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tasks: dict[str, _Failures] = {}

    async def run(self, name: str, start: TaskFactory) -> None:
        """Run a task until cancelled, and restart it with exponential backoff whenever it ends."""
        self._tasks[name] = _Failures()
        _record_failure.set(partial(self._record, name))
        backoff_seconds = FIRST_BACKOFF_SECONDS
        while True:
            # `gather` raises if this task is cancelled, and returns a cancellation from within.
            (error,) = await asyncio.gather(start(), return_exceptions=True)
            if not self._is_failing(name):
                backoff_seconds = FIRST_BACKOFF_SECONDS
            report_failure(
                f"running background task {name}, which restarts in {backoff_seconds:g} s",
                error or RuntimeError("the task exited unexpectedly"),
            )
            await self._clock.sleep(backoff_seconds)
            backoff_seconds = min(2 * backoff_seconds, BACKOFF_SECONDS_MAX)

    def checks(self) -> Iterator[HealthCheck]:
        for name in filter(self._is_failing, self._tasks):
            yield HealthCheck(
                "tasks",
                "warning",
                f"background task {name} failed with {self._tasks[name].error_type}",
                "The node retries it automatically. This is a bug in CronCord: report it with the "
                "traceback from that node's daemon log.",
            )

    def metric_families(self) -> Iterator[Family]:
        yield gauges(
            "croncord_task_failing",
            f"1 if a background task of this node has failed in the last {RECOVERY_SECONDS:g} seconds",
            [({"task": name}, self._is_failing(name)) for name in self._tasks],
        )
        yield counter(
            "croncord_task_failures_total",
            "Internal errors in the background tasks of this node",
            [({"task": name}, it.count) for name, it in self._tasks.items()],
        )

    def _is_failing(self, name: str) -> bool:
        return self._clock.monotonic() - self._tasks[name].last_at < RECOVERY_SECONDS

    def _record(self, name: str, error: BaseException) -> None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        count = self._tasks[name].count + 1
        self._tasks[name] = _Failures(count, self._clock.monotonic(), type(error).__name__)
