# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands about runs of ticks that lie in the past."""

from typing import Annotated

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.state.command import Command


class Backfill(Command, frozen=True, kw_only=True, tag="Backfill"):
    """Ask for runs of ticks that lie in the past. The same id twice makes them once."""

    job_id: str
    backfill_id: str
    ticks: tuple[Instant, ...]
    environments: Annotated[tuple[dict[str, str], ...], since(2)] = ()
    """For each tick values that parameters have because of its schedule."""
    max_parallel: int = 1
    fire_dependents: bool = False


class CancelBackfill(Command, frozen=True, kw_only=True, tag="CancelBackfill"):
    """End what waits of a backfill, with `kill` also what runs."""

    job_id: str
    backfill_id: str
    kill: bool = False
