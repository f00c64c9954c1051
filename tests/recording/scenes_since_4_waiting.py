"""Runs that wait for other jobs, since feature level 4."""

from datetime import date, timedelta

from croncord.domain.model import WaitCondition
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay
from croncord.state.waiting.commands import (
    BeginWaits,
    ExpireWaits,
    FoundResult,
    PutDateResults,
    ReleaseRun,
    WaitPlan,
)
from croncord.state.waiting.date_results import DateResult
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened

DAY = date(2025, 12, 31)


def _waiting(cluster: Scene, name: str, **fields) -> Run:
    run = cluster.run(cluster.job(name, wait_for=(WaitCondition(job="load"),), **fields))
    days, until = (AwaitedDay(date=DAY, ends_at=cluster.now),), cluster.now + timedelta(seconds=10)
    plan = WaitPlan(run_id=run.id, business_date=DAY, days=days, until=until)
    cluster.do(BeginWaits, plans=(plan,))
    return run


@scene
def a_success_ends_a_wait() -> Scene:
    """The run cannot be assigned after a failure of the upstream job, but can after its success."""
    cluster = Scene()
    load = cluster.job("load")
    run = _waiting(cluster, "report")
    found = FoundResult(job_id=load.id, day=DAY, replaces=DateResult(), result=DateResult())
    cluster.do(PutDateResults, found=(found,))
    for state in (RunState.FAILED, RunState.SUCCEEDED):
        cluster.wait(1)
        cluster.finish(cluster.start(cluster.run(load, business_date=DAY)), state)
        cluster.start(run)
    return cluster


@scene
def a_wait_is_released_or_expires() -> Scene:
    """Each `wait_expired` policy applies, except to a run that was released before."""
    cluster = listened("chat")
    cluster.job("load")
    released = _waiting(cluster, "released")
    runs = [_waiting(cluster, it, wait_expired=it) for it in ("miss", "skip", "run")]
    cluster.do(ReleaseRun, run_id=released.id)
    cluster.wait(10)
    cluster.do(ExpireWaits, run_ids=tuple(run.id for run in (released, *runs)))
    cluster.do(ReleaseRun, run_id=runs[0].id)
    cluster.run(cluster.state.job_named("miss"), is_released=True)
    return cluster
