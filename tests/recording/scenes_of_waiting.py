"""Runs that wait for other jobs."""

from datetime import date, timedelta

from croncord.domain.model import ForEach, JobSpec, Rollout, WaitCondition
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.jobs import PutJob
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.waiting.commands import (
    BeginWaits,
    ExpireWaits,
    FoundResult,
    PutDateResults,
    ReleaseRun,
    WaitPlan,
)
from croncord.state.waiting.date_results import DateResult
from tests.recording.scene import MINUTE, Scene, at, scene
from tests.recording.scenes_of_edge_cases import add_requester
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


@scene
def jobs_cannot_wait_for_each_other() -> Scene:
    cluster = Scene()
    cluster.job("load")
    cluster.job("report", wait_for=(WaitCondition(job="load"),))
    spec = JobSpec(name="load", script="true\n", wait_for=(WaitCondition(job="report"),))
    assert (
        cluster.do(PutJob, job_id="id-load", spec=spec, next_due=None).refusal.field == "wait_for"
    )
    return cluster


@scene
def a_delayed_run_waits_for_the_edited_conditions_unless_it_was_released() -> Scene:
    cluster = Scene()
    add_requester(cluster)
    job, due = cluster.job("load", wait_for=(WaitCondition(file="/in/a"),)), cluster.now + MINUTE
    waits = cluster.run(job, "waits", run_at=due)
    released = cluster.run(job, "released", run_at=due, is_released=True)
    cluster.job("load", wait_for=(WaitCondition(file="/in/b"),))
    cluster.wait(60)
    cluster.do(BeginLaterRuns, run_ids=(waits.id, released.id))
    assert [it.file for it in cluster.look(waits.id).wait.conditions] == ["/in/b"]
    assert not cluster.state.open_runs[released.id].is_waiting
    return cluster


@scene
def waits_and_turns_restart_when_the_clock_is_set_back() -> Scene:
    cluster = Scene()
    cluster.job("load")
    waits, released = _waiting(cluster, "waits"), _waiting(cluster, "released")
    cluster.do(ReleaseRun, run_id=released.id)
    items = ForEach(items=("a", "b"))
    member = cluster.run(cluster.job("group", for_each=items, rollout=Rollout(batch=1)))
    cluster.now = at(-3600)
    cluster.do(RescheduleJobs, noticed_at=cluster.now)
    assert cluster.look(waits.id).wait.since is None
    assert cluster.look(released.id).wait.ended_at == cluster.now
    assert cluster.look(member.id).turn.given_at == cluster.now
    return cluster
