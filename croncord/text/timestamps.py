# Replicated state: CONTRIBUTING.md says how to change it.
"""Times in ISO 8601 format. Some of the results are stored, so the output must not change."""

from datetime import UTC, datetime


def iso_utc(instant: datetime) -> str:
    """Format a time as the API does: 2026-11-24T10:00:00.000Z."""
    return instant.astimezone(UTC).isoformat(timespec="milliseconds").removesuffix("+00:00") + "Z"


def iso_or_none(instant: datetime | None) -> str | None:
    return None if instant is None else iso_utc(instant)
