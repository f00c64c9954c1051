"""What was decided before the leader saw its last word agreed starts nothing side by side."""

import pytest

from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import run_id
from croncord.state.apply import apply
from croncord.state.runs.scheduling import (
    Assignment,
    AssignRuns,
    DecideTicks,
    Decision,
    JobDecisions,
)
from tests.support.builders import NOON, Cluster, at
from tests.support.state.snapshots import through_snapshot


def assign(cluster, run, node):
    assignment = Assignment(run_id=run.id, attempt=run.attempt, node=node)
    return cluster.do(AssignRuns(at=NOON, by="n1", term=1, assignments=(assignment,))).value


@pytest.mark.parametrize(
    ("overlap", "in_hand"),
    [("skip", 1), ("queue_one", 1), ("queue_all", 1), ("replace", 1), ("allow", 2)],
)
def test_two_assignments_of_one_job_both_take_effect_only_if_it_may_overlap(overlap, in_hand):
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", overlap=overlap)
    first, second = (cluster.trigger(job, key=key) for key in "ab")
    assert assign(cluster, first, "n2") == (first.id,)
    assert assign(cluster, second, "n3") == (second.id,) * (in_hand - 1)
    assert sum(run.has_node for run in cluster.open_runs()) == in_hand
    assert assign(cluster, first, "n3") == (first.id,), "it is not in its own way"


def test_runs_on_every_node_overlap_on_their_own_node_only():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", target=Target(every_node=True), overlap="queue_one")
    for key in "ab":
        cluster.trigger(job, key=key)
    runs = cluster.open_runs()
    for run in runs:
        assign(cluster, run, run.target)
    in_hand = [run.target for run in cluster.open_runs() if run.has_node]
    assert len(runs) == 2 * len(in_hand)
    assert set(in_hand) == {run.target for run in runs}


def decided_for(job, node):
    """Return the command that gives a job's next tick to a node."""
    tick = job.next_due
    decision = Decision(
        run_id=run_id(job.id, tick),
        nominal_time=tick,
        due_at=tick,
        trigger=Trigger.SCHEDULE,
        state=RunState.PENDING,
        node=node,
    )
    batch = JobDecisions(
        job_id=job.id,
        job_version=job.version,
        due=tick,
        decisions=(decision,),
        next_due=at(120),
    )
    return DecideTicks(at=tick, by="n1", term=1, jobs=(batch,))


def test_a_node_that_began_with_a_snapshot_names_the_same_run_as_the_others():
    cluster = Cluster()
    job = cluster.add_job(overlap="allow")
    first, second = sorted((cluster.trigger(job, key=key) for key in "ab"), key=lambda run: run.id)
    assert assign(cluster, second, "n2")
    assert assign(cluster, first, "n3")
    job = cluster.add_job(overlap="skip")
    copy = through_snapshot(cluster.state)
    decided = decided_for(job, "n1")
    for state in (cluster.state, copy):
        apply(state, decided)
        assert (
            state.open_runs[run_id(job.id, job.next_due)].detail
            == f"run {first.id} was still active"
        )
    assert copy.digest() == cluster.state.digest()


def test_a_scheduled_run_decided_for_a_node_waits_when_another_run_turns_out_to_be_active():
    cluster = Cluster()
    job = cluster.add_job(overlap="queue_one")
    by_hand = cluster.trigger(job)
    assert assign(cluster, by_hand, "n2")
    tick = job.next_due
    cluster.do(decided_for(job, "n3"))
    waits = cluster.state.open_runs[run_id(job.id, tick)]
    assert (waits.node, waits.fence, waits.reason) == (None, 0, None)
    assert waits.detail == f"run {by_hand.id} was still active"
    cluster.now = tick
    cluster.finish(*cluster.claim_all())
    cluster.decide()
    assert cluster.state.open_runs[waits.id].has_node
