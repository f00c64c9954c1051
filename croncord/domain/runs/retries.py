# Replicated state: CONTRIBUTING.md says how to change it.
"""The delay before a retry."""

from croncord.domain.model import Retries


def retry_delay_seconds(retries: Retries, failed_attempt: int) -> float | None:
    """Return the delay before the next attempt, or None if no retries are left."""
    if failed_attempt > retries.count:
        return None
    delay = retries.delay_seconds * retries.backoff ** (failed_attempt - 1)
    return min(delay, float(retries.max_delay_seconds))
