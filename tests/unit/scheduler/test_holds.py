"""Pauses and blackouts hold the runs that exist. Judged by the runs that nodes can claim."""

import pytest
from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Dependency, ForEach, Misfire, Retries, Rollout, script_sha256
from croncord.domain.runs.lifecycle import RunState
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import PauseJob
from tests.support.builders import Cluster, at, attention

ONCE = "1 12 * * *"
ITEMS = {"for_each": ForEach(items=("a", "b", "c")), "rollout": Rollout(batch=1)}
RETRIED = {"retries": Retries(count=1, delay_seconds=30)}


def edit(cluster, name="job", **fields):
    job = cluster.state.job_named(name)
    assert cluster.do(cluster.put_job(replace(job.spec, **fields), job.id)).refusal is None


def pause_job(cluster, *, paused):
    cluster.do(PauseJob(at=cluster.now, job_id="id-job", paused=paused))


def pause_cluster(cluster, *, paused):
    cluster.do(PauseCluster(at=cluster.now, paused=paused))


@pytest.fixture(params=[pause_job, pause_cluster, edit])
def pause(request):
    return request.param


def started(cluster, seconds):
    """Return the runs that start by then."""
    cluster.run_until(at(seconds))
    due = [it for it in cluster.open_runs() if it.node and it.due_at <= cluster.now]
    return [cluster.state.open_runs[it.id] for it in due if cluster.claim(it)]


def blackout(cluster, start, end, kind="blackout"):
    spec = CalendarSpec(name="freeze", kind=kind, periods=(Period(start=at(start), end=at(end)),))
    assert cluster.do(PutCalendar(at=cluster.now, calendar=spec)).refusal is None


def jittered(cluster, **fields):
    """Return the seconds at which the job's only run is due, long after its scheduled time."""
    cluster.add_job(schedule=ONCE, jitter_seconds=3000, **fields)
    cluster.run_until(at(61))
    (run,) = cluster.open_runs()
    assert run.due_at > at(120)
    return (run.due_at - at(0)).total_seconds()


def test_a_short_pause_keeps_the_jitter_of_a_run(pause):
    cluster = Cluster()
    due = jittered(cluster)
    pause(cluster, paused=True)
    cluster.run_until(at(65))
    pause(cluster, paused=False)
    assert not started(cluster, due - 1)
    assert [run.nominal_time for run in started(cluster, due)] == [at(60)]
    assert not cluster.rows


def test_a_run_that_a_long_pause_held_gets_a_new_misfire_window(pause):
    cluster = Cluster()
    jittered(cluster, misfire=Misfire(window_seconds=60))
    pause(cluster, paused=True)
    assert not started(cluster, 9000)
    cluster.pressed = dict.fromkeys(cluster.state.nodes, "low on memory")
    pause(cluster, paused=False)
    assert not started(cluster, 9030)
    cluster.pressed = {}
    assert len(started(cluster, 9031)) == 1


def test_a_rollout_continues_on_resume(pause):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **ITEMS)
    (first,) = started(cluster, 60)
    pause(cluster, paused=True)
    cluster.finish(first)
    assert not started(cluster, 500)
    pause(cluster, paused=False)
    for item in "bc":
        (run,) = started(cluster, 500)
        assert run.item == item
        cluster.finish(run)
    assert [row.state for row in cluster.rows] == ["succeeded"] * 3


def test_a_pause_just_before_the_scheduled_time_does_not_split_a_group(pause):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **ITEMS)
    cluster.run_until(at(59.5))
    (first,) = [it for it in cluster.open_runs() if it.node and cluster.claim(it)]
    pause(cluster, paused=True)
    assert not started(cluster, 61)
    cluster.finish(cluster.state.open_runs[first.id])
    pause(cluster, paused=False)
    assert [run.item for run in started(cluster, 62)] == ["b"]


def test_times_in_the_pause_are_skipped_even_if_decided_before_it(pause):
    cluster = Cluster()
    cluster.add_job()
    cluster.run_until(at(59.5))
    assert cluster.open_runs()
    pause(cluster, paused=True)
    assert not started(cluster, 130)
    pause(cluster, paused=False)
    assert not started(cluster, 170)
    assert [row.state for row in cluster.rows] == ["skipped"] * 2


@pytest.mark.parametrize("fails_first", [True, False])
def test_a_retry_waits_for_the_resume(pause, fails_first):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **RETRIED)
    (run,) = started(cluster, 60)
    if fails_first:
        cluster.finish(run, RunState.FAILED)
    pause(cluster, paused=True)
    if not fails_first:
        cluster.finish(run, RunState.FAILED)
    assert not started(cluster, 500)
    pause(cluster, paused=False)
    assert [(it.id, it.attempt) for it in started(cluster, 500)] == [(run.id, 2)]


