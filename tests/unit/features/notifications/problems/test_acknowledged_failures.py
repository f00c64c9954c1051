"""An acknowledgment silences a failure. Only work that no schedule repeats is given up."""

from datetime import date, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Parameter
from croncord.domain.notifications.text import payload
from croncord.domain.runs.lifecycle import Trigger
from croncord.scheduler.pause_ends import due_ends
from croncord.service.problems.listing import ProblemList
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.failures.giving_up import would_give_up
from croncord.state.jobs import PauseJob
from croncord.state.notifications.outbox import INCIDENTS
from croncord.state.notifications.reports import AcknowledgeProblem
from tests.support.builders import NOON
from tests.support.state.alert_cluster import after

DAY = 24 * 60
WEEKLY, DAILY = "0 3 * * 0", "0 3 * * *"
GIVEN_UP = "job had failed, and that work was given up"
FULL = {"MODE": "full"}
MODE = Parameter(name="MODE", default="incremental")
MODE_BY_DAY = Parameter(name="MODE", default="incremental", by_schedule={WEEKLY: "full"})


def acknowledge(cluster, run, **terms):
    command = AcknowledgeFailure(at=cluster.now, job_id=run.job_id, run_id=run.id, **terms)
    assert cluster.do(command).refusal is None


async def acknowledged_failure(cluster, job, **fields):
    run = cluster.fails(job, **fields)
    await cluster.report()
    acknowledge(cluster, run)
    return run


def listed(cluster, job):
    """Return each problem's kind, and whether it is acknowledged."""
    problems = ProblemList().of_job(cluster.state, cluster.state.jobs[job.id], cluster.now)
    return [(it.kind, it.acknowledgment is not None) for it in problems]


def pause(cluster, job, **fields):
    cluster.now += timedelta(seconds=1)
    cluster.do(PauseJob(at=cluster.now, by="user:ada", job_id=job.id, **{"paused": True} | fields))


def reach_end_times(cluster):
    command, _next_end = due_ends(cluster.state, cluster.facts())
    if command is not None:
        cluster.do(command)


def add_dump(cluster, name="job", **fields):
    spec = cluster.add_job(name, DAILY, **fields).spec
    spec = replace(spec, schedule=(DAILY, WEEKLY), parameters=(MODE_BY_DAY,))
    return cluster.do(cluster.put_job(spec, f"id-{name}")).value


async def test_a_weekly_backup_stays_listed_until_it_succeeds(cluster):
    job = cluster.add_job("job", WEEKLY)
    await acknowledged_failure(cluster, job)
    for _ in range(3):
        assert await cluster.passes(7 * DAY, step=6 * 60) == []
        assert listed(cluster, job) == [("failure", True)]
        cluster.fails(job)
        assert await cluster.report() == []
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]
    assert cluster.heard("pager")[-1] == "job recovered"
    assert listed(cluster, job) == []


async def test_an_old_failure_of_a_monthly_job_stays_listed(cluster):
    job = cluster.add_job("job", "0 3 1 * *")
    run = cluster.fails(job)
    await cluster.passes(2 * DAY, step=DAY)
    acknowledge(cluster, run)
    assert listed(cluster, job) == [("failure", True)]


async def test_an_incremental_dump_does_not_recover_the_full_one(cluster):
    job = add_dump(cluster)
    await acknowledged_failure(cluster, job, environment=FULL)
    cluster.succeeds(job)
    assert await cluster.passes(3 * DAY, step=DAY) == []
    assert cluster.events("pager") == cluster.events("ops") == ["failure"]
    assert listed(cluster, job) == [("failure", True)]
    cluster.succeeds(job, environment=FULL)
    assert await cluster.report() == ["job recovered"]
    assert cluster.events("pager") == ["failure", "recovery"]


@pytest.mark.parametrize("ends_by", ["time", "success of other work"])
async def test_work_that_is_given_up_ends_once_on_all_channels(cluster, ends_by):
    job = cluster.add_job("job", DAILY, parameters=(MODE,))
    await acknowledged_failure(cluster, job, environment=FULL)
    assert await cluster.passes(DAY - 60, step=60) == []
    assert listed(cluster, job) == [("failure", True)]
    if ends_by != "time":
        cluster.succeeds(job)
    await cluster.passes(120, step=60)
    assert listed(cluster, job) == []
    assert not INCIDENTS.of(cluster.state)
    cluster.succeeds(job)
    await cluster.passes(DAY, step=60)
    for channel in ("chat", "ops", "pager"):
        assert cluster.heard(channel)[1:] == [GIVEN_UP]
    sent = payload("id", cluster.received["ops"][-1], cluster_id="", url="")
    assert sent["end_reason"] == "given_up"


