"""The incidents of the simulated year, and the runs and problems that the manual promises for them.

Day 0 is the first Monday of a year. No incident depends on the date that this is.
"""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from typing import NamedTuple
from zoneinfo import ZoneInfo

from tests.soak.year.jobs import JOBS, RETRY_SECONDS, ZONE, Job

MINUTE, HOUR, DAY = 60, 3600, 86_400
YEAR_DAYS = 365

_INCIDENTS = (
    ("database", "9 02:25", "9 02:33"),  # a retry succeeds, so there is no problem
    ("database", "15 12:00", "17 12:00"),
    ("mirror", "30 10:00", "51 10:00"),
    ("hang", "62 03:35", "62 04:00"),
    ("server", "74 18:30", "77 06:45"),
    ("pause", "100 10:00", "103 10:00"),
    ("crash", "114 03:59", "114 04:05"),  # the last restart; the run survives it
    ("heartbeat", "128 12:00", "131 12:00"),
    ("chat", "142 08:00", "142 20:00"),
    ("mirror", "142 10:00", "143 10:00"),
    ("database", "316 12:00", "318 12:00"),
)
_PROBLEMS = (
    ("failure", "db-dump", "16 02:40", "18 02:30"),
    ("failure", "clear-sessions", "17 05:00", "21 05:00"),
    ("failure", "uploads-sync", "30 12:15", "51 12:15", "32 10:00"),
    ("failure", "db-vacuum", "62 03:50", "69 03:40"),
    ("failure", "uploads-sync", "77 06:45", "77 06:45"),  # its catch-up run succeeds
    ("failure", "db-dump", "77 06:45", "78 02:30"),
    ("failure", "clear-sessions", "77 06:45", "80 05:00"),
    ("failure", "rotate-logs", "77 06:45", "78 00:15"),
    ("failure", "db-vacuum", "77 06:45", "83 03:40"),
    ("late", "nas-backup", "77 06:45", "77 22:00"),
    ("late", "nas-backup", "128 22:30", "131 22:00"),
    ("failure", "uploads-sync", "142 12:15", "143 12:15"),
    ("channel", "the channel chat", "142 12:15", "142 20:00"),
    ("failure", "db-dump", "317 02:40", "319 02:30"),
    ("failure", "clear-sessions", "318 05:00", "322 05:00"),
)


class Incident(NamedTuple):
    kind: str
    begins: float
    ends: float


class Problem(NamedTuple):
    kind: str
    name: str
    begins: float
    ends: float
    acknowledged: float = float("inf")


class Attempt(NamedTuple):
    starts: float
    result: str
    """`succeeded`, `failed`, or `unfinished` for a script that was killed."""


class Run(NamedTuple):
    job: str
    due: float
    state: str
    attempts: tuple[Attempt, ...] = ()
    trigger: str = "schedule"


def local(instant: float) -> datetime:
    return datetime.fromtimestamp(instant, ZoneInfo(ZONE))


class Diary:
    """All times are Unix times."""

    def __init__(self, year: int, days: int) -> None:
        self.first_day = date(year, 1, 1) + timedelta(-date(year, 1, 1).weekday() % 7)
        self.begins, self.ends = self.at(0, "00:00"), self.at(days, "00:00")
        self.incidents = [Incident(kind, *self._times(it)) for kind, *it in _INCIDENTS]
        self.problems = [Problem(kind, name, *self._times(it)) for kind, name, *it in _PROBLEMS]
        self.inspections = [self.at(day, "13:00") for day in range(days)]
        self.runs = sorted(self._runs(days), key=lambda it: it.due)

    def at(self, day: int, clock: str) -> float:
        """A repeated time is its first occurrence, and a skipped one the end of the gap."""
        wall = datetime.combine(self.first_day + timedelta(day), time.fromisoformat(clock))
        while local(wall.replace(tzinfo=ZoneInfo(ZONE)).timestamp()).replace(tzinfo=None) != wall:
            wall += timedelta(minutes=1)
        return wall.replace(tzinfo=ZoneInfo(ZONE)).timestamp()

    def label(self, instant: float) -> str:
        day = (local(instant).date() - self.first_day).days
        return f"day {day} ({local(instant):%a %F %T})"

    def incident(self, kind: str, instant: float) -> Incident | None:
        found = (it for it in self.incidents if it.begins <= instant < it.ends)
        return next((it for it in found if it.kind == kind), None)

    def _times(self, texts: list[str]) -> list[float]:
        return [self.at(int(day), clock) for day, clock in map(str.split, texts)]

    def _runs(self, days: int) -> Iterator[Run]:
        for day in range(days):
            for job in JOBS:
                for clock in job.times if job.runs_on(self.first_day + timedelta(day)) else ():
                    yield (run := self._run(job, self.at(day, clock)))
                    if job.name == "db-dump" and run.state == "succeeded":
                        yield Run("dump-check", run.due, run.state, run.attempts[-1:], "after")
                    elif job.name == "db-dump":
                        yield Run("dump-check", run.due, "skipped", (), "after")

    def _run(self, job: Job, due: float) -> Run:
        outage = self.incident("server", due)
        if job.name == "nas-backup":
            attempts = () if self.incident("heartbeat", due) else (Attempt(due, "succeeded"),)
            return Run(
                job.name, due, "succeeded" if attempts and not outage else "missed", attempts
            )
        if outage and outage.ends - due < HOUR:
            return Run(job.name, due, "succeeded", (Attempt(outage.ends, "succeeded"),), "catch_up")
        if outage:
            return Run(job.name, due, "missed")
        if job.name == "clear-sessions" and self.incident("pause", due):
            return Run(job.name, due, "skipped")
        if job.needs == "database" and self.incident("hang", due):
            return Run(job.name, due, "timed_out", (Attempt(due, "unfinished"),))
        attempts = ()
        for number in range(1 + job.fields.get("retries", {}).get("count", 0)):
            starts = due + number * RETRY_SECONDS
            result = "failed" if self.incident(job.needs, starts) else "succeeded"
            attempts += (Attempt(starts, result),)
            if result == "succeeded":
                break
        return Run(job.name, due, result, attempts)
