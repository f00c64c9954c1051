"""What becomes of ticks that nobody could launch in time: the misfire policy, its limits, its rate."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Misfire, Retention, Target
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.state.calendars import PutCalendar
from croncord.state.jobs import PauseJob
from tests.support.builders import Cluster, at

pytestmark = pytest.mark.heavy


def minutes(runs):
    return [(run.nominal_time - at(0)) // timedelta(minutes=1) for run in runs]


@pytest.mark.parametrize(
    ("misfire", "launched"),
    [
        (Misfire(policy="skip"), []),
        (Misfire(policy="run_once"), [10]),
        (Misfire(policy="run_all"), list(range(1, 11))),
        (Misfire(policy="run_all", max_runs=3), [8, 9, 10]),
        (Misfire(policy="run_all", max_runs=99), list(range(1, 11))),
        (Misfire(policy="run_all", max_runs=3, window_seconds=100), [9, 10]),
        (Misfire(policy="run_once", max_runs=3), [10]),
        (Misfire(policy="run_once", window_seconds=10), []),
    ],
)
def test_of_ten_late_ticks_the_policy_launches(misfire, launched):
    cluster = Cluster()
    cluster.add_job(misfire=misfire, overlap="allow")
    cluster.now = at(10 * 60 + 40)
    cluster.decide()
    assert minutes(cluster.open_runs()) == launched
    assert len(cluster.rows) == 10 - len(launched)
    assert {(row.state, row.reason) for row in cluster.rows} <= {("missed", "late")}


@pytest.mark.parametrize("late_by", [10, 40])
@pytest.mark.parametrize("locks", [(), ("db",)])
def test_late_ticks_that_may_not_overlap_run_one_after_the_other(late_by, locks):
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="run_all"), overlap="skip", locks=locks)
    cluster.now = at(5 * 60 + late_by)
    started = []
    for _ in range(6):
        cluster.decide()
        runs = cluster.claim_all()
        assert len(runs) <= 1
        started += runs
        for run in runs:
            cluster.finish(run)
    assert minutes(started) == [1, 2, 3, 4, 5]
    assert {row.state for row in cluster.rows} == {RunState.SUCCEEDED}


def test_the_maximum_holds_over_an_outage_of_many_rounds():
    cluster = Cluster()
    misfire = Misfire(policy="run_all", max_runs=150, window_seconds=86400)
    cluster.add_job(misfire=misfire, overlap="allow")
    cluster.now = at(400 * 60 + 40)
    cluster.decide()
    assert minutes(cluster.open_runs()) == list(range(251, 401))
    assert len(cluster.rows) == 250


DAY = timedelta(days=1)
LEFT_OUT = "runs missed between 2026-11-24 12:00:05 UTC and this run were not recorded"


@pytest.mark.full
@pytest.mark.parametrize(
    ("fields", "rows", "launched"),
    [
        ({}, 1000, 1),
        ({"misfire": Misfire(policy="skip")}, 1000, 0),
        ({"misfire": Misfire(policy="run_once", window_seconds=30 * 86400)}, 1000, 1),
        ({"misfire": Misfire(policy="run_all", window_seconds=600)}, 1114, 114),
        ({"misfire": Misfire(policy="run_all", max_runs=40)}, 1000, 40),
        ({"retention": Retention(runs=7)}, 7, 1),
        ({"retention": Retention(runs=7), "misfire": Misfire(max_runs=9, policy="run_all")}, 9, 9),
        ({"retention": Retention(runs=9000)}, 5000, 1),
        ({"paused": True}, 1000, 0),
        ({"schedule": "0 0 * * *"}, 100, 0),
    ],
)
def test_after_months_off_only_the_newest_ticks_have_records(fields, rows, launched):
    cluster = Cluster()
    cluster.add_job(**{"schedule": "*/5 * * * * *", "overlap": "allow", **fields})
    cluster.now = at(1) + 100 * DAY
    cluster.decide()
    late = cluster.now - timedelta(seconds=30)
    cluster.run_until(cluster.now + timedelta(seconds=10))  # old records give way to many starts
    told = [run for run in (*cluster.rows, *cluster.open_runs()) if run.nominal_time < late]
    assert len(told) == rows
    assert len([run for run in told if run.trigger is Trigger.CATCH_UP]) == launched
    oldest = min(run.nominal_time for run in told)
    left_out = [(it.nominal_time, it.detail) for it in told if "were not recorded" in it.detail]
    assert left_out == ([] if rows == 100 else [(oldest, LEFT_OUT)])


def test_a_calendar_may_let_a_tick_far_back_run():
    cluster = Cluster()
    periods = Period(start=at(0), end=at(9)), Period(start=at(6000), end=at(6001))
    open_once = CalendarSpec(name="once", kind="allowed", periods=periods)
    cluster.do(PutCalendar(at=at(0), calendar=open_once))
    month = Misfire(policy="run_once", window_seconds=30 * 86400)
    cluster.add_job(schedule="*/5 * * * * *", calendars=("once",), misfire=month)
    cluster.now = at(5400)
    cluster.decide()
    assert [run.nominal_time for run in cluster.open_runs()] == [at(5)]


@pytest.mark.full
def test_a_schedule_with_many_ticks_long_ago_is_passed_over_in_bounded_steps():
    cluster = Cluster()
    cluster.add_job(schedule="* * * 24 11 *", misfire=Misfire(policy="skip"))
    cluster.now = at(0) + 90 * DAY
    cluster.decide()
    assert len(cluster.rows) < 10_000
    assert max(row.nominal_time for row in cluster.rows) == datetime(
        2026, 11, 24, 23, 59, 59, tzinfo=UTC
    )


@pytest.mark.parametrize("overlap", ["allow", "skip", "queue_one", "queue_all"])
def test_caught_up_runs_start_at_the_configured_rate_and_none_is_lost(overlap):
    cluster = Cluster()
    misfire = Misfire(policy="run_all", per_minute=6, window_seconds=86400)
    cluster.add_job(misfire=misfire, overlap=overlap, schedule="0,1,2,3,4 12 * * *")
    cluster.now = at(600)
    started = []
    for _ in range(60):
        cluster.decide()
        for run in cluster.claim_all():
            started.append((run.nominal_time, run.trigger, cluster.now))
            cluster.finish(run)
        cluster.run_until(cluster.now + timedelta(seconds=1))
    assert minutes_of(started) == [1, 2, 3, 4]
    assert {trigger for _, trigger, _ in started} == {Trigger.CATCH_UP}
    gaps = [b[2] - a[2] for a, b in pairwise(started)]
    assert all(gap >= timedelta(seconds=9) for gap in gaps)


def pace_behind_a_late_run(*, is_claimed=True):
    """The run of 12:01 is due at 100 s, and that of 12:02 at 160 s. It is 159.5 s."""
    cluster = Cluster()
    misfire = Misfire(per_minute=1, window_seconds=3600)
    cluster.add_job(misfire=misfire, overlap="skip", schedule="1,2 12 * * *")
    cluster.now = at(100)
    cluster.decide()
    if is_claimed:
        cluster.claim_all()
    for seconds in (155, 159.5):
        cluster.now = at(seconds)
        cluster.decide()
    return cluster


@pytest.mark.parametrize("ends_at", [159.5, 170])
def test_a_paced_run_starts_after_a_run_that_is_active_only_because_it_was_late(ends_at):
    cluster = pace_behind_a_late_run()
    cluster.run_until(at(ends_at))
    cluster.finish(cluster.open_runs()[0])
    cluster.run_until(at(ends_at + 1))
    assert minutes(cluster.claim_all()) == [2]


@pytest.mark.parametrize("is_claimed", [False, True])
def test_a_paced_run_waits_for_a_late_run_for_30_seconds(is_claimed):
    cluster = pace_behind_a_late_run(is_claimed=is_claimed)
    cluster.run_until(at(189))
    assert cluster.rows == []
    cluster.run_until(at(192))
    assert [(minutes([it]), it.reason) for it in cluster.rows] == [([2], "cluster_delay")]


def test_a_paced_run_overlaps_a_script_that_takes_too_long_in_any_case():
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(per_minute=1), overlap="skip", schedule="1,2,3 12 * * *")
    cluster.run_until(at(60))
    cluster.claim_all()
    for seconds in (155, 215, 216):
        cluster.now = at(seconds)
        cluster.decide()
    assert [(minutes([it]), it.reason) for it in cluster.rows] == [
        ([2], "overlap"),
        ([3], "overlap"),
    ]


def minutes_of(started):
    return [(nominal - at(0)) // timedelta(minutes=1) for nominal, _, _ in started]


@pytest.mark.parametrize("target", [Target(), Target(nodes=("n2",), every_node=True)])
def test_the_rate_holds_over_rounds_and_another_leader(target):
    cluster = Cluster()
    misfire = Misfire(policy="run_all", per_minute=60, window_seconds=86400)
    cluster.add_job(misfire=misfire, overlap="allow", target=target)
    cluster.now = at(150 * 60 + 40)
    for command in cluster.plan().commands:
        cluster.do(command)
    assert len(cluster.open_runs()) == 100
    cluster.term, cluster.leader = 2, "n2"
    cluster.decide()
    dues = sorted(run.due_at for run in cluster.open_runs())
    assert len(dues) == 150
    assert all(b - a >= timedelta(seconds=1) for a, b in pairwise(dues))


def test_ticks_of_the_schedule_are_not_held_up_by_caught_up_runs_that_wait_for_their_turn():
    cluster = Cluster()
    misfire = Misfire(policy="run_all", per_minute=1, window_seconds=86400)
    cluster.add_job(misfire=misfire, overlap="skip")
    cluster.now = at(5 * 60 + 40)
    cluster.decide()
    cluster.finish(cluster.claim_all()[0])
    cluster.run_until(at(360))
    scheduled = [run for run in cluster.open_runs() if run.trigger is Trigger.SCHEDULE]
    assert minutes(scheduled) == [6]


@pytest.mark.parametrize(
    ("elected_at", "reason"), [(None, "late"), (0, "late"), (301, "no_quorum")]
)
def test_a_missed_tick_says_whether_there_was_a_leader_when_it_was_due(elected_at, reason):
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="skip"))
    cluster.led_since = None if elected_at is None else at(elected_at)
    cluster.now = at(340)
    cluster.decide()
    assert {row.reason for row in cluster.rows} == {reason}


def test_ticks_of_a_time_that_never_was_say_that_the_clock_was_set():
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="skip"))
    cluster.led_since = at(600)  # by the new time
    cluster.passed_over = at(30), at(630)
    cluster.now = at(630)
    cluster.decide()
    missed = [row for row in cluster.rows if row.state is RunState.MISSED]
    assert {(row.reason, row.detail) for row in missed} == {
        (
            "late",
            "the clock jumped from 2026-11-24 12:00:30 to 2026-11-24 12:10:30 UTC, past the scheduled time",
        )
    }


def test_ticks_before_the_clock_was_set_forward_had_the_leader_of_that_time():
    cluster = Cluster()
    cluster.add_job(misfire=Misfire(policy="skip"))
    cluster.passed_over = at(200), at(3800)
    cluster.led_since = at(3700)  # by the new time; it was `at(100)` then
    cluster.now = at(3800)
    cluster.decide()
    reasons = {row.nominal_time: row.reason for row in cluster.rows}
    assert (reasons[at(60)], reasons[at(120)], reasons[at(180)]) == ("no_quorum", "late", "late")


def test_a_paused_job_catches_nothing_up():
    cluster = Cluster()
    job = cluster.add_job(misfire=Misfire(policy="run_all"))
    cluster.do(PauseJob(at=at(1), job_id=job.id, paused=True))
    cluster.now = at(340)
    cluster.decide()
    assert {(row.state, row.reason) for row in cluster.rows} == {(RunState.SKIPPED, "paused")}


def test_a_one_shot_is_consumed_exactly_once_over_failovers():
    cluster = Cluster()
    job = cluster.add_job(schedule="@at 2026-11-24T12:01:00Z")
    cluster.now = at(59.5)
    old, cluster.term, cluster.leader = cluster.plan(), 2, "n2"
    cluster.decide()
    for command in old.commands:
        cluster.do(command)
    cluster.run_until(at(60))
    (run,) = cluster.claim_all()
    cluster.finish(run)
    for term, leader in ((3, "n3"), (4, "n1")):
        cluster.term, cluster.leader = term, leader
        cluster.run_until(cluster.now + timedelta(hours=1))
    assert [(row.nominal_time, row.state) for row in cluster.rows] == [(at(60), "succeeded")]
    assert cluster.state.jobs[job.id].next_due is None


def test_a_one_shot_that_was_due_without_a_leader_is_consumed_with_one_record():
    cluster = Cluster()
    cluster.add_job(schedule="@at 2026-11-24T12:01:00Z")
    cluster.now = cluster.led_since = at(7200)
    cluster.term = 2
    cluster.decide()
    assert cluster.outcomes() == [("12:01:00", "missed", "no_quorum")]
    assert not cluster.open_runs()


def test_every_keeps_its_rhythm_over_failover_restart_and_an_edit_of_something_else():
    cluster = Cluster()
    cluster.add_job(schedule="@every 45s", overlap="allow")
    cluster.run_until(at(100))
    cluster.term, cluster.leader = 2, "n2"
    cluster.now = at(137)
    cluster.decide()
    cluster.add_job(schedule="@every 45s", overlap="allow", description="edited")
    cluster.run_until(at(230))
    ticks = [run.nominal_time for run in cluster.open_runs()]
    assert ticks == [at(45 * k) for k in range(1, 6)]
