# Replicated state: CONTRIBUTING.md says how to change it.
"""The jitter of scheduled times."""

from croncord.domain.runs.stable_hash import stable_hash


def jitter_seconds(limit_seconds: int, job_id: str, nominal_ms: int) -> float:
    """Return a deterministic delay in [0, limit), with millisecond resolution."""
    if limit_seconds == 0:
        return 0.0
    return stable_hash(job_id, str(nominal_ms)) % (limit_seconds * 1000) / 1000
