"""Helpers for building API responses."""

from datetime import datetime

from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.operations import Json

Rows = list[Json]


def iso(instant: datetime | None) -> str | None:
    return None if instant is None else iso_utc(instant)
