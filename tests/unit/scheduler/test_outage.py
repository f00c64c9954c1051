"""After an outage, runs start first, commands stay small, and every time gets its record."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import (
    Dependency,
    ForEach,
    JobSpec,
    Misfire,
    Parameter,
    Retention,
    Target,
    WaitCondition,
)
from croncord.domain.notifications.model import NotifySettings
from croncord.domain.runs.lifecycle import RunState
from croncord.scheduler import due_ticks
from croncord.state.calendars import PutCalendar
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.runs.backlog import BACKLOG, RecordBacklog, as_ranges, backlog_record, times_of
from tests.recording.scenes_of_jobs import webhook
from tests.support.builders import Cluster, at

pytestmark = pytest.mark.heavy

SCHEDULE = "*/10 * * * *"
TIMES = [at(600 * number) for number in range(1, 91)]
"""Fifteen hours on two dates."""


def new_cluster():
    cluster = Cluster()
    cluster.do(PutChannel(at=at(0), channel=webhook("chat")))
    cluster.do(SetNotifySettings(at=at(0), settings=NotifySettings(channels=("chat",))))
    freeze = CalendarSpec(
        name="freeze", kind="blackout", periods=(Period(start=at(5000), end=at(9000)),)
    )
    cluster.do(PutCalendar(at=at(0), calendar=freeze))
    return cluster


def add_step(cluster, name, *upstream, on="success", **fields):
    after = tuple(Dependency(job=it, on=on) for it in upstream)
    spec = JobSpec(name=name, script="true\n", after=after, **fields)
    assert cluster.do(cluster.put_job(spec, f"id-{name}")).refusal is None


def restart(cluster, late_seconds=100):
    cluster.now = cluster.led_since = TIMES[-1] + timedelta(seconds=late_seconds)


def one_round(cluster):
    commands = cluster.plan().commands
    for command in commands:
        cluster.do(command)
    return commands


def run_scripts(cluster, result=RunState.SUCCEEDED):
    """Finish all runs, and leave the backlog alone."""
    while True:
        commands = [it for it in cluster.plan().commands if not isinstance(it, RecordBacklog)]
        for command in commands:
            cluster.do(command)
        finished = [cluster.finish(run, result) for run in cluster.claim_all()]
        if not commands and not finished:
            return


def assert_same_result(prepare, result, *, ignored=()):
    ends = []
    for has_backlog in (False, True):
        cluster = new_cluster()
        prepare(cluster)
        restart(cluster)
        with pytest.MonkeyPatch.context() as patch:
            if not has_backlog:
                patch.setattr(due_ticks, "_may_use_backlog", lambda *_: False)
            run_scripts(cluster, result)
        assert bool(BACKLOG.of(cluster.state)) is has_backlog
        cluster.decide()
        tables = {
            name: dict(it) for name, it in cluster.state.tables().items() if name not in ignored
        }
        ends.append(tables | {"history": sorted(cluster.rows, key=lambda row: row.id)})
    for name, expected in ends[0].items():
        assert ends[1][name] == expected, name


JOBS = {
    "plain": {},
    "skip": {"misfire": Misfire(policy="skip")},
    "run_all": {"misfire": Misfire(policy="run_all", max_runs=3)},
    "paused": {"paused": True},
    "jitter": {"jitter_seconds": 60},
    "uneven": {"schedule": "0,7,9,30 * * * *"},
    "calendar": {"calendars": ("freeze",)},
    "dates": {"recovery": "same_date", "timezone": "Asia/Tokyo", "day_starts_at": "06:00"},
    "deadline": {"must_end_by": "23:00"},
    "retention": {"retention": Retention(runs=30)},
    "auto_pause": {"pause_after_failures": 1},
    "every_node": {"target": Target(every_node=True)},
    "for_each": {"for_each": ForEach(items=("a", "b"))},
}


@pytest.mark.parametrize("result", [RunState.SUCCEEDED, RunState.FAILED])
@pytest.mark.parametrize("kind", JOBS)
def test_state_and_history_are_as_if_the_records_came_first(kind, result):
    assert_same_result(lambda it: it.add_job(**{"schedule": SCHEDULE, **JOBS[kind]}), result)


def test_a_burst_of_runs_slows_the_old_records_without_stopping_them():
    cluster = new_cluster()
    for number in range(20):
        cluster.add_job(f"job-{number}", schedule=SCHEDULE)
    restart(cluster, late_seconds=101)
    cluster.decide()
    assert len(cluster.claim_all()) == 20
    assert BACKLOG.of(cluster.state)
    cluster.now += timedelta(seconds=9)
    cluster.decide()
    assert not BACKLOG.of(cluster.state)


def test_each_schedule_keeps_its_parameter_values_and_its_failure():
    mode = Parameter(name="MODE", default="part", by_schedule={"5 * * * *": "full"})
    spec = JobSpec(
        name="job", script="true\n", schedule=(SCHEDULE, "5 * * * *"), parameters=(mode,)
    )
    assert_same_result(lambda it: it.do(it.put_job(spec, "id-job")), RunState.SUCCEEDED)


@pytest.mark.full
@pytest.mark.parametrize("is_awaited", [False, True])
def test_steps_and_joins_get_their_skipped_records(is_awaited):
    def prepare(cluster):
        cluster.add_job(schedule=SCHEDULE)
        add_step(cluster, "left", "job")
        add_step(cluster, "right", "job", target=Target(every_node=True))
        add_step(cluster, "join", "left", "right", after_mode="all")
        if is_awaited:
            add_step(cluster, "report", wait_for=(WaitCondition(job="join"),))

    # A rerun reads an unknown workflow run from the run history.
    ignored = ("flows",) if is_awaited else ("flows", "date_results")
    assert_same_result(prepare, RunState.SUCCEEDED, ignored=ignored)


def test_failure_handlers_start_in_order_and_delay_no_other_job():
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=60)
    cluster.add_job("with-handler", SCHEDULE)
    add_step(cluster, "rollback", "with-handler", on="failure")
    cluster.add_job("plain", SCHEDULE)
    restart(cluster)
    one_round(cluster)
    assert [run.job for run in cluster.open_runs()] == ["plain"]
    while not cluster.state.count_runs("id-with-handler"):
        assert one_round(cluster)
    runs = (*cluster.rows, *cluster.open_runs())
    assert sorted(run.nominal_time for run in runs if run.job == "rollback") == TIMES[:-1]


@pytest.mark.parametrize(("kind", "width"), [("plain", 1), ("every_node", 3), ("for_each", 2)])
def test_a_command_creates_a_bounded_number_of_records(kind, width):
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=20)
    misfire = Misfire(policy="run_all", window_seconds=7200)
    for name in "ab":
        cluster.add_job(name, SCHEDULE, misfire=misfire, overlap="allow", **JOBS[kind])
    restart(cluster)
    total = 0
    while one_round(cluster):
        before, total = total, len(cluster.rows) + len(cluster.state.open_runs)
        assert total - before <= 20
    assert (len(cluster.rows), len(cluster.state.open_runs)) == (2 * 78, 2 * 12 * width)


def test_the_current_run_queues_behind_catch_up_runs_that_fill_their_commands():
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=2)
    misfire = Misfire(policy="run_all", max_runs=2)
    cluster.add_job(schedule=SCHEDULE, misfire=misfire, **JOBS["for_each"])
    restart(cluster, late_seconds=5)
    run_scripts(cluster)
    assert {row.nominal_time for row in cluster.rows if row.did_work} == {*TIMES[-3:]}


def test_a_time_that_becomes_due_does_not_wait_for_late_jobs():
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=10, batch=2)
    for name in "abc":
        cluster.add_job(name, SCHEDULE)
    cluster.add_job("daily", "2 3 * * *")
    restart(cluster, late_seconds=119.5)
    one_round(cluster)
    assert cluster.state.runs_with_node("id-daily")


def with_backlog():
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=20)
    cluster.add_job(schedule=SCHEDULE)
    restart(cluster)
    run_scripts(cluster)
    one_round(cluster)
    assert len(cluster.rows) < 30
    return cluster


def test_the_next_run_does_not_wait_for_the_backlog():
    cluster = with_backlog()
    cluster.now = TIMES[-1] + timedelta(seconds=599)
    one_round(cluster)
    assert [run.trigger for run in cluster.claim_all()] == ["schedule"]


def test_the_alert_and_the_failure_count_missed_runs_before_they_have_records():
    cluster = new_cluster()
    cluster.limits = replace(cluster.limits, records=20)
    cluster.add_job(schedule=SCHEDULE, misfire=Misfire(policy="skip"))
    restart(cluster)
    run_scripts(cluster)
    assert len(cluster.rows) < 30
    assert sum(it.count for it in cluster.state.failures.values()) == len(TIMES)
    assert [1 + it.notice.more for it in cluster.state.deliveries.values()] == [len(TIMES)]


def fail_over(cluster):
    (command,) = cluster.plan().commands
    cluster.do(command)
    cluster.term, cluster.leader = 2, "n2"
    one_round(cluster)
    cluster.do(command)


def pause_and_resume(cluster):
    for paused in (True, False):
        cluster.do(PauseJob(at=cluster.now, job_id="id-job", paused=paused))
        one_round(cluster)


def edit(cluster):
    cluster.add_job(schedule="7 7 * * *", misfire=Misfire(policy="run_all"))


def delete(cluster):
    cluster.do(DeleteJob(at=cluster.now, job_id="id-job"))


@pytest.mark.parametrize("change", [fail_over, pause_and_resume, edit, delete])
def test_every_time_gets_one_record_whatever_happens_meanwhile(change):
    cluster = with_backlog()
    change(cluster)
    cluster.decide()
    found = sorted((row.nominal_time, row.reason) for row in cluster.rows)
    assert found == [*((it, "no_quorum") for it in TIMES[:-1]), (TIMES[-1], None)]
    assert not cluster.open_runs()


def test_times_that_a_wrong_clock_missed_are_not_recorded_after_its_correction():
    cluster = with_backlog()
    cluster.rows.clear()
    cluster.set_back(TIMES[40] + timedelta(seconds=5))
    assert max(row.nominal_time for row in cluster.rows if row.reason == "no_quorum") == TIMES[40]


def test_a_record_is_known_before_it_is_written():
    cluster = with_backlog()
    record = backlog_record(cluster.state, "id-job", TIMES[50] + timedelta(seconds=9))
    cluster.decide()
    assert [row for row in cluster.rows if row.nominal_time == TIMES[50]] == [record]


@pytest.mark.parametrize(
    ("seconds", "count"), [((), 0), ((1,), 1), ((1, 2, 3), 1), ((1, 2, 4, 7, 10, 11), 3)]
)
def test_evenly_spaced_times_are_stored_as_one_range(seconds, count):
    times = [*map(at, seconds)]
    assert (times_of(as_ranges(times)), len(as_ranges(times))) == (times, count)
