"""The limits on a job's run history, and what counts toward them."""

import msgspec

from croncord.domain import model
from croncord.domain.runs.record import Run


class RetentionLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Retention limits. The defaults apply to a job that sets none."""

    days: int = 90
    runs_per_job: int = 1000
    """Applies separately to runs that started and to runs that never started."""
    failures_per_job: int = 100
    """Failed runs that are kept even if newer runs fill `runs_per_job`."""
    bytes_per_job: int = 10 * 1024**3
    """Bytes of logs and artifacts, before compression."""

    def of(self, override: model.Retention | None) -> "RetentionLimits":
        """Return these limits with a job's overrides applied."""
        if override is None:
            return self
        failures = override.failures
        return RetentionLimits(
            days=override.days or self.days,
            runs_per_job=override.runs or self.runs_per_job,
            failures_per_job=self.failures_per_job if failures is None else failures,
            bytes_per_job=override.bytes or self.bytes_per_job,
        )


def stored_bytes(run: Run) -> int:
    """Return the size of a run's logs, artifacts and input files across all attempts."""
    earlier = sum(attempt.log.bytes + attempt.files.bytes for attempt in run.attempts)
    given = run.given.files.bytes if run.given else 0
    return run.log.bytes + run.files.bytes + earlier + given
