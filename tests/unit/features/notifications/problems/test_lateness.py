"""Only a success ends lateness, and paused time does not count. The tests begin at noon."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import JobSpec
from croncord.domain.notifications.lateness import PAUSES_MAX
from croncord.domain.notifications.model import AlertState, Notify
from croncord.features.notifications.alerts.missed_pings import MissedPings
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.notifier import alarms
from croncord.service.problems.listing import ProblemList
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.reports import AcknowledgeProblem
from tests.support.builders import NOON
from tests.support.state.adoption_records import set_adoption
from tests.unit.state.notifications.test_alerts_after_restore import back_up, restore

HOUR, MINUTE, SECOND = timedelta(hours=1), timedelta(minutes=1), timedelta(seconds=1)
TWO_HOURS = {"expect_within_seconds": 7200}
KINDS = {
    "manual": {"schedule": ("@manual",), **TWO_HOURS},
    "scheduled": {"schedule": ("0 * * * *",), **TWO_HOURS},
    "after end": {"schedule": ("@after-end 1h",), **TWO_HOURS},
    "period": {"schedule": ("@manual",), "heartbeat": True, **TWO_HOURS},
    "ping schedule": {"schedule": ("0 * * * *",), "heartbeat": True},
}
"""Each is late after two hours."""
DAILY = {
    "scheduled": {"schedule": ("0 3 * * *",), "expect_within_seconds": 25 * 3600},
    "ping schedule": {"schedule": ("0 3 * * *",), "heartbeat": True},
}


def save(cluster, fields, *, restores=False, **changes):
    fields = fields | changes
    spec = JobSpec(name="job", script="" if fields.get("heartbeat") else "true\n", **fields)
    outcome = cluster.do(replace(cluster.put_job(spec, "id-job"), restores=restores))
    assert outcome.refusal is None
    skip_scheduled_runs(cluster)
    return outcome.value


def skip_scheduled_runs(cluster):
    """No scheduler runs here, and a due time that stays undecided would look like an outage."""
    cluster.state.put_job(replace(cluster.state.jobs["id-job"], next_due=None))


def stop(cluster, how, fields):
    if how == "edit":
        save(cluster, fields, paused=True)
    elif how == "deletion":
        cluster.do(DeleteJob(at=cluster.now, job_id="id-job"))
    else:
        cluster.do(PauseJob(at=cluster.now, job_id="id-job", paused=True))


def go_on(cluster, how, fields):
    if how == "pause":
        cluster.do(PauseJob(at=cluster.now, job_id="id-job", paused=False))
        skip_scheduled_runs(cluster)
    else:
        save(cluster, fields, restores=how == "deletion")


def pause(cluster, begin, length):
    cluster.now = begin
    stop(cluster, "pause", {})
    cluster.now += length
    go_on(cluster, "pause", {})


def problem(cluster):
    found = ProblemList().of_job(cluster.state, cluster.state.jobs["id-job"], cluster.now)
    return next((it for it in found if it.kind == "late"), None)


async def becomes_late(cluster, time):
    cluster.now = time - SECOND
    await cluster.report()
    assert problem(cluster) is None
    cluster.now = time + SECOND
    await cluster.report()
    assert problem(cluster) is not None


async def late_job(cluster, fields):
    job = save(cluster, fields)
    await becomes_late(cluster, NOON + 2 * HOUR)
    return job


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("how", ["pause", "edit"])
async def test_a_late_job_stays_late_and_acknowledged_through_a_pause(cluster, kind, how):
    job = await late_job(cluster, KINDS[kind])
    late = problem(cluster)
    cluster.do(AcknowledgeProblem(at=cluster.now, key=late.key, occurrence=late.occurrence))
    for step in (stop, go_on):
        step(cluster, how, KINDS[kind])
        await cluster.passes(180, step=60)
        assert problem(cluster).acknowledgment
    assert cluster.events("pager") == cluster.events("chat") == ["late"]
    cluster.succeeds(job)
    await cluster.passes(60, step=20)
    assert cluster.events("pager") == cluster.events("chat") == ["late", "recovery"]
    assert cluster.state.watches[job.id].timer is None


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("how", ["pause", "edit", "deletion"])
async def test_the_time_before_a_pause_counts_and_the_pause_does_not(cluster, kind, how):
    save(cluster, KINDS[kind])
    cluster.now += 90 * MINUTE
    stop(cluster, how, KINDS[kind])
    await cluster.passes(600, step=200)
    go_on(cluster, how, KINDS[kind])
    cluster.restart()
    await becomes_late(cluster, NOON + 12 * HOUR)
    assert [(it.kind, it.since) for it in cluster.received["pager"]] == [("late", NOON)]


async def test_the_leader_notices_a_pause_after_it_has_computed_the_time(cluster):
    save(cluster, DAILY["ping schedule"])
    expectations = Expectations()

    def look():
        return alarms(cluster.state, cluster.now, expectations, cluster.deadlines, term=1, by="")

    cluster.now += 2 * HOUR
    assert look() is None
    pause(cluster, NOON + 14 * HOUR, 3 * HOUR)
    assert look() is None


@pytest.mark.parametrize("kind", KINDS)
async def test_undoing_a_deletion_sends_the_alert_again(cluster, kind):
    job = await late_job(cluster, KINDS[kind] | {"notify": Notify(after_failures=3)})
    cluster.fails(job)
    for step in (stop, go_on):
        step(cluster, "deletion", KINDS[kind] | {"notify": Notify(after_failures=3)})
        await cluster.passes(5)
    assert cluster.events("pager") == ["late", "recovery", "late"]
    assert cluster.heard("pager")[0] == cluster.heard("pager")[-1]
    assert cluster.heard("chat")[1] == "job was deleted"
    assert "is late" in cluster.heard("chat")[2]


async def test_a_success_during_a_deletion_ends_lateness(cluster):
    run = cluster.start(await late_job(cluster, KINDS["manual"]))
    stop(cluster, "deletion", {})
    cluster.finish(run)
    go_on(cluster, "deletion", KINDS["manual"])
    await becomes_late(cluster, cluster.now + 2 * HOUR)


@pytest.mark.parametrize("kind", DAILY)
async def test_a_scheduled_time_in_a_pause_is_not_expected(cluster, kind):
    job = save(cluster, DAILY[kind])
    cluster.now += 15 * HOUR
    cluster.succeeds(job)
    pause(cluster, NOON + 38 * HOUR, 2 * HOUR)
    pause(cluster, NOON + 48 * HOUR, MINUTE)
    await becomes_late(cluster, NOON + 64 * HOUR)


@pytest.mark.parametrize(
    "fields",
    [*DAILY.values(), KINDS["period"] | {"expect_within_seconds": 26 * 3600}],
    ids=[*DAILY, "period"],
)
@pytest.mark.parametrize("hour", [3, 9])
async def test_a_daily_minute_of_pause_hides_nothing(cluster, fields, hour):
    save(cluster, fields)
    for day in range(2):
        pause(cluster, NOON + (12 + 24 * day + hour) * HOUR - 30 * SECOND, MINUTE)
    await cluster.passes(720, step=720)
    assert cluster.events("pager") == ["late"]


async def test_many_pauses_keep_the_state_small_and_the_problem_the_same(cluster):
    job = save(cluster, KINDS["period"])
    pause(cluster, NOON, 10 * HOUR)
    for _ in range(2 * PAUSES_MAX):
        pause(cluster, cluster.now, SECOND)
    await becomes_late(cluster, NOON + 12 * HOUR + (PAUSES_MAX - 1) * SECOND)
    pause(cluster, cluster.now, MINUTE)
    known = problem(cluster).occurrence
    for _ in range(3):
        pause(cluster, cluster.now, MINUTE)
    assert problem(cluster).occurrence == known
    assert len(cluster.state.watches[job.id].timer.pauses) == PAUSES_MAX


async def test_an_automatic_pause_stops_the_timer(cluster):
    job = save(cluster, KINDS["manual"], pause_after_failures=1)
    cluster.now += HOUR
    cluster.fails(job)
    await cluster.passes(300, step=300)
    go_on(cluster, "pause", {})
    await becomes_late(cluster, NOON + 7 * HOUR)


async def test_a_success_during_a_pause_ends_lateness(cluster):
    job = await late_job(cluster, KINDS["period"])
    stop(cluster, "pause", {})
    cluster.succeeds(job)
    await cluster.passes(300, step=100)
    assert cluster.events("pager") == ["late", "recovery"]
    go_on(cluster, "pause", {})
    await becomes_late(cluster, cluster.now + 2 * HOUR)


async def test_a_new_ping_schedule_expects_no_past_times_and_ends_no_lateness(cluster):
    save(cluster, DAILY["ping schedule"])
    cluster.now += 5 * HOUR
    save(cluster, KINDS["ping schedule"])
    await becomes_late(cluster, NOON + 7 * HOUR)
    save(cluster, DAILY["ping schedule"])
    await cluster.passes(5)
    assert [(it.kind, it.since) for it in cluster.received["pager"]] == [("late", NOON)]


@pytest.mark.parametrize("limit", [None, 4 * 3600])
@pytest.mark.parametrize("paused", [False, True])
async def test_a_higher_limit_ends_lateness_without_a_recovery(cluster, limit, paused):
    await late_job(cluster, KINDS["manual"])
    save(cluster, KINDS["manual"], expect_within_seconds=limit, paused=paused)
    await cluster.passes(60, step=20)
    assert cluster.heard("chat")[1:] == ["job is no longer late"]
    assert cluster.heard("pager")[1:] == ["job no longer has an open alert"]


async def test_a_job_that_is_left_to_its_host_is_not_late(cluster):
    job = await late_job(cluster, KINDS["scheduled"])
    cluster.do(set_adoption(cluster.state, job.id, cluster.now))
    cluster.do(set_adoption(cluster.state, job.id, cluster.now, phase="released", paused=True))
    await cluster.passes(600, step=60)
    assert problem(cluster) is None
    assert cluster.heard("chat")[1:] == ["job was released to its host while it was late"]
    assert cluster.heard("pager")[1:] == ["job no longer has an open alert"]


@pytest.mark.parametrize("channels", [("chat",), ("chat", "pager")])
@pytest.mark.parametrize("how", ["pause", "deletion"])
async def test_a_stored_pause_without_its_time_has_ended_lateness(cluster, channels, how):
    cluster.configure(channels=channels)
    await late_job(cluster, KINDS["period"])
    stop(cluster, "pause", {})
    cluster.state.watches["id-job"] = AlertState()  # without the timer and the alert
    await cluster.passes(60, step=20)
    cluster.received.clear()
    save(cluster, KINDS["period"], paused=True, description="edited")
    await cluster.passes(300, step=100)
    stop(cluster, how, {})
    go_on(cluster, how, KINDS["period"])
    await cluster.report()
    assert not any(cluster.received.values())
    await becomes_late(cluster, cluster.now + 2 * HOUR)


async def test_a_restore_from_backup_keeps_the_last_success(cluster):
    save(cluster, KINDS["period"])
    cluster.now += HOUR
    restore(cluster, back_up(cluster))
    await becomes_late(cluster, cluster.now + 2 * HOUR)
    assert cluster.received["pager"][0].since == NOON
    stop(cluster, "pause", {})
    known = problem(cluster)
    restore(cluster, back_up(cluster))
    assert problem(cluster) == known


def set_back(cluster, time):
    cluster.now = time
    cluster.do(RescheduleJobs(at=time, term=cluster.term, noticed_at=time))


async def test_a_pause_that_began_by_a_clock_in_the_future_counts_from_the_correction(cluster):
    save(cluster, KINDS["period"])
    cluster.now += 1000 * HOUR
    stop(cluster, "pause", {})
    set_back(cluster, NOON + HOUR)
    cluster.now += 5 * HOUR
    go_on(cluster, "pause", {})
    await becomes_late(cluster, NOON + 7 * HOUR)


@pytest.mark.parametrize("back_to", [-1000 * HOUR, HOUR])
async def test_a_restarted_timer_continues_when_the_clock_returns_from_the_past(cluster, back_to):
    save(cluster, DAILY["ping schedule"])
    cluster.now += 5 * HOUR
    save(cluster, KINDS["ping schedule"])
    set_back(cluster, NOON + back_to)
    await becomes_late(cluster, NOON + 7 * HOUR)


@pytest.mark.parametrize(("kind", "hours"), [("period", [5]), ("ping schedule", [4, 5, 6])])
async def test_no_ping_is_missed_in_a_pause(cluster, kind, hours):
    save(cluster, KINDS[kind] | {"ping_grace_seconds": 600})
    pause(cluster, NOON + 5 * MINUTE, 3 * HOUR)
    cluster.now = NOON + 390 * MINUTE
    await cluster.report()
    missed = MissedPings().unrecorded(cluster.state, cluster.now)
    assert [it.due_at for it in missed] == [NOON + it * HOUR for it in hours]
