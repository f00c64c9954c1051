"""The history of a simulated batch workload. Like `workflow_history`, it has no objects of the product."""

from bisect import bisect_left
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta

from tests.simulation.workflow_history import History, Request, RunRecord

START = datetime(2026, 11, 24, 11, 59, 30, tzinfo=UTC)
DAY_STARTS_AT = timedelta(hours=12, minutes=1)
"""The business date changes from Monday to Tuesday after 90 simulated seconds."""
WARNING, NOTHING, NO_RETRY, FAILURE = 24, 99, 64, 3
SUCCESS_REASONS = {0: None, WARNING: "warning", NOTHING: "nothing_to_do"}
STEADY_SECONDS = 3
SAMPLE_SECONDS = 0.5
SKEW_SECONDS = 0.3
"""The tolerance for times that come from a node's clock."""
NEVER = float("inf")


def business_date(time: float) -> date:
    return (START + timedelta(seconds=time) - DAY_STARTS_AT).date()


@dataclass(frozen=True)
class Pace:
    """The rollout settings that users edit."""

    first: int = 0
    batch: int | str = "100%"
    pause_seconds: int = 0


@dataclass(frozen=True)
class BatchJob:
    """A job as its author wrote it."""

    name: str
    times: tuple[int, ...] = ()
    """Its scheduled times on the first day."""
    day_rule: str = ""
    """A key of `batch_days.RULES`."""
    after_end_seconds: int = 0
    after: str = ""
    after_on: str = "success"
    items: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    takes_items: bool = False
    paces: tuple[Pace, ...] = (Pace(),)
    """By revision. An edit switches to another one."""
    max_failures: int | str | None = None
    awaited_job: str = ""
    awaits_previous: bool = False
    awaited_file: str = ""
    wait_seconds: float = NEVER
    wait_expired: str = "miss"
    exit_codes: tuple[int, ...] = (0,)
    """Each process exits with one of them."""
    retries: int = 0
    overlap: str = "skip"
    delivery: str = "at_most_once"
    locks: tuple[str, ...] = ()

    @property
    def is_group(self) -> bool:
        return bool(self.items or self.nodes or self.takes_items)

    @property
    def takes_new_files(self) -> bool:
        return "*" in self.awaited_file


@dataclass
class BatchRequest(Request):
    """Further kinds are `release` and `kill_group`."""

    business_date: date | None = None
    waits: bool = True


@dataclass(frozen=True, eq=False)
class Process:
    """One process, as its script saw it."""

    run_id: str
    attempt: int
    node: str
    revision: int
    business_date: date
    item: str
    file: str
    printed_items: tuple[str, ...]
    began: float
    ended: float
    exit_code: int | None
    value: str
    """The value of `PARAMETER` in its environment."""


@dataclass(frozen=True)
class BatchRun(RunRecord):
    group: str
    slot: str
    """Its item or node."""
    upstream: str
    rerun_of: str
    business_date: date | None
    created: float
    wait_ended: float | None


@dataclass(frozen=True)
class File:
    """A file that is empty at first, and then grows each second until it is complete."""

    node: str
    path: str
    created: float
    grows: float
    complete: float


@dataclass
class BatchHistory(History):
    """Its jobs, requests, executions and runs have the types of this module."""

    schedules_began: float = 0.0
    schedules_ended: float = 0.0
    files: list[File] = field(default_factory=list)
    holidays: list[tuple[float, frozenset[date]]] = field(default_factory=list)
    """Each version of the business calendar, with the time at which it was saved."""
    healthy: list[float] = field(default_factory=list)
    """The sampled times at which no fault had been active for some seconds."""

    def healthy_seconds(self, since: float, until: float) -> float:
        samples = bisect_left(self.healthy, until) - bisect_left(self.healthy, since)
        return samples * SAMPLE_SECONDS

    def holidays_at(self, time: float) -> frozenset[date]:
        return [days for saved, days in self.holidays if saved <= time][-1]

    def was_paused(self, job: str, since: float, until: float) -> bool:
        pauses = (it for it in self.pauses if it.job in ("", job))
        return any(it.began <= until and since <= it.ended for it in pauses)
