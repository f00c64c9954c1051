"""The cluster's own delay defers a scheduled run, and is never recorded as the job's overlap."""

from datetime import timedelta

import msgspec
import pytest

from croncord.domain.model import Misfire, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.protocol.vitals import RunningScripts
from croncord.scheduler.deferral import DEFERRED_MAX
from croncord.scheduler.planner import early_claims
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.builders import Cluster, at
from tests.support.state.snapshots import through_snapshot

EVERY_SECOND = "* * * * * *"


def with_first_run(schedule="*/10 * * * * *", **fields):
    """Return a cluster whose nodes report no script, with a claimed run that is due at 10 s."""
    cluster = Cluster()
    cluster.scripts = {}
    cluster.add_job(schedule=schedule, **fields)
    cluster.run_until(at(10))
    return cluster, cluster.claim_all()[0]


def finish(cluster, run, started, finished, state=RunState.SUCCEEDED):
    result = RunResult(
        run_id=run.id, attempt=1, state=state, started_at=at(started), finished_at=at(finished)
    )
    cluster.do(FinishRuns(at=cluster.now, node=run.node, results=(result,)))
    cluster.decide()


def skips(cluster):
    return [(run.nominal_time.second, run.reason) for run in cluster.rows if run.never_started]


def active(cluster):
    return [run.nominal_time.second for run in cluster.open_runs() if run.has_node]


@pytest.mark.parametrize(
    ("started", "finished", "reason"),
    [
        pytest.param(10, 19.9, None, id="the result was late"),
        pytest.param(13, 22, None, id="the start was late"),
        pytest.param(21, 22, None, id="it had not started"),
        pytest.param(10, 20.1, "overlap", id="the script was too long"),
        pytest.param(11, 22, "overlap", id="it was late and too long"),
        pytest.param(21, 32, "cluster_delay", id="it had not started and was too long"),
    ],
)
def test_the_result_decides_a_deferred_run(started, finished, reason):
    cluster, first = with_first_run()
    cluster.run_until(at(22))
    assert (skips(cluster), active(cluster)) == ([], [10])
    cluster.state = through_snapshot(cluster.state)
    finish(cluster, first, started, finished)
    assert (skips(cluster), active(cluster)) == (([(20, reason)], []) if reason else ([], [20]))


@pytest.mark.parametrize(("seconds", "expected"), [(9.9, []), (10.1, [(20, "overlap")])])
def test_a_report_proves_an_overlap_while_the_script_runs(seconds, expected):
    cluster, first = with_first_run()
    cluster.run_until(at(21))
    cluster.scripts = {first.node: RunningScripts(at=at(21), seconds={first.id: seconds})}
    cluster.decide()
    assert skips(cluster) == expected


@pytest.mark.parametrize(("finished", "expected"), [(19.9, []), (20.1, [(20, "overlap")])])
def test_a_result_that_is_committed_just_before_the_deferral_decides_it(finished, expected):
    cluster, first = with_first_run()
    cluster.now = at(21)
    planned = cluster.plan()
    times = {"started_at": at(10), "finished_at": at(finished)}
    result = RunResult(run_id=first.id, attempt=1, state=RunState.SUCCEEDED, **times)
    cluster.do(FinishRuns(at=cluster.now, node=first.node, results=(result,)))
    for command in planned.commands:
        cluster.do(command)
    cluster.decide()
    assert (skips(cluster), active(cluster)) == (expected, [] if expected else [20])


@pytest.mark.parametrize(
    ("back_at", "window_seconds", "starts"), [(79, 20, True), (81, 20, False), (81, 600, True)]
)
def test_a_deferred_run_keeps_its_window_in_an_outage(back_at, window_seconds, starts):
    cluster, first = with_first_run(
        "10,20 * * * * *", misfire=Misfire(window_seconds=window_seconds)
    )
    cluster.run_until(at(22))
    cluster.now = at(back_at)
    finish(cluster, first, 10, 11)
    assert (active(cluster) == [20], (20, "late") in skips(cluster)) == (starts, not starts)


def test_a_run_from_before_a_job_ran_on_every_node_skips_none_of_their_runs():
    cluster, first = with_first_run()
    spec = msgspec.structs.replace(
        cluster.state.jobs[first.job_id].spec, target=Target(every_node=True)
    )
    cluster.do(cluster.put_job(spec, first.job_id))
    cluster.run_until(at(20))
    per_node = cluster.claim_all()
    cluster.run_until(at(31))
    finish(cluster, first, 10, 31)
    for run in per_node:
        finish(cluster, run, 20, 21)
    assert (skips(cluster), active(cluster)) == ([], [30] * 3)


