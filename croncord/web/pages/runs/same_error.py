"""The other jobs that have an open failure with the same cause as a run."""

from itertools import islice
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.service import Caller, Services
from croncord.service.runs.failures import CurrentFailure
from croncord.web.query import address

_NAMED: Final = 5


class SameError(NamedTuple):
    named: list[CurrentFailure]
    """The newest failure of each of the first few jobs."""
    jobs: int
    path: str
    """The page that lists and reruns all of them."""


async def same_error(services: Services, caller: Caller, run: Run) -> SameError | None:
    if run.state not in BROKEN_STATES:
        return None
    cause = cause_of(run).id
    by_job: dict[str, CurrentFailure] = {}
    acknowledged = "true"
    async for it in paced(await services.failures.current(caller, (), stale=True)):
        if it.cause.id == cause and it.job.id != run.job_id:
            by_job.setdefault(it.job.id, it)
            if it.entry.acknowledgment is None:
                acknowledged = ""
    if not by_job:
        return None
    path = address("/failures", {}, group=cause, acknowledged=acknowledged)
    return SameError([*islice(by_job.values(), _NAMED)], len(by_job), path)