async def test_given_up_work_that_succeeds_after_all_has_recovered(cluster):
    job = cluster.job()
    await acknowledged_failure(cluster, job)
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]
    assert cluster.heard("pager")[-1] == "job recovered"


async def test_a_later_failure_recovers_although_earlier_work_was_given_up(cluster):
    job = cluster.job(parameters=(MODE,))
    await acknowledged_failure(cluster, job, environment=FULL)
    await cluster.passes(3 * DAY, step=DAY)
    cluster.fails(job)
    await cluster.report()
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]
    assert cluster.heard("pager")[-1] == "job recovered"


async def test_the_same_error_after_the_end_needs_attention_again(cluster):
    job = cluster.job()
    await acknowledged_failure(cluster, job)
    await cluster.passes(3 * DAY, step=DAY)
    cluster.fails(job)
    assert listed(cluster, job) == [("failure", False)]
    assert len(await cluster.report()) == 1
    assert cluster.events("pager") == ["failure", "recovery", "failure"]


async def test_an_undo_after_the_end_opens_the_incident_again(cluster):
    job = cluster.job()
    run = await acknowledged_failure(cluster, job)
    assert await cluster.passes(25 * 60, step=25 * 60) == [(25 * 60, GIVEN_UP)]
    acknowledge(cluster, run, undo=True)
    assert await cluster.report() == ["job failed (exit code 1)"]
    cluster.succeeds(job)
    await cluster.report()
    assert cluster.events("pager") == ["failure", "recovery"] * 2


async def test_a_given_up_date_stays_listed_until_its_job_works_again(cluster):
    job = cluster.add_job("job", WEEKLY, recovery="same_date")
    await acknowledged_failure(cluster, job, trigger=Trigger.SCHEDULE, business_date=NOON.date())
    assert await cluster.passes(7 * DAY, step=DAY) == []
    assert listed(cluster, job) == [("failure", True)]
    cluster.succeeds(job, business_date=cluster.now.date())
    assert await cluster.report() == [GIVEN_UP]


async def test_a_given_up_date_of_the_full_dump_outlasts_the_incremental_ones(cluster):
    job = add_dump(cluster, recovery="same_date")
    scheduled = {"trigger": Trigger.SCHEDULE, "business_date": NOON.date()}
    await acknowledged_failure(cluster, job, environment=FULL, **scheduled)
    cluster.now += timedelta(days=2)
    cluster.succeeds(job, business_date=cluster.now.date())
    assert await cluster.report() == []
    assert listed(cluster, job) == [("failure", True)]
    cluster.succeeds(job, environment=FULL, business_date=cluster.now.date())
    assert await cluster.report() == [GIVEN_UP]


def a_step(cluster, on="success"):
    add_dump(cluster, "first")
    cluster.job("second", after=after("first"))
    return cluster.job(after=after("second", on=on), parameters=(MODE,))


@pytest.mark.parametrize(
    ("make", "fields", "is_repeated"),
    [
        (lambda it: it.job(), {}, False),
        (lambda it: it.job(expect_within_seconds=3600), {}, True),
        (lambda it: it.add_job("job", "@after-end 5m"), {}, True),
        (lambda it: it.add_job("job", DAILY, end_at=NOON + timedelta(hours=1)), {}, False),
        (lambda it: it.add_job("job", DAILY), {"environment": {"DEBUG": "1"}}, False),
        (lambda it: it.add_job("job", DAILY, recovery="any_success"), {"environment": FULL}, True),
        (add_dump, {"environment": {"MODE": "other"}}, False),
        (add_dump, {"business_date": date(2020, 1, 1), "is_date_given": True}, False),
        (a_step, {}, True),
        (a_step, {"environment": FULL}, True),
        (lambda it: a_step(it, on="failure"), {}, False),
    ],
)
def test_which_work_a_schedule_repeats(cluster, make, fields, is_repeated):
    run = cluster.fails(make(cluster), **fields)
    failure = cluster.state.failures.of_run(run.id)
    assert would_give_up(cluster.state, failure, cluster.now) is not is_repeated


async def test_a_later_pause_gives_nothing_up_until_the_user_acknowledges_again(cluster):
    job = cluster.add_job("job", WEEKLY)
    run = await acknowledged_failure(cluster, job)
    pause(cluster, job)
    assert await cluster.passes(3 * DAY, step=DAY) == []
    assert listed(cluster, job) == [("failure", True)]
    acknowledge(cluster, run)
    assert await cluster.report() == [GIVEN_UP]
    pause(cluster, job, paused=False)
    cluster.fails(job)
    assert listed(cluster, job) == [("failure", False)]
    assert len(await cluster.report()) == 1