def test_a_deferred_run_is_skipped_after_30_seconds_with_what_was_late():
    cluster, first = with_first_run()
    cluster.run_until(at(50))
    assert skips(cluster) == []
    cluster.run_until(at(50.5))
    assert skips(cluster) == [(20, "cluster_delay")]
    assert cluster.rows[0].detail == f"run {first.id} had no result from node {first.node} yet"


def test_runs_that_are_decided_together_start_in_order_up_to_a_limit():
    cluster = Cluster()
    cluster.add_job(schedule=EVERY_SECOND)
    cluster.now = at(DEFERRED_MAX + 2)
    cluster.decide()
    assert skips(cluster)[0] == (DEFERRED_MAX + 2, "cluster_delay")
    assert cluster.rows[0].detail.endswith(" 11.0 s late")
    for second in range(1, DEFERRED_MAX + 2):
        assert active(cluster) == [second]
        finish(cluster, cluster.claim_all()[0], DEFERRED_MAX + 2, DEFERRED_MAX + 2)


def test_a_stalled_leader_still_skips_a_real_overlap():
    cluster, first = with_first_run()
    cluster.now = at(25)
    finish(cluster, first, 10, 23)
    assert (skips(cluster), active(cluster)) == ([(20, "overlap")], [])


@pytest.mark.parametrize("back_at", [130, 170], ids=["late start", "catch-up"])
@pytest.mark.parametrize("is_result_first", [True, False])
def test_a_run_that_a_crash_ended_does_not_overlap_the_next(back_at, is_result_first):
    cluster, first = with_first_run("10 0 * * * *")
    spec = msgspec.structs.replace(cluster.state.jobs[first.job_id].spec, schedule=("2 * * * *",))
    cluster.do(cluster.put_job(spec, first.job_id))
    cluster.now = at(back_at)
    if not is_result_first:
        cluster.decide()
    finish(cluster, first, 10, back_at, RunState.LOST)
    assert skips(cluster) == []
    assert [run.nominal_time for run in cluster.claim_all()] == [at(120)]


def test_a_retry_delay_is_the_jobs_own_overlap():
    cluster, first = with_first_run(retries=Retries(count=1, delay_seconds=15))
    cluster.run_until(at(20.5))
    finish(cluster, first, 10, 19.9, RunState.FAILED)
    cluster.run_until(at(30))
    assert (skips(cluster), active(cluster)) == ([(20, "overlap"), (30, "overlap")], [])


def test_a_deferred_run_with_a_lock_does_not_pass_its_lateness_off_as_a_wait_for_the_lock():
    cluster, first = with_first_run(locks=("db",))
    cluster.run_until(at(23))
    finish(cluster, first, 15, 23)
    (second,) = cluster.claim_all()
    cluster.run_until(at(31))
    finish(cluster, second, 23, 31)
    assert (skips(cluster), active(cluster)) == ([], [30])


def test_a_job_without_a_matching_node_is_not_the_clusters_delay():
    cluster = Cluster()
    cluster.add_job(schedule="*/10 * * * * *", target=Target(nodes=("absent",)))
    cluster.run_until(at(51))
    assert skips(cluster) == [(20, "no_target")]


def test_one_late_node_does_not_hold_up_the_others():
    cluster, late = with_first_run(target=Target(every_node=True))
    for run in cluster.open_runs():
        if run.id != late.id:
            finish(cluster, run, 10, 10)
    cluster.run_until(at(21))
    assert [run.target for run in cluster.open_runs() if run.is_queued] == [late.target]
    finish(cluster, late, 10, 10)
    assert (skips(cluster), active(cluster)) == ([], [20, 20, 20])


@pytest.mark.parametrize(("is_running", "reason"), [(True, "queue_full"), (False, "cluster_delay")])
def test_a_full_queue_is_the_jobs_own_only_while_its_script_runs(is_running, reason):
    cluster, _ = with_first_run(overlap="queue_one")
    cluster.scripts = None if is_running else {}
    cluster.run_until(at(30))
    assert skips(cluster) == [(30, reason)]


@pytest.mark.parametrize(
    ("now", "answering", "claimed"),
    [(10, "n1 n2", 1), (9.5, "n1 n2", 1), (9.4, "n1 n2", 0), (10, "n1", 0)],
)
def test_the_leader_claims_only_urgent_runs_and_only_for_nodes_that_answer(now, answering, claimed):
    cluster = Cluster("n1", "n2")
    cluster.add_job(schedule="*/10 * * * * *")
    cluster.now = at(now)
    (command,) = cluster.plan().commands
    facts = msgspec.structs.replace(cluster.facts(), answering=frozenset(answering.split()))
    for each in (command, *early_claims(cluster.state, command, facts, timedelta(seconds=0.5))):
        cluster.do(each)
    assert sum(run.state is RunState.RUNNING for run in cluster.open_runs()) == claimed
