"""The other jobs that have an open failure with the same cause as a run."""

from itertools import islice
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.operations.failures import FailureGroup, FailuresQuery
from croncord.service import Caller, Services
from croncord.service.runs.failures import CurrentFailure

_NAMED: Final = 5


class SameError(NamedTuple):
    named: list[CurrentFailure]
    """One failure of each of the first few jobs."""
    jobs: int
    group: FailureGroup
    """The unacknowledged failures with this cause, or else the acknowledged ones."""


async def same_error(services: Services, caller: Caller, run: Run) -> SameError | None:
    if run.state not in BROKEN_STATES or run.trigger == "trial":
        return None
    cause = cause_of(run).id
    failures = await services.failures.current(caller, (), stale=True)
    same = [it async for it in paced(failures) if it.cause.id == cause]
    others = {it.job.id: it for it in same if it.job.id != run.job_id}
    if not others:
        return None
    query = FailuresQuery(acknowledged=all(it.entry.acknowledgment for it in same))
    (group,) = (await services.failures.grouped(caller, same, query)).items
    return SameError([*islice(others.values(), _NAMED)], len(others), group)
