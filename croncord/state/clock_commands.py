# Replicated state: CONTRIBUTING.md says how to change it.
"""Leader commands for clock corrections and delayed manual runs."""

from typing import ClassVar

from croncord.domain.model import Instant
from croncord.state.command import LeaderCommand, Part


class NextTick(Part, frozen=True, kw_only=True):
    """A job's recomputed next scheduled time."""

    job_id: str
    job_version: int
    next_due: Instant | None
    done: tuple[Instant, ...] = ()
    """Future scheduled times that already ran shortly before the clock was set back."""


class RescheduleJobs(LeaderCommand, frozen=True, kw_only=True, tag="RescheduleJobs"):
    """Revert scheduling decisions for future times after the clock was set back."""

    needs_level: ClassVar[int] = 2

    noticed_at: Instant
    """Identical in all commands for one clock correction."""
    jobs: tuple[NextTick, ...] = ()


class BeginLaterRuns(LeaderCommand, frozen=True, kw_only=True, tag="BeginLaterRuns"):
    """Release delayed manual runs whose start time has arrived."""

    needs_level: ClassVar[int] = 2

    run_ids: tuple[str, ...]
