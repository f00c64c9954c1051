"""The history of a simulated batch workload. Like `workflow/history.py`, it has no objects of the product."""

from bisect import bisect_left
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

from tests.simulation.workflow.history import History, Pause, Request, RunRecord

START = datetime(2026, 11, 24, 11, 59, 30, tzinfo=UTC)
DATES = (date(2026, 11, 20), date(2026, 11, 23), date(2026, 11, 24))
"""The Friday before the simulation, and its two business dates."""
WARNING, NOTHING, NO_RETRY, FAILURE = 24, 99, 64, 3
SUCCESS_REASONS = {0: None, WARNING: "warning", NOTHING: "nothing_to_do"}
WORKED = (0, WARNING)
STEADY_SECONDS = 3
SAMPLE_SECONDS = 0.5
SKEW_SECONDS = 0.3
"""The tolerance for times that come from a node's clock."""
NEVER = float("inf")


@dataclass(frozen=True)
class Zone:
    """By default, the business date changes from Monday to Tuesday after 90 simulated seconds."""

    name: str = "UTC"
    day_starts_at: str = "12:01"

    def clock_at(self, time: float) -> datetime:
        return (START + timedelta(seconds=time)).astimezone(ZoneInfo(self.name))

    def date_at(self, time: float) -> date:
        clock = self.clock_at(time)
        return clock.date() - timedelta(days=f"{clock:%H:%M}" < self.day_starts_at)


business_date = Zone().date_at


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
    """A key of `days.RULES`."""
    after_end_seconds: int = 0
    zone: Zone = Zone()
    is_zone_in_schedule: bool = False
    """Whether only its schedule names the zone."""
    has_blackouts: bool = False
    after: str = ""
    joined: tuple[str, ...] = ()
    """The upstream jobs of a join."""
    after_on: str = "success"
    items: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    needs_containers: bool = False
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
    slowness: int = 1
    """A factor for the duration of its script."""
    most_items: int = 5
    """How many items its script prints at most."""
    retries: int = 0
    overlap: str = "skip"
    delivery: str = "at_most_once"
    locks: tuple[str, ...] = ()

    @property
    def upstream(self) -> tuple[str, ...]:
        return (self.after,) if self.after else self.joined

    @property
    def is_group(self) -> bool:
        return bool(self.items or self.nodes or self.takes_items)

    @property
    def takes_new_files(self) -> bool:
        return "*" in self.awaited_file


@dataclass
class BatchRequest(Request):
    """Further kinds are `release`, `kill_group`, `edit` and `freeze`."""

    business_date: date | None = None
    waits: bool = True


@dataclass
class Hold(Pause):
    """A pause or blackout. It is certainly in effect from `confirmed` until `lifted`."""

    confirmed: float = NEVER
    lifted: float = NEVER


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
    wait_end: str | None = field(default=None, kw_only=True)
    """`met`, `released` or `expired`."""
    exit_code: int | None = field(default=None, kw_only=True)
    is_canary: bool = field(default=False, kw_only=True)

    @property
    def had_no_work(self) -> bool:
        return self.reason == "nothing_to_do" or self.exit_code == NOTHING


@dataclass
class File:
    """A file that is empty at first, and then grows each second until it is complete."""

    node: str
    path: str
    created: float
    grows: float
    complete: float
    removed: float = NEVER
    """When it was deleted, or replaced by another `File`."""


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
    outages: list[tuple[float, str]] = field(default_factory=list)
    """The sampled times at which the leader must have known that a node was down, with the node."""
    waits: dict[str, dict[float, float]] = field(default_factory=dict)
    """By run ID, when each of its waits began and was last seen. A run can wait several times."""
    blackouts: list[Hold] = field(default_factory=list)
    open_failures: list[str] = field(default_factory=list)
    """The run IDs on the failure list at the end."""
    warnings: dict[str, list[str]] = field(default_factory=dict)
    """By job, as shown after it was saved."""
    summaries: dict[str, str] = field(default_factory=dict)
    """By workflow run, the last text that was shown for it."""

    def with_upstream(self, name: str) -> list[BatchJob]:
        """Return the job, and all jobs that it depends on directly or through other steps."""
        job = self.jobs[name]
        return [job, *(each for it in job.upstream for each in self.with_upstream(it))]

    def healthy_seconds(self, since: float, until: float) -> float:
        samples = bisect_left(self.healthy, until) - bisect_left(self.healthy, since)
        return samples * SAMPLE_SECONDS

    def holidays_at(self, time: float) -> frozenset[date]:
        return [days for saved, days in self.holidays if saved <= time][-1]

    def was_paused(self, job: str, since: float, until: float) -> bool:
        pauses = (it for it in self.pauses if it.job in ("", job))
        return any(it.began <= until and since <= it.ended for it in pauses)
