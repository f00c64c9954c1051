"""`misfire.if_host_was_up`."""

from datetime import timedelta

from msgspec.structs import replace

from croncord.domain.model import Misfire, Target
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.state.runs.missed_times import MISSED_TIMES
from croncord.state.runs.scheduling import (
    CatchUp,
    DecideCatchUps,
    DecideTicks,
    Decision,
    JobDecisions,
)
from tests.recording.scene import Scene, scene


@scene
def missed_times_are_caught_up_once() -> Scene:
    """The missed times become a run or a `host_off` record. A repeated command does nothing."""
    cluster = Scene()
    fields = {"target": Target(nodes=("n1",)), "misfire": Misfire(if_host_was_up=True)}
    for state, reason in ((RunState.PENDING, None), (RunState.SKIPPED, Reason.HOST_OFF)):
        job = cluster.job(state.value, schedule=("* * * * *",), **fields)
        due, ids = job.next_due, {"job_id": job.id, "job_version": job.version}
        missed = Decision(
            run_id=run_id(job.id, due),
            nominal_time=due,
            due_at=due,
            trigger=Trigger.SCHEDULE,
            state=RunState.MISSED,
            reason=Reason.NO_QUORUM,
        )
        ticks = JobDecisions(
            due=due, next_due=due + timedelta(minutes=1), decisions=(missed,), **ids
        )
        cluster.do(DecideTicks, jobs=(ticks,))
        decision = replace(
            missed,
            run_id=run_id(job.id, due, "catch-up"),
            trigger=Trigger.CATCH_UP,
            state=state,
            reason=reason,
        )
        entry = CatchUp(missed=MISSED_TIMES.of(cluster.state)[job.id], decision=decision, **ids)
        for _ in range(2):
            cluster.do(DecideCatchUps, jobs=(entry,))
    return cluster
