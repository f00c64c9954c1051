"""The other jobs that have an open failure with the same cause as a run."""

from typing import NamedTuple

from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.service import Caller, Services
from croncord.service.auth.redaction import without_hidden_runs
from croncord.service.runs.workflows import run_record
from croncord.web.query import address


class SameError(NamedTuple):
    jobs: int
    path: str
    """The page that lists and reruns the failures with this cause."""


async def same_error(services: Services, caller: Caller, run: Run) -> SameError | None:
    if run.state not in BROKEN_STATES or run.trigger == "trial":
        return None
    state = services.replica.state
    record = run_record(state, services.run_history, run.id)  # masking would change the ID
    cause = cause_of(without_hidden_runs(state, services.run_history, caller, record)).id
    index = services.failures.index
    await index.refresh()
    unacknowledged = await index.jobs_with_cause(caller, cause, acknowledged=False)
    others = unacknowledged | await index.jobs_with_cause(caller, cause, acknowledged=True)
    others.discard(run.job_id)
    if not others:
        return None
    acknowledged = None if unacknowledged else "true"
    return SameError(len(others), address("/failures", {}, group=cause, acknowledged=acknowledged))
