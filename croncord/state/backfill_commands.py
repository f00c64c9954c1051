# Replicated state: CONTRIBUTING.md says how to change it.
"""Backfill commands."""

from typing import Annotated

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.state.command import Command


class Backfill(Command, frozen=True, kw_only=True, tag="Backfill"):
    """Request runs for past scheduled times. Idempotent per `backfill_id`."""

    job_id: str
    backfill_id: str
    ticks: tuple[Instant, ...]
    environments: Annotated[tuple[dict[str, str], ...], since(2)] = ()
    """For each scheduled time, the parameter values that its schedule sets."""
    max_parallel: int = 1
    fire_dependents: bool = False


class CancelBackfill(Command, frozen=True, kw_only=True, tag="CancelBackfill"):
    """Cancel a backfill's queued runs and, with `kill`, its running ones."""

    job_id: str
    backfill_id: str
    kill: bool = False
