# Replicated state: CONTRIBUTING.md says how to change it.
"""The delays before a start: jitter, and the wait for a retry."""

from datetime import datetime, timedelta

from croncord.domain.model import Job, Retries
from croncord.domain.runs.record import milliseconds
from croncord.domain.runs.stable_hash import stable_hash


def jitter_seconds(limit_seconds: int, job_id: str, nominal_ms: int) -> float:
    """Return a deterministic delay in [0, limit), with millisecond resolution."""
    if limit_seconds == 0:
        return 0.0
    return stable_hash(job_id, str(nominal_ms)) % (limit_seconds * 1000) / 1000


def with_jitter(job: Job, nominal_time: datetime) -> datetime:
    """Return the earliest start for a scheduled time. The delay stays within `end_at`."""
    seconds = jitter_seconds(job.spec.jitter_seconds, job.id, milliseconds(nominal_time))
    delay = timedelta(seconds=seconds)
    end_at = job.spec.end_at
    if end_at is not None and nominal_time < end_at:
        delay %= end_at - nominal_time
    return nominal_time + delay


def retry_delay_seconds(retries: Retries, failed_attempt: int) -> float | None:
    """Return the delay before the next attempt, or None if no retries are left."""
    if failed_attempt > retries.count:
        return None
    delay = retries.delay_seconds * retries.backoff ** (failed_attempt - 1)
    return min(delay, float(retries.max_delay_seconds))
