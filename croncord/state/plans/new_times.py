# Replicated state: CONTRIBUTING.md says how to change it.
"""The scheduled times of a job whose timing a batch sets.

The scheduler continues with the old timing while the batch is prepared and replicated. A single
`next_due` would be outdated for some job of every large batch, so the batch carries several times,
and the first one after those that the scheduler has processed is used.
"""

from msgspec.structs import replace

from croncord.domain.model import Instant, Job
from croncord.state.business_days import JobMove
from croncord.state.command import Part
from croncord.state.jobs import PutJob


class NewTimes(Part, frozen=True, kw_only=True):
    """Replaces the fields of a `PutJob` that depend on the time of the commit."""

    job_id: str
    upcoming: tuple[Instant | None, ...]
    """The first scheduled times in order, followed by None if the schedule ends there."""
    decided_until: Instant | None = None
    calendar_revision: int = 0
    move: JobMove | None = None
    is_exact: bool = False
    """The move is valid only until the scheduler processes another run of the job."""

    def set_in(self, step: PutJob, old: Job | None) -> PutJob | None:
        """Return the step with these times, or None if the scheduler has passed them all."""
        upcoming = self.upcoming
        move = self.move
        if old is not None and old.decided_until is not None and not self.is_exact:
            upcoming = tuple(it for it in upcoming if it is None or it > old.decided_until)
            move = move and replace(move, due=old.next_due)
        if not upcoming:
            return None
        return replace(
            step,
            next_due=upcoming[0],
            decided_until=self.decided_until,
            calendar_revision=self.calendar_revision,
            move=move,
        )