@pytest.mark.parametrize("order", [(pause_job, pause_cluster), (pause_cluster, pause_job)])
def test_a_run_waits_for_the_end_of_both_pauses(order):
    cluster = Cluster()
    jittered(cluster)
    for each in order:
        each(cluster, paused=True)
    order[0](cluster, paused=False)
    assert not started(cluster, 4000)
    order[1](cluster, paused=False)
    assert len(started(cluster, 4000)) == 1


def test_a_manual_run_gets_the_lock_of_a_held_run_which_then_waits_for_it():
    cluster = Cluster()
    jittered(cluster, locks=("db",))
    pause_job(cluster, paused=True)
    cluster.trigger(cluster.state.job_named("job"))
    (manual,) = started(cluster, 62)
    cluster.run_until(at(4000))
    pause_job(cluster, paused=False)
    assert not started(cluster, 4010)
    cluster.finish(manual)
    assert [run.trigger for run in (manual, *started(cluster, 4010))] == ["manual", "schedule"]


@pytest.mark.parametrize(("pause", "steps"), [(pause_cluster, 1), (pause_job, 0)])
def test_a_workflow_outlasts_a_cluster_pause_but_skips_a_paused_step(pause, steps):
    cluster = Cluster()
    cluster.add_job("first", ONCE)
    cluster.add_job(schedule="@manual", after=(Dependency(job="first"),))
    (first,) = started(cluster, 60)
    pause(cluster, paused=True)
    cluster.finish(first)
    assert not started(cluster, 70)
    pause(cluster, paused=False)
    assert len(started(cluster, 70)) == steps


def test_an_automatic_pause_holds_the_queued_run():
    cluster = Cluster()
    cluster.add_job(overlap="queue_one", pause_after_failures=1)
    (run,) = started(cluster, 60)
    cluster.run_until(at(121))
    cluster.finish(run, RunState.FAILED)
    assert not started(cluster, 150)
    pause_job(cluster, paused=False)
    assert [it.nominal_time for it in started(cluster, 150)] == [at(120)]


def test_held_runs_get_the_script_that_was_fixed_during_the_pause(pause):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **ITEMS)
    (first,) = started(cluster, 60)
    pause(cluster, paused=True)
    cluster.finish(first)
    edit(cluster, script="fixed\n")
    pause(cluster, paused=False)
    (run,) = started(cluster, 61)
    assert cluster.state.job_version(run.job_id, run.job_version).spec.script == "fixed\n"
    assert (run.item, run.script_sha256) == ("b", script_sha256("fixed\n"))


@pytest.mark.parametrize("has_passed", [True, False])
def test_a_script_that_was_changed_during_the_pause_needs_a_new_canary(pause, has_passed):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **ITEMS | {"rollout": Rollout(first=1)})
    (first,) = started(cluster, 60)
    pause(cluster, paused=True)
    if has_passed:
        cluster.finish(first)
    edit(cluster, script="broken\n")
    cluster.finish(first)
    pause(cluster, paused=False)
    (canary,) = started(cluster, 61)
    cluster.finish(canary, RunState.FAILED)
    assert not started(cluster, 100)
    assert [row.state for row in cluster.rows] == ["succeeded", "failed", "skipped"]


def test_one_edit_can_fix_the_script_and_resume():
    cluster = Cluster()
    due = jittered(cluster)
    edit(cluster, paused=True)
    edit(cluster, paused=False, script="fixed\n")
    assert [run.script_sha256 for run in started(cluster, due)] == [script_sha256("fixed\n")]


def test_a_retry_that_a_fix_ends_does_not_pause_the_job_again():
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, pause_after_failures=1, **RETRIED)
    cluster.finish(*started(cluster, 60), RunState.FAILED)
    pause_job(cluster, paused=True)
    edit(cluster, paused=False, script="fixed\n")
    job = cluster.state.job_named("job")
    assert [row.state for row in cluster.rows] == ["failed"]
    assert (job.spec.paused, job.failures) == (False, 0)


def test_held_runs_that_do_not_fit_an_edit_become_open_failures(pause):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **ITEMS)
    cluster.finish(*started(cluster, 60))
    pause(cluster, paused=True)
    edit(cluster, for_each=ForEach(items=("a",)))
    pause(cluster, paused=False)
    assert not started(cluster, 100)
    assert [(row.state, row.detail) for row in cluster.rows[1:]] == [
        ("missed", "for_each changed during the pause")
    ] * 2
    assert attention(cluster.state)


