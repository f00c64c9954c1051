"""A job's alert is open exactly while the list has one of its problems."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Dependency
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.service.problems.listing import ProblemList
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import PauseJob
from croncord.state.runs.endings import end_run


def listed(cluster, job):
    return [it.summary for it in ProblemList().of_job(cluster.state, job, cluster.now)]


def skip_step(cluster, job, reason=Reason.PAUSED):
    today = cluster.now.date()
    return cluster.ends(job, "skipped", reason, trigger=Trigger.AFTER, business_date=today)


async def test_the_late_failure_of_work_that_has_succeeded_since_gets_its_end(cluster):
    job = cluster.job()
    lost = cluster.ends(job, "lost", Reason.NODE_DOWN, node="n2")
    cluster.succeeds(job)
    await cluster.passes(5)
    assert lost.id in cluster.state.lost
    failed = replace(lost, state=RunState.FAILED, reason=None, exit_code=1)
    end_run(cluster.state, failed, PauseJob(at=cluster.now, job_id=job.id, paused=False))
    await cluster.passes(5)
    assert listed(cluster, job) == []
    assert cluster.events("pager") == ["lost", "recovery", "failure", "recovery"]
    cluster.succeeds(job)
    await cluster.passes(5)
    assert len(cluster.events("pager")) == 4


@pytest.mark.parametrize("reason", [Reason.PAUSED, Reason.CALENDAR, Reason.OUTSIDE_DATES])
async def test_a_skipped_step_is_listed_until_a_success_for_any_date(cluster, reason):
    job = cluster.job(recovery="same_date")
    for _ in range(2):
        skip_step(cluster, job, reason)
        await cluster.passes(5)
        assert listed(cluster, job) == ["skipped"]
        cluster.now += timedelta(days=1)
    cluster.succeeds(job, business_date=cluster.now.date())
    await cluster.passes(5)
    assert listed(cluster, job) == []
    assert cluster.events("pager") == ["missed", "recovery"]


@pytest.mark.parametrize(("reason", "problems"), [(Reason.CALENDAR, 0), (Reason.PAUSED, 1)])
def test_a_calendars_skip_that_no_channel_gets_is_not_listed(cluster, reason, problems):
    cluster.configure(channels=())
    job = cluster.job()
    skip_step(cluster, job, reason)
    assert len(listed(cluster, job)) == problems


def test_a_skip_without_an_alert_is_not_listed(cluster):
    quiet, scheduled = cluster.job("quiet", notify=Notify(on=("failure",))), cluster.job()
    skip_step(cluster, quiet)
    cluster.ends(scheduled, "skipped", Reason.PAUSED, trigger=Trigger.SCHEDULE)
    assert not cluster.state.failures


async def test_an_acknowledgment_covers_the_further_skips_of_a_step(cluster):
    job = cluster.job()
    run = skip_step(cluster, job)
    await cluster.passes(5)
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    skip_step(cluster, job)
    await cluster.passes(300, step=60)
    assert cluster.events("chat") == ["missed"]


@pytest.mark.parametrize("reason", [Reason.PAUSED, Reason.OUTSIDE_DATES])
async def test_a_retired_step_stays_off_the_list_once_it_is_given_up(cluster, reason):
    fields = {"paused": True} if reason is Reason.PAUSED else {"end_at": cluster.now}
    cluster.job("extract")
    job = cluster.job("load", after=(Dependency(job="extract"),), **fields)
    run = skip_step(cluster, job, reason)
    await cluster.passes(5)
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    for _ in range(3):
        cluster.now += timedelta(hours=25)
        await cluster.passes(120, step=60)
        skip_step(cluster, job, reason)
        await cluster.passes(120, step=60)
        assert listed(cluster, job) == []
    assert cluster.events("pager") == ["missed", "recovery"]


def test_the_advice_for_a_skipped_step_does_not_override_its_calendar(cluster):
    job = cluster.job("load")
    skip_step(cluster, job, Reason.CALENDAR)
    (problem,) = ProblemList().of_job(cluster.state, job, cluster.now)
    assert problem.advice == "croncord job why load"


def test_the_failed_rerun_of_a_skipped_step_is_owed_for_its_date(cluster):
    job = cluster.job(recovery="same_date")
    run = skip_step(cluster, job)
    cluster.fails(job, rerun_of=run.id, flow=run.flow_id, business_date=run.business_date)
    cluster.now += timedelta(days=1)
    cluster.succeeds(job, business_date=cluster.now.date())
    assert listed(cluster, job) == ["failed"]
