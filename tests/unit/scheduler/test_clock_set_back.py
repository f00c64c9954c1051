"""Next ticks after the clock was ahead, decided something, and was set back."""

from datetime import timedelta

import pytest
from msgspec import structs

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Misfire, Retries
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id
from croncord.state.jobs import PutJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from tests.support.builders import NOON, Cluster, at
from tests.support.state.alert_cluster import AlertCluster

pytestmark = pytest.mark.heavy

DAYS = 2 * 86400


def told(rows):
    return [(f"{row.nominal_time:%d %H:%M:%S}", str(row.state), row.reason) for row in rows]


def test_jobs_continue_by_the_new_time_and_their_history_says_why():
    cluster = Cluster()
    job = cluster.add_job(schedule="* * * * *")
    cluster.run_until(at(60))
    cluster.finish(cluster.claim_all()[0])
    cluster.now = at(90)
    cluster.be_ahead(DAYS)
    assert cluster.state.jobs[job.id].next_due == at(120)
    assert told(cluster.rows[-1:]) == [("24 12:01:40", "skipped", "clock_set_back")]
    assert (
        cluster.rows[-1].detail
        == "before the clock was set back, runs had already been scheduled up to 2026-11-26 12:01:00 UTC"
    )
    cluster.run_until(at(240))
    assert [run.nominal_time for run in cluster.open_runs() if run.has_node] == [at(120)]


def test_an_edit_that_was_made_under_the_wrong_clock_is_recomputed():
    cluster = Cluster()
    job = cluster.add_job(schedule="* * * * *")
    cluster.now = at(DAYS)
    cluster.decide()
    seen = cluster.state.jobs[job.id]
    spec = structs.replace(job.spec, schedule=("*/1 * * * * *",))
    due = Timetable.rescheduled(spec, seen, {}, cluster.now).job.next_due
    cluster.set_back(at(10))
    edit = PutJob(
        at=at(11), job_id=job.id, spec=spec, next_due=due, decided_until=seen.decided_until
    )
    assert cluster.do(edit).refusal.code == "behind"
    cluster.now = at(11)
    assert cluster.add_job(schedule="*/1 * * * * *").next_due == at(12)