@pytest.mark.parametrize("fails_first", [True, False])
def test_a_script_that_was_replaced_during_the_pause_is_not_retried(fails_first):
    cluster = Cluster()
    cluster.add_job(schedule=ONCE, **RETRIED)
    (run,) = started(cluster, 60)
    pause_job(cluster, paused=True)
    if fails_first:
        cluster.finish(run, RunState.FAILED)
    edit(cluster, script="fixed\n")
    cluster.finish(run, RunState.FAILED)
    pause_job(cluster, paused=False)
    assert not started(cluster, 500)
    assert [(row.state, row.attempt) for row in cluster.rows] == [("failed", 1)]


@pytest.mark.parametrize("is_step", [False, True])
def test_a_rollout_stops_at_a_blackout_and_continues_after_it(is_step):
    cluster = Cluster()
    blackout(cluster, 70, 300)
    if is_step:
        cluster.add_job("first", ONCE)
        after = (Dependency(job="first"),)
        cluster.add_job(schedule="@manual", after=after, calendars=("freeze",), **ITEMS)
        cluster.finish(*started(cluster, 60))
    else:
        cluster.add_job(schedule=ONCE, calendars=("freeze",), **ITEMS)
    (first,) = started(cluster, 60)
    cluster.run_until(at(80))
    cluster.finish(first)
    assert not started(cluster, 299)
    for item in "bc":
        (run,) = started(cluster, 300)
        assert run.item == item
        cluster.finish(run)


@pytest.mark.parametrize("is_known", [True, False])
def test_jitter_does_not_carry_a_run_into_a_blackout(is_known):
    cluster = Cluster()
    blackout(cluster, 100 if is_known else 4999, 5000)
    due = jittered(cluster, calendars=("freeze",))
    blackout(cluster, 100, 5000)
    assert not started(cluster, due)
    assert not started(cluster, 4999)
    assert len(started(cluster, 5000)) == 1


def test_a_catch_up_run_and_a_retry_wait_for_the_end_of_a_blackout():
    cluster = Cluster()
    blackout(cluster, 100, 400)
    misfire = Misfire(policy="run_once", window_seconds=200)
    cluster.add_job(schedule=ONCE, calendars=("freeze",), misfire=misfire, **RETRIED)
    cluster.now = at(150)
    for command in cluster.plan().commands:
        cluster.do(command)
    assert not cluster.claim_all()  # not even by a claim that follows the decision at once
    (run,) = started(cluster, 400)
    blackout(cluster, 410, 600)
    cluster.finish(run, RunState.FAILED)
    assert not started(cluster, 599)
    assert [it.attempt for it in started(cluster, 600)] == [2]


def test_a_blackout_that_is_declared_for_the_past_too_holds_a_queued_step():
    cluster = Cluster()
    blackout(cluster, 9000, 9001)
    cluster.add_job("first", ONCE)
    cluster.add_job(schedule="@manual", after=(Dependency(job="first"),), calendars=("freeze",))
    (first,) = started(cluster, 60)
    pause_cluster(cluster, paused=True)
    cluster.finish(first)
    assert not started(cluster, 70)
    blackout(cluster, 0, 300)
    pause_cluster(cluster, paused=False)
    assert not started(cluster, 299)
    assert [run.job for run in started(cluster, 300)] == ["job"]


def test_ending_a_blackout_early_releases_its_runs_unless_they_are_paused():
    cluster = Cluster()
    blackout(cluster, 100, 90_000)
    due = jittered(cluster, calendars=("freeze",))
    assert not started(cluster, due)
    pause_job(cluster, paused=True)
    blackout(cluster, 100, 101)
    assert not started(cluster, due + 5)
    pause_job(cluster, paused=False)
    assert len(started(cluster, due + 5)) == 1


def test_a_run_that_the_calendars_never_allow_again_is_an_open_failure():
    cluster = Cluster()
    blackout(cluster, 0, 100, "allowed")
    assert not started(cluster, jittered(cluster, calendars=("freeze",)))
    assert cluster.outcomes() == [("12:01:00", "missed", "calendar")]
    assert attention(cluster.state)


def test_a_manual_rollout_ignores_pauses_and_blackouts(pause):
    cluster = Cluster()
    blackout(cluster, 5, 300)
    cluster.trigger(cluster.add_job(schedule="@manual", calendars=("freeze",), **ITEMS))
    (first,) = started(cluster, 0)
    pause(cluster, paused=True)
    cluster.run_until(at(10))
    cluster.finish(first)
    assert [run.item for run in started(cluster, 10)] == ["b"]
