"""A channel that has heard of a problem hears of its end, however it ends."""

import pytest
from msgspec.structs import replace

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.deliveries import CHANNEL_ERRORS
from croncord.state.notifications.outbox import INCIDENTS, MUTES, Mute
from croncord.state.quiet.commands import MuteJob
from tests.support.state.adoption_records import set_adoption

CHANNELS = ("chat", "ops", "pager")


@pytest.mark.parametrize(
    "notify", [Notify(muted=True), Notify(channels=("team",)), Notify(on=("late",))], ids=repr
)
async def test_an_end_does_not_depend_on_later_settings(cluster, notify):
    cluster.fails(cluster.job())
    await cluster.report()
    job = cluster.job(notify=notify)
    await cluster.passes(5)
    run = cluster.succeeds(job)
    await cluster.passes(5)
    assert [cluster.events(it) for it in CHANNELS] == [["failure", "recovery"]] * 3
    assert cluster.received["ops"][-1].run_id == run.id
    assert not INCIDENTS.of(cluster.state)


async def test_a_deletion_ends_the_problem_until_it_is_undone(cluster):
    job = cluster.job()
    cluster.fails(job)
    await cluster.report()
    cluster.do(DeleteJob(at=cluster.now, job_id=job.id))
    assert await cluster.report() == ["job was deleted"]
    end = cluster.received["pager"][-1]
    assert (end.kind, end.job_id, end.reason) == ("recovery", job.id, "deleted")
    assert cluster.do(replace(cluster.put_job(job.spec, job.id), restores=True)).refusal is None
    await cluster.passes(5)
    assert [cluster.events(it) for it in CHANNELS] == [["failure", "recovery", "failure"]] * 3


async def test_a_job_without_the_event_recovery_sends_none(cluster):
    job = cluster.job(notify=Notify(on=("failure",)))
    for step in (cluster.fails, cluster.succeeds):
        step(job)
        await cluster.passes(5)
    assert [cluster.events(it) for it in CHANNELS] == [["failure"]] * 3


async def test_a_problem_that_outlasts_a_mute_is_sent_afterward(cluster):
    broken, repaired = cluster.job("broken"), cluster.job("repaired")
    for job in (broken, repaired):
        MUTES.of(cluster.state)[job.id] = Mute(by="", at=cluster.now)
        cluster.fails(job)
    cluster.succeeds(repaired)
    await cluster.passes(5)
    assert not any(cluster.received.values())
    for job in (broken, repaired):
        cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=False))
    await cluster.report()
    assert [cluster.heard(it) for it in CHANNELS] == [["broken failed (exit code 1)"]] * 3


def set_muted(cluster, how, muted, **fields):
    """Save the job, and mute or unmute it by its definition or by the command."""
    notify = replace(fields.pop("notify", Notify()), muted=muted and how == "definition")
    job = cluster.job(notify=notify, **fields)
    if how == "command":
        cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=muted))
    return job


def conflicts(cluster, job):
    alert = {"has_conflict": True, "alert": "cron runs the entry again"}
    cluster.do(set_adoption(cluster.state, job.id, cluster.now, **alert))


def fails_and_hangs(cluster, job):
    cluster.fails(job)
    cluster.start(job)


SLOW = {"notify": Notify(too_long_seconds=60)}
PROBLEMS = {
    "failed": ({}, lambda cluster, job: cluster.fails(job), "failure"),
    "late": ({"expect_within_seconds": 60}, lambda *_: None, "late"),
    "slow": (SLOW, lambda cluster, job: cluster.start(job), "too_long"),
    "deadline": ({"must_end_by": "1m"}, lambda cluster, job: cluster.start(job), "too_long"),
    "failed, then slow": (SLOW, fails_and_hangs, "failure"),
    "conflict": ({}, conflicts, "adoption_problem"),
}