@pytest.mark.full
@pytest.mark.parametrize(
    ("ahead_seconds", "runs_again"),
    [(1200, False), (2 * 86400, True)],
    ids=["ran just before", "ran two days before"],
)
def test_a_tick_that_ran_by_the_wrong_clock(ahead_seconds, runs_again):
    cluster = Cluster()
    tick = at(ahead_seconds)
    cluster.add_job(schedule=f"{tick.minute} {tick.hour} * * *")
    cluster.run_until(at(ahead_seconds))
    (early,) = cluster.claim_all()
    cluster.finish(early)
    cluster.set_back(at(10))
    for day in range(ahead_seconds // 86400 + 1):
        cluster.run_until(at(ahead_seconds % 86400 + day * 86400))
        runs = cluster.claim_all()
        for run in runs:
            cluster.finish(run)
    assert [run.nominal_time for run in runs] == ([tick] if runs_again else [])
    assert all(run.id != early.id for run in runs), "its output has a place of its own"


@pytest.mark.parametrize(("times", "is_repeated"), [(5, False), (6, True)])
def test_early_runs_are_repeated_only_if_there_were_more_than_five(times, is_repeated):
    cluster = Cluster()
    cluster.add_job(schedule="* * * * *")

    def run_all():
        for minute in range(1, times + 1):
            cluster.run_until(at(60 * minute))
            for run in cluster.claim_all():
                cluster.finish(run)
                yield minute

    minutes = [*run_all()]
    cluster.set_back(at(10))
    assert (len(minutes), [*run_all()]) == (times, minutes if is_repeated else [])


def test_what_was_to_wait_some_seconds_does_not_wait_for_the_wrong_time():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", retries=Retries(count=1, delay_seconds=30))
    cluster.now = at(DAYS)
    cluster.trigger(job)
    cluster.decide()
    cluster.finish(cluster.claim_all()[0], state=RunState.FAILED)
    (waiting,) = cluster.open_runs()
    assert waiting.due_at == at(DAYS + 30)
    cluster.set_back(at(10))
    (waiting,) = cluster.open_runs()
    assert waiting.due_at == at(40)


def test_silence_and_running_times_do_not_count_from_a_time_that_has_not_come():
    cluster = Cluster()
    cluster.now = at(DAYS)
    job = cluster.add_job(schedule="@manual", expect_within_seconds=60)
    cluster.trigger(job)
    cluster.decide()
    (running,) = cluster.claim_all()
    cluster.set_back(at(10))
    assert cluster.state.open_runs[running.id].claimed_at == at(10)
    assert cluster.state.watches[job.id].since == at(10)


def test_an_interval_that_was_begun_by_the_wrong_clock_counts_from_now():
    cluster = Cluster()
    cluster.now = at(DAYS)
    job = cluster.add_job(schedule="@every 60s")
    cluster.set_back(at(10))
    assert cluster.state.jobs[job.id].next_due == at(70)


@pytest.mark.full
def test_the_clusters_channels_are_notified_once():
    cluster = Cluster()
    ops = Channel(name="ops", kind="command", shown="", updated_at=NOON, updated_by="user:ada")
    cluster.do(PutChannel(at=NOON, channel=ops))
    cluster.do(SetNotifySettings(at=at(0), settings=NotifySettings(channels=("ops",))))
    cluster.limits = type(cluster.limits)(batch=1)
    for name in "abc":
        cluster.add_job(name=name, schedule="* * * * *", misfire=Misfire(policy="skip"))
    cluster.now = at(30)
    cluster.be_ahead(DAYS)
    told = [delivery.notice.kind for delivery in cluster.state.deliveries.values()]
    assert told.count("clock") == 1


def test_clocks_that_differ_a_little_take_nothing_back():
    cluster = Cluster()
    job = cluster.add_job(schedule="@every 1s")
    cluster.run_until(at(20))
    cluster.set_back(at(14))
    assert cluster.state.jobs[job.id].next_due == at(21)
    assert run_id(job.id, at(14), "set-back") not in {row.id for row in cluster.rows}


def be_behind(cluster, seconds, *, corrected_at, is_stopped=False):
    """Decide for a while by a clock that is behind, then step it forward."""
    cluster.set_back(cluster.now - timedelta(seconds=seconds))
    cluster.run_until(cluster.now + timedelta(seconds=30))
    if is_stopped:
        cluster.led_since = corrected_at
    else:
        cluster.passed_over = cluster.now, corrected_at
    cluster.now = corrected_at
    cluster.decide()


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize("behind_seconds", [5 * 3600, 10 * DAYS])
def test_a_clock_that_returns_from_the_past_repeats_and_misses_nothing(behind_seconds, is_stopped):
    cluster = Cluster()
    job = cluster.add_job(schedule="1 12 * * *")
    cluster.run_until(at(60))
    cluster.finish(cluster.claim_all()[0])
    cluster.now = at(600)
    be_behind(cluster, behind_seconds, corrected_at=at(700), is_stopped=is_stopped)
    assert not cluster.open_runs()
    assert [row.reason for row in cluster.rows] == [None, "clock_set_back", "clock_set_back"]
    assert cluster.state.jobs[job.id].next_due == at(86400 + 60)


@pytest.mark.parametrize("corrections", [1, 2])
@pytest.mark.parametrize(("late_seconds", "state"), [(120, "pending"), (7200, "missed")])
def test_an_outage_drops_no_time_that_a_clock_ahead_had_missed(late_seconds, state, corrections):
    cluster = Cluster()
    cluster.add_job(schedule="0 22 * * *")
    cluster.be_ahead(20 * 3600)
    if corrections == 2:
        cluster.set_back(cluster.now - timedelta(hours=1))
    before = len(cluster.rows)
    cluster.led_since = cluster.now = at(10 * 3600 + late_seconds)
    cluster.decide()
    (run,) = [*cluster.open_runs(), *cluster.rows[before:]]
    assert (run.nominal_time, run.state) == (at(10 * 3600), state)


def test_a_clock_that_returns_from_the_past_catches_up_on_the_time_that_it_kept_from_running():
    cluster = Cluster()
    cluster.add_job(schedule="1 12 * * *")
    be_behind(cluster, 10 * DAYS, corrected_at=at(700))
    assert [run.nominal_time for run in cluster.open_runs()] == [at(60)]
    assert [row.reason for row in cluster.rows] == ["clock_set_back"] * 2


def test_a_second_jump_ahead_leaves_a_record_of_the_times_that_it_skips():
    cluster = Cluster()
    cluster.add_job(schedule="0 14 * * *")
    cluster.be_ahead(5 * 3600)
    before = len(cluster.rows)
    cluster.passed_over = cluster.now, at(6 * 3600)
    cluster.now = at(6 * 3600)
    cluster.decide()
    (record,) = cluster.rows[before:]
    assert (record.nominal_time, record.reason) == (at(2 * 3600), "clock_set_back")


def test_a_step_forward_within_the_recurring_times_catches_up():
    cluster = Cluster()
    cluster.add_job(schedule="5 12 * * *")
    cluster.be_ahead(DAYS)
    cluster.passed_over, cluster.now = (cluster.now, at(700)), at(700)
    cluster.decide()
    assert [run.nominal_time for run in cluster.open_runs()] == [at(300)]


def test_an_outage_at_the_end_of_the_recurring_times_catches_up():
    cluster = Cluster()
    cluster.add_job(schedule="0 * * * *", overlap="allow")
    cluster.be_ahead(10 * 3600)
    cluster.run_until(at(9 * 3600))
    cluster.led_since = cluster.now = at(10 * 3600 + 120)
    cluster.decide()
    caught_up = [run for run in cluster.open_runs() if run.trigger == "catch_up"]
    assert [run.decided_at for run in caught_up if run.nominal_time == at(10 * 3600)][
        -1
    ] == cluster.now


def late_minutes(cluster):
    return [minute for minute, kind in cluster.timeline() if kind == "late"]


@pytest.mark.parametrize("boots", [1, 2])
@pytest.mark.parametrize("heartbeat", [False, True])
def test_a_missed_run_timer_continues_when_the_clock_returns_from_the_past(heartbeat, boots):
    cluster = AlertCluster()
    cluster.add_job(schedule="@manual", expect_within_seconds=3600, heartbeat=heartbeat)
    for boot in range(boots):
        cluster.set_back(at(-DAYS - 600 * boot))
    cluster.now = at(600)
    cluster.wait(60)
    assert late_minutes(cluster) == [61]


def test_a_success_by_a_clock_in_the_past_restarts_the_missed_run_timer():
    cluster = AlertCluster()
    job = cluster.add_job(schedule="@manual", expect_within_seconds=3600)
    cluster.set_back(at(-DAYS))
    cluster.wait(50)
    cluster.record(job, "succeeded")
    cluster.now = at(2 * 3600)
    cluster.wait(70)
    assert late_minutes(cluster) == [121 + 61]


def test_a_success_by_a_clock_that_was_far_ahead_delays_no_missed_run_alert():
    cluster = AlertCluster()
    cluster.now = at(DAYS)
    cluster.add_job(schedule="@manual", expect_within_seconds=3600)
    cluster.set_back(NOON)
    cluster.wait(70)
    assert late_minutes(cluster) == [61]
