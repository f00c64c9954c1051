"""Complete dates, and waits for a job's own previous date."""

from datetime import date, timedelta

from croncord.domain.model import Dependency, Job, WaitCondition
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.runs.backfills import Backfill
from croncord.state.waiting.commands import (
    BeginWaits,
    ExpireWaits,
    FoundResult,
    PutDateResults,
    WaitPlan,
)
from croncord.state.waiting.date_results import date_result
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened

DAY, ONE_DAY = date(2026, 11, 23), timedelta(days=1)
LOAD = (WaitCondition(job="load"),)


def _begin(cluster: Scene, run: Run, upstream: Job, day: date = DAY, **fields) -> Run:
    days = (AwaitedDay(date=day, ends_at=at(0), **fields),)
    plan = WaitPlan(run_id=run.id, business_date=run.business_date or day, days=days, until=at(600))
    cluster.do(BeginWaits, plans=(plan,))
    known = date_result(cluster.state, upstream.id, day)
    found = FoundResult(job_id=upstream.id, day=day, replaces=known, result=known)
    cluster.do(PutDateResults, found=(found,))
    return cluster.look(run.id)


def _run(cluster: Scene, job: Job, state: RunState = RunState.SUCCEEDED, **fields) -> Run:
    cluster.wait(1)
    return cluster.finish(
        cluster.start(cluster.run(job, **{"business_date": DAY, **fields})), state
    )


@scene
def upstream_work_reopens_a_wait_and_its_failure_gives_a_warning() -> Scene:
    """The upstream job is due, then runs again after the assignment, fails and is acknowledged."""
    cluster = listened("chat")
    load = cluster.job("load", after=(Dependency(job="extract"),))
    extract = cluster.job("extract")
    run = cluster.run(cluster.job("report", wait_for=LOAD))
    _begin(cluster, run, load, other_ends=((extract.id, at(90)),))
    _run(cluster, load)
    cluster.tick(extract, state=RunState.SKIPPED)
    run = cluster.assign(run, "n2")
    failed = _run(cluster, extract, RunState.FAILED, fire_dependents=False)
    cluster.claim(run)
    cluster.do(AcknowledgeFailure, job_id=extract.id, run_id=failed.id)
    assert cluster.finish(cluster.start(run)).reason == "warning"
    return cluster


@scene
def an_upstream_time_that_a_pause_skipped_gives_a_warning() -> Scene:
    cluster = listened("chat")
    load = cluster.job("load", after=(Dependency(job="extract"),))
    extract = cluster.job("extract")
    report = cluster.job("report", wait_for=LOAD)
    cluster.tick(extract, state=RunState.SKIPPED, reason=Reason.PAUSED, business_date=DAY)
    _run(cluster, load)
    run = _begin(cluster, cluster.run(report), load)
    assert cluster.finish(cluster.start(run)).reason == "warning"
    return cluster


@scene
def a_failed_time_and_an_expired_wait_give_warnings() -> Scene:
    cluster = listened("chat")
    load = cluster.job("load")
    report = cluster.job("report", wait_for=LOAD, wait_expired="run")
    for state in (RunState.FAILED, RunState.SUCCEEDED):
        cluster.finish(cluster.claim(cluster.tick(load, "n2", business_date=DAY)), state)
    for day in (DAY, DAY - ONE_DAY):
        run = _begin(cluster, cluster.run(report, key=str(day)), load, day)
        cluster.do(ExpireWaits, run_ids=(run.id,))
        assert cluster.finish(cluster.start(run)).reason == "warning"
    return cluster


@scene
def a_backfill_keeps_its_order_and_waits_for_its_own_dates() -> Scene:
    """The third date is met by an earlier run, but starts only after the second has."""
    cluster = Scene()
    job = cluster.job("totals", wait_for=(WaitCondition(job="totals", date="previous"),))
    days = (DAY - 4 * ONE_DAY, DAY - 3 * ONE_DAY, DAY)
    _run(cluster, job, business_date=DAY - ONE_DAY, is_released=True)
    ticks = (at(-180), at(-120), at(-60))
    cluster.do(Backfill, job_id=job.id, backfill_id="b", ticks=ticks, business_dates=days)
    runs = cluster.state.in_order(cluster.state.runs_of_job(job.id))
    for run, day in zip(runs, days, strict=True):
        _begin(cluster, run, job, day - ONE_DAY, is_own=True, is_first=day == days[0])
    assert cluster.start(runs[2]).node is None
    for run in runs:
        assert cluster.finish(cluster.start(run)).did_work
    return cluster
