"""What the checker is told, as plain data. Times are seconds since the first midnight."""

import math
from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

MINUTE, HOUR, DAY = 60, 3600, 86400
NEWEST_LEVEL = 8
PREVIOUS_LEVEL = 7
MARGIN = 5
"""A change this close to a scheduled time may or may not apply to it."""
RESPONSE_SECONDS = 20
"""How long a user waits for a response."""

_NIGHT, _DAILY = 3 * HOUR, range(7)
SCHEDULES = {
    "0 3 * * *": ((_NIGHT,), _DAILY),
    "2 3 * * *": ((_NIGHT + 2 * MINUTE,), _DAILY),
    "0 15 * * *": ((15 * HOUR,), _DAILY),
    "0 3 * * mon,thu": ((_NIGHT,), (0, 3)),
    "0-24/6 0 3 * * *": (range(_NIGHT, _NIGHT + 25, 6), _DAILY),
}
"""Each with its times of day and its days. The first day is a Monday."""


def times_of(schedules, after: float, until: float) -> list[int]:
    found = {
        day * DAY + time
        for times, weekdays in (SCHEDULES[it] for it in schedules if it in SCHEDULES)
        for day in range(int(after // DAY), int(until // DAY) + 1)
        for time in times
        if day % 7 in weekdays
    }
    return sorted(it for it in found if after < it <= until)


def when(time: float) -> str:
    day, seconds = divmod(round(time, 1), DAY)
    return f"day {day:.0f} {seconds // HOUR:02.0f}:{seconds % HOUR // MINUTE:02.0f}:{seconds % MINUTE:04.1f}"


class Violation(NamedTuple):
    promise: str
    rule: str
    text: str


@dataclass(frozen=True)
class Job:
    """What users have asked for."""

    name: str
    schedules: tuple[str, ...]
    scheduled_values: frozenset[str]
    """The values of its parameter that a schedule gives."""
    paused_until: float
    muted_until: float
    """0 without a pause or mute, and infinite without an end."""
    channels: tuple[str, ...]
    after_failures: int
    expected_within: int | None
    may_overlap: bool
    is_heartbeat: bool
    is_every_node: bool
    is_autonomous: bool
    nodes: tuple[str, ...]
    """Those that its target names."""
    upstream: str
    is_adopted: bool
    is_moving: bool
    """It is being adopted or released, so cron can own its times."""
    is_released: bool
    owners: frozenset[str]
    """The nodes that have confirmed that they start it themselves."""

    @property
    def tag(self) -> str:
        return self.name.partition("-")[0]

    @property
    def placement(self) -> object:
        """Where it runs, and who starts it."""
        return self.nodes, self.is_every_node, self.is_autonomous


@dataclass(frozen=True)
class Setup:
    jobs: dict[str, Job] = field(default_factory=dict)
    """By ID."""
    nodes: frozenset[str] = frozenset()
    awaited: frozenset[str] = frozenset()
    """The nodes that have not joined again since a restore."""
    paused_until: float = 0
    default_channels: tuple[str, ...] = ()
    channels_by_tag: dict[str, tuple[str, ...]] = field(default_factory=dict)
    receivers: dict[str, str] = field(default_factory=dict)
    """By channel, the host to which it sends."""


class Start(NamedTuple):
    """What a script did, or what a job elsewhere has reported. Cron's has no `job_id`."""

    job: str
    job_id: str
    run_id: str
    attempt: int
    node: str
    value: str
    time: int | None
    """Its scheduled time; None if a user or another job has started it."""
    began: float
    ended: float
    result: str
    """`succeeded`, `failed`, `timed_out`, `killed`, or `lost` in a power cut."""
    is_autonomous: bool = False

    def __str__(self):
        by = "the script" if self.job_id else "cron's"
        return f"{by} {self.job} on {self.node} at {when(self.began)} ({self.result})"


class Record(NamedTuple):
    run_id: str
    job_id: str
    attempt: int
    node: str
    target: str
    value: str
    time: float
    is_scheduled: bool
    is_backfill: bool
    rerun_of: str
    upstream: str
    state: str
    reason: str
    finished: float


class Problem(NamedTuple):
    key: str
    kind: str
    job_id: str
    is_acknowledged: bool


class Look(NamedTuple):
    """What users see at a quiet moment."""

    problems: list[Problem]
    failures: set[tuple[str, str, str]]
    """The job ID, node and value of each open failure."""
    in_contact: frozenset[str]
    """The nodes that can report to the cluster."""
    receivers: dict
    """By host."""


class Exchange(NamedTuple):
    """An API request, with its response and the commands that it has caused."""

    account: str
    route: str
    request: str
    status: int
    response: str
    commands: str


class Command(NamedTuple):
    """One that the cluster has committed."""

    by: str
    kind: str
    text: str
    """Only of an account's."""


class Acknowledgment(NamedTuple):
    """One without an end time."""

    job: str | None
    """None for all jobs."""
    at: float


class Restore(NamedTuple):
    backup_at: float
    at: float
    catches_up: bool

    def covers(self, time: float) -> bool:
        """Whether its backup knows nothing of that time. A commit takes a moment."""
        return self.backup_at - 1 <= time <= self.at


class History:
    """All that has happened so far."""

    def __init__(self):
        self.setups: list[tuple[float, Setup]] = [(0, Setup())]
        self.scripts: list[Start] = []
        self.elsewhere: list[Start] = []
        """The starts by cron, and the pings."""
        self.records: dict[str, Record] = {}
        self.commands: list[Command] = []
        self.received: dict[str, list[bytes]] = defaultdict(list)
        """By host, all that has arrived over TCP."""
        self.revoked: dict[str, float] = {}
        """By account, when its token was revoked."""
        self.acknowledgments: list[Acknowledgment] = []
        self.resumptions: list[tuple[str, float]] = []
        """Each request that may have resumed a job."""
        self.kills: list[tuple[str, float]] = []
        self.restores: list[Restore] = []
        self.disturbances: dict[str, list[list[float]]] = defaultdict(list)
        """By host, when its daemon was stopped, or had a full disk or a wrong clock."""
        self.contacts: dict[str, list[float]] = defaultdict(list)
        """By host, the quiet moments at which it could report."""
        self.losses: list[tuple[str, float]] = []
        """When a host has lost its active runs, in a power cut or by joining again."""
        self.wipes: list[tuple[str, float]] = []
        self.removals: list[tuple[str, float]] = []
        self.reclaims: list[tuple[str, float]] = []

    @property
    def setup(self) -> Setup:
        return self.setups[-1][1]

    @property
    def starts(self) -> list[Start]:
        return self.scripts + self.elsewhere

    def setup_at(self, time: float) -> Setup:
        return next(setup for at, setup in reversed(self.setups) if at <= max(time, 0))

    def setups_in(self, after: float, until: float) -> list[Setup]:
        return [self.setup_at(after), *(it for at, it in self.setups if after < at <= until)]

    def versions_of(self, job_id: str, after: float, until: float) -> list[Job]:
        return [it.jobs[job_id] for it in self.setups_in(after, until) if job_id in it.jobs]

    def successes(self, job_id: str) -> list[Start]:
        return [it for it in self.starts if it.job_id == job_id and it.result == "succeeded"]

    def gap_at(self, time: float) -> Restore | None:
        return next((it for it in reversed(self.restores) if it.covers(time)), None)

    def absence(self, node: str, time: float) -> tuple[float, float]:
        """Return the host's last contact before that time, and its first one after it."""
        before = (it for it in self.contacts[node] if it < time)
        after = (it for it in self.contacts[node] if it > time)
        return max(before, default=0), min(after, default=math.inf)
