# Replicated state: CONTRIBUTING.md says how to change it.
"""The progress of a run's `wait_for` conditions."""

from datetime import date
from typing import Final, Literal

from croncord.domain.model import Instant, Value

WAITING_MAX: Final = 1000
"""Maximum runs of a job with `wait_for` that have not started. The runs of one trigger count once."""

WaitEnd = Literal["met", "released", "expired"]


class AwaitedDay(Value, frozen=True, kw_only=True):
    """A business date of an upstream job."""

    date: date
    ends_at: Instant


class Condition(Value, frozen=True, kw_only=True):
    """One entry of the job's `wait_for`, at the same position."""

    job: str = ""
    """The upstream job's name when the run was created. Redaction removes it."""
    job_id: str = ""
    day: AwaitedDay | None = None
    file: str = ""
    met_at: Instant | None = None
    met_by: str = ""
    """The ID of the upstream run, or the path of the file."""

    @property
    def text(self) -> str:
        if self.file:
            return f"file {self.file}"
        if not self.job:
            return "a job that you cannot access"
        return f"job {self.job} for {self.day.date}" if self.day else f"job {self.job}"


class Wait(Value, frozen=True, kw_only=True):
    conditions: tuple[Condition, ...]
    since: Instant | None = None
    """None until the leader has computed the dates and `until`, which need time zone data."""
    until: Instant | None = None
    end: WaitEnd | None = None
    ended_at: Instant | None = None
    released_by: str = ""

    @property
    def expiry_detail(self) -> str:
        return f"still missing: {', '.join(it.text for it in self.conditions if not it.met_at)}"