@pytest.mark.parametrize("how", ["command", "definition"])
@pytest.mark.parametrize("problem", PROBLEMS)
async def test_a_pager_gets_any_problem_that_began_during_a_mute(cluster, how, problem):
    fields, begin, event = PROBLEMS[problem]
    begin(cluster, set_muted(cluster, how, True, **fields))
    await cluster.passes(5)
    assert not any(cluster.received.values())
    set_muted(cluster, how, False, **fields)
    await cluster.passes(5)
    further = ["too_long"] if problem == "failed, then slow" else []
    assert cluster.events("pager") == cluster.events("ops") == [event, *further]
    assert cluster.heard("pager")[0].startswith("job ")


@pytest.mark.parametrize("how", ["command", "definition"])
@pytest.mark.parametrize("problem", ["failed", "late", "conflict"])
async def test_the_end_of_a_mute_repeats_no_alert_from_before_it(cluster, how, problem):
    fields, begin, event = PROBLEMS[problem]
    begin(cluster, cluster.job(**fields))
    for muted in (False, True, False):
        set_muted(cluster, how, muted, **fields)
        await cluster.passes(5)
    assert cluster.events("pager") == [event]


async def test_a_job_that_is_muted_in_both_ways_alerts_when_the_second_mute_ends(cluster):
    job = set_muted(cluster, "definition", True, expect_within_seconds=60)
    cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=True))
    await cluster.passes(5)
    cluster.job(expect_within_seconds=60)
    await cluster.passes(5)
    assert cluster.events("pager") == []
    cluster.do(MuteJob(at=cluster.now, job_id=job.id, muted=False))
    await cluster.passes(5)
    assert cluster.events("pager") == ["late"]


async def test_the_end_of_a_mute_sends_no_failure_below_the_threshold(cluster):
    fields = {"notify": Notify(after_failures=3), "expect_within_seconds": 60}
    cluster.fails(set_muted(cluster, "command", True, **fields))
    await cluster.passes(5)
    set_muted(cluster, "command", False, **fields)
    await cluster.passes(5)
    assert cluster.events("pager") == ["late"]


async def test_an_end_that_was_planned_before_a_new_failure_is_not_sent(cluster):
    cluster.fails(cluster.job())
    await cluster.report()
    cluster.succeeds(cluster.job(notify=Notify(muted=True)))
    [command] = await cluster.planned()
    cluster.fails(cluster.job())
    cluster.do(command)
    await cluster.passes(5)
    assert cluster.events("pager") == ["failure", "failure"]


@pytest.mark.parametrize("steps", [("fails", "succeeds"), ("fails", "succeeds", "fails")])
async def test_a_rejected_event_that_is_overtaken_leaves_the_incident_right(cluster, steps):
    job = cluster.job()
    cluster.rejecting = {"pager"}
    for step in steps[:-1]:
        getattr(cluster, step)(job)
    await cluster.passes(20)
    cluster.rejecting = set()
    getattr(cluster, steps[-1])(job)
    await cluster.passes(30)
    assert cluster.events("pager")[-1] == {"fails": "failure", "succeeds": "recovery"}[steps[-1]]


async def test_an_event_that_a_pager_never_gets_does_not_end_its_errors(cluster):
    job = cluster.job(notify=Notify(on=("failure", "warning")))
    cluster.rejecting = {"pager"}
    cluster.fails(job)
    await cluster.report()
    cluster.rejecting = set()
    cluster.ends(job, "succeeded", Reason.WARNING)
    await cluster.report()
    assert cluster.events("pager") == ["warning"]
    assert "pager" in CHANNEL_ERRORS.of(cluster.state)


async def test_a_job_that_is_no_longer_late_ends_its_incident_and_can_be_late_again(cluster):
    for fields in ({}, {"expect_within_seconds": 86400}, {}):
        cluster.job(**{"expect_within_seconds": 60, **fields})
        await cluster.passes(5)
    assert cluster.events("pager") == ["late", "recovery", "late"]


async def test_killing_a_long_run_ends_its_incident_once(cluster):
    job = cluster.job(notify=Notify(too_long_seconds=60))
    cluster.start(job)
    await cluster.passes(5)
    assert cluster.events("pager") == ["too_long"]
    cluster.complete(job, RunState.KILLED)
    await cluster.report()
    cluster.succeeds(job)
    await cluster.report()
    assert [(it.kind, it.reason) for it in cluster.received["pager"][1:]] == [
        ("recovery", "closed")
    ]