async def test_a_resumed_job_that_fails_again_within_a_day_stays_listed(cluster):
    job = cluster.add_job("job", WEEKLY)
    run = cluster.fails(job)
    pause(cluster, job)
    acknowledge(cluster, run)
    pause(cluster, job, paused=False)
    cluster.fails(job)
    cluster.now += timedelta(days=3)
    assert listed(cluster, job) == [("failure", True)]


async def test_neither_an_edit_nor_a_note_gives_up_what_was_only_silenced(cluster):
    job = cluster.add_job("job", WEEKLY)
    run = await acknowledged_failure(cluster, job)
    cluster.job()
    acknowledge(cluster, run, note="no schedule for now")
    assert await cluster.passes(3 * DAY, step=DAY) == []
    assert listed(cluster, job) == [("failure", True)]


def test_a_note_keeps_the_end_time(cluster):
    run, until = cluster.fails(cluster.job()), cluster.now + timedelta(days=3)
    acknowledge(cluster, run, until=until)
    acknowledge(cluster, run, note="ticket 5")
    known = cluster.state.failures.of_run(run.id).acknowledgment
    assert (known.until, known.note) == (until, "ticket 5")


@pytest.mark.parametrize("is_automatic", [False, True])
async def test_a_timed_or_automatic_pause_gives_nothing_up(cluster, is_automatic):
    job = cluster.add_job("job", WEEKLY, pause_after_failures=1 if is_automatic else None)
    run = cluster.fails(job, trigger=Trigger.SCHEDULE)
    if not is_automatic:
        pause(cluster, job, until=cluster.now + timedelta(days=30))
    assert cluster.state.jobs[job.id].spec.paused
    acknowledge(cluster, run)
    cluster.now += timedelta(days=3)
    assert ("failure", True) in listed(cluster, job)


async def test_an_acknowledgment_for_a_time_gives_nothing_up_and_ends(cluster):
    job = cluster.job(parameters=(MODE,))
    run = cluster.fails(job, environment=FULL)
    await cluster.report()
    acknowledge(cluster, run, until=cluster.now + timedelta(days=3))
    cluster.succeeds(job)
    assert not cluster.state.failures.of_run(run.id).is_waived
    assert await cluster.passes(3 * DAY - 1, step=3 * DAY - 1) == []
    cluster.restart()
    reach_end_times(cluster)
    assert listed(cluster, job) == [("failure", True)]
    cluster.now += timedelta(minutes=1)
    reach_end_times(cluster)
    assert listed(cluster, job) == [("failure", False)]
    assert len(await cluster.report()) == 1
    assert cluster.events("pager") == ["failure"]


async def test_the_acknowledgment_of_another_problem_ends_too(cluster):
    job = cluster.job(expect_within_seconds=60)
    await cluster.passes(2)
    (late,) = ProblemList().of_job(cluster.state, job, cluster.now)
    until = cluster.now + timedelta(hours=5)
    cluster.do(
        AcknowledgeProblem(at=cluster.now, key=late.key, occurrence=late.occurrence, until=until)
    )
    assert due_ends(cluster.state, cluster.facts()) == (None, until)
    assert await cluster.passes(5 * 60, step=60) == []
    reach_end_times(cluster)
    assert listed(cluster, job) == [("late", False)]
    assert len(await cluster.report()) == 1


async def test_an_acknowledgment_for_any_error_covers_the_job_until_it_succeeds(cluster):
    job = cluster.add_job("job", DAILY, parameters=(MODE,))
    run = cluster.fails(job, "ERROR: cannot reach host alpha", environment=FULL)
    await cluster.report()
    acknowledge(cluster, run, any_error=True)
    cluster.fails(job, "ERROR: cannot write /var/tmp/dump.kQzRwa", environment=FULL)
    cluster.fails(job, "ERROR: out of memory")
    assert await cluster.passes(3 * DAY, step=DAY) == []
    assert listed(cluster, job) == [("failure", True)]
    cluster.succeeds(job)
    cluster.fails(job, "ERROR: the disk is full", environment=FULL)
    assert listed(cluster, job) == [("failure", True)]
    cluster.fails(job, "ERROR: out of memory")
    assert listed(cluster, job) == [("failure", False)]


@pytest.mark.parametrize(
    ("error", "lasts"), [("ERROR: lost 9 rows", True), ("ERROR: corrupt", False)]
)
def test_an_acknowledgment_lasts_while_the_error_does(cluster, error, lasts):
    job = cluster.add_job("job", "0 3 1 * *")
    run = cluster.fails(job, "ERROR: lost 7 rows")
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    cluster.fails(job, error)
    [failure] = cluster.state.failures.of_job(job.id)
    assert (failure.acknowledgment is not None) == lasts
