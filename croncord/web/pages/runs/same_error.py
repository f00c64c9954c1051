"""The other jobs that have an open failure with the same cause as a run."""

from typing import NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.service import Caller, Services
from croncord.web.query import address


class SameError(NamedTuple):
    jobs: int
    path: str
    """The page that lists and reruns the failures with this cause."""


async def same_error(services: Services, caller: Caller, run: Run) -> SameError | None:
    if run.state not in BROKEN_STATES or run.trigger == "trial":
        return None
    cause = cause_of(run).id
    failures = await services.failures.current(caller, (), stale=True)
    same = [it async for it in paced(failures) if it.cause.id == cause]
    others = {it.job.id for it in same} - {run.job_id}
    if not others:
        return None
    acknowledged = "true" if all(it.entry.acknowledgment for it in same) else None
    return SameError(len(others), address("/failures", {}, group=cause, acknowledged=acknowledged))
