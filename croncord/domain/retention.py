# Replicated state: CONTRIBUTING.md says how to change it.
"""The limits on a job's run history, and what counts toward them."""

from collections.abc import Collection, Iterable
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple

import msgspec

from croncord.domain import model
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run

LAST_RUNS: Final = 5
"""The built-in age limit spares this many scheduled times at which a job's runs started."""
Limit = Literal["runs", "days", "bytes"]


class Cutoff(NamedTuple):
    """The time since which a job's history is complete, and the limit that deleted earlier runs."""

    at: datetime
    cause: Limit
    limit: int


class Cutoffs:
    """What retention has deleted on this node. Each run state has its own cutoff."""

    def __init__(self) -> None:
        self.by_job: dict[str, dict[RunState, Cutoff]] = {}
        self.newest = datetime.min.replace(tzinfo=UTC)
        """No cutoff is later."""
        self.unsaved: set[str] = set()

    def of(self, job_id: str, states: Collection[RunState]) -> Cutoff | None:
        known = self.by_job.get(job_id, {}).items()
        return max((cutoff for state, cutoff in known if state in states), default=None)

    def advance(self, job_id: str, states: Iterable[RunState], cutoff: Cutoff) -> None:
        known = self.by_job.get(job_id, {})
        if later := {it: cutoff for it in states if it not in known or known[it].at < cutoff.at}:
            self.by_job[job_id] = known | later
            self.newest = max(self.newest, cutoff.at)
            self.unsaved.add(job_id)

    def forget(self, job_id: str) -> None:
        del self.by_job[job_id]
        self.unsaved.add(job_id)


class RetentionLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Retention limits. The defaults apply if neither the job nor the cluster sets any."""

    days: int = 90
    runs_per_job: int = 1000
    """Applies separately to runs that started and to runs that never started."""
    failures_per_job: int = 100
    """Failed runs that are kept even if newer runs fill `runs_per_job`."""
    bytes_per_job: int = 10 * 1024**3
    """Bytes of logs and artifacts, before compression."""
    has_age_exemptions: bool = True
    """Whether the last runs and those of open failures outlast `days`."""
    exempts_open_failures: bool = True
    """Whether the runs of open failures outlast the limits on runs and bytes."""

    def of(self, override: model.Retention | None) -> "RetentionLimits":
        """Return these limits with a user's overrides, which have no exemptions."""
        if override is None:
            return self
        failures = override.failures
        return RetentionLimits(
            days=override.days or self.days,
            runs_per_job=override.runs or self.runs_per_job,
            failures_per_job=self.failures_per_job if failures is None else failures,
            bytes_per_job=override.bytes or self.bytes_per_job,
            has_age_exemptions=self.has_age_exemptions and override.days is None,
            exempts_open_failures=(
                self.exempts_open_failures and failures is None and override.bytes is None
            ),
        )

    def by_field(self) -> dict[str, int]:
        """Return the limits by the names of a job's `retention` fields."""
        return {
            "days": self.days,
            "runs": self.runs_per_job,
            "failures": self.failures_per_job,
            "bytes": self.bytes_per_job,
        }


def stored_bytes(run: Run) -> int:
    """Return the size of a run's logs, artifacts and input files across all attempts."""
    earlier = sum(attempt.log.bytes + attempt.files.bytes for attempt in run.attempts)
    given = run.given.files.bytes if run.given else 0
    return run.log.bytes + run.files.bytes + earlier + given
