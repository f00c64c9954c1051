"""Rollouts of every-node jobs while nodes and the job change."""

import pytest

from croncord.domain.model import Dependency, ExitCodes, ForEach, Rollout, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import group_outcome
from croncord.state.cluster.nodes import DrainNode, RemoveNode
from croncord.state.groups.group import GROUPS
from croncord.state.jobs import DeleteJob
from croncord.state.runs.endings import CASCADE_MAX
from tests.support.builders import Cluster, at, attention


def rolling(schedule="* * * * *", exit_codes=None, **settings):
    cluster = Cluster("a", "b", "c", "d", leader="d")
    fields = {"target": Target(every_node=True), "exit_codes": exit_codes or ExitCodes()}
    return cluster, cluster.add_job(schedule=schedule, rollout=Rollout(**settings), **fields)


def started(cluster):
    cluster.decide()
    return sorted(cluster.claim_all(), key=lambda run: run.target)


def make_unavailable(cluster, name, cause):
    if cause == "down":
        cluster.silent = {name: 100}
    elif cause == "drained":
        cluster.do(DrainNode(at=cluster.now, name=name, draining=True))
    else:
        cluster.do(RemoveNode(at=cluster.now, name=name, force=True))


def work_off(cluster):
    """Let every script succeed, and return where each ran; `next` for the dependent job."""
    done = []
    while runs := started(cluster):
        done += [run.target or run.job for run in runs if cluster.finish(run)]
    return done


@pytest.mark.parametrize("cause", ["down", "drained"])
@pytest.mark.parametrize(
    ("limit", "done"), [(0, ["a"]), (None, ["a", "c", "d"]), (1, ["a", "c", "d", "next"])]
)
def test_an_unavailable_node_counts_against_max_failures(cause, limit, done):
    cluster, job = rolling(batch=1, max_failures=limit)
    cluster.add_job("next", "@manual", after=(Dependency(job="job"),))
    make_unavailable(cluster, "b", cause)
    cluster.trigger(job)
    assert work_off(cluster) == done
    assert group_outcome(it for it in cluster.rows if it.job == "job").succeeded == ("next" in done)
    assert attention(cluster.state)


def test_a_canary_with_nothing_to_do_passes_the_role_on():
    cluster, job = rolling(first=1, exit_codes=ExitCodes(nothing=(99,)))
    cluster.trigger(job)
    cluster.finish(*started(cluster), RunState.FAILED, exit_code=99)
    (canary,) = started(cluster)
    cluster.finish(canary, RunState.FAILED)
    assert not started(cluster)
    assert [row.state for row in cluster.rows] == ["succeeded", "failed", "skipped", "skipped"]


@pytest.mark.parametrize("end", ["returns", "removed"])
def test_a_rollout_holds_while_a_node_that_it_changed_is_down(end):
    cluster, job = rolling(first=1, batch=1, pause_seconds=20, max_failures=0, schedule="@manual")
    cluster.trigger(job)
    cluster.finish(*started(cluster))
    cluster.silent = {"a": 100}
    make_unavailable(cluster, "a", "drained")
    cluster.run_until(at(5000))
    assert not started(cluster)
    assert [(it.target, it.detail) for it in cluster.open_runs() if it.is_held] == [
        ("b", "a is down")
    ]
    if end == "removed":
        make_unavailable(cluster, "a", end)
    cluster.silent = {}
    assert [run.target for run in started(cluster)] == ["b"]


def test_a_rollout_waits_for_the_report_of_a_node_whose_script_still_runs():
    cluster, job = rolling(batch=2)
    cluster.trigger(job)
    _, second = started(cluster)
    cluster.quiet = frozenset({"a"})
    cluster.finish(second)
    assert not started(cluster)
    cluster.quiet = frozenset()
    assert [run.target for run in started(cluster)] == ["c"]


def test_a_node_that_had_nothing_to_do_does_not_hold_the_rollout():
    cluster, job = rolling(batch=1, exit_codes=ExitCodes(nothing=(99,)))
    cluster.trigger(job)
    cluster.finish(*started(cluster), RunState.FAILED, exit_code=99)
    cluster.silent = {"a": 100}
    assert work_off(cluster) == ["b", "c", "d"]


@pytest.mark.parametrize(("cause", "limit"), [("down", 1), ("drained", 1), ("removed", 0)])
def test_the_next_node_replaces_an_unavailable_canary(cause, limit):
    cluster, job = rolling(first=1, max_failures=limit)
    cluster.add_job("next", "@manual", after=(Dependency(job="job"),))
    cluster.trigger(job)
    make_unavailable(cluster, "a", cause)
    for expected in (["b"], ["c", "d"]):
        runs = started(cluster)
        assert [run.target for run in runs] == expected
        for run in runs:
            cluster.finish(run)
    assert cluster.rows[0].state is RunState.MISSED
    assert [run.job for run in started(cluster)] == ["next"]


def test_a_node_that_is_back_at_its_turn_runs():
    cluster, _ = rolling(batch=1)
    cluster.silent = {"b": 100}
    cluster.run_until(at(60))
    cluster.silent = {}
    cluster.finish(*started(cluster))
    assert [run.target for run in started(cluster)] == ["b"]


def test_a_missed_node_neither_shortens_nor_repeats_the_pause():
    cluster, job = rolling(batch=1, pause_seconds=20)
    cluster.trigger(job)
    cluster.finish(*started(cluster))
    cluster.silent = {"b": 100}
    cluster.run_until(at(19.5))
    assert [(run.target, run.due_at) for run in started(cluster)] == [("c", at(20))]


def test_deleting_the_job_leaves_nothing_behind():
    cluster, job = rolling(batch=1)
    cluster.trigger(job)
    (run,) = started(cluster)
    cluster.do(DeleteJob(at=cluster.now, job_id=job.id))
    cluster.finish(run)
    assert [row.state for row in cluster.rows] == ["skipped"] * 3 + ["succeeded"]
    assert not cluster.open_runs()
    assert not GROUPS.of(cluster.state)


@pytest.mark.heavy
def test_the_failure_handler_starts_after_the_largest_group_stops():
    cluster = Cluster()
    items = ForEach(items=tuple(map(str, range(CASCADE_MAX))))
    job = cluster.add_job(for_each=items, rollout=Rollout(first=1))
    cluster.add_job("undo", "@manual", after=(Dependency(job="job", on="failure"),))
    cluster.trigger(job)
    cluster.finish(*started(cluster), RunState.FAILED)
    assert len(cluster.rows) == CASCADE_MAX
    assert [run.job for run in cluster.open_runs()] == ["undo"]
