"""Runs that get their node together with the request for them."""

from datetime import timedelta

import pytest
from msgspec import structs

from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id
from croncord.scheduler.planner import assign_along
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import AssignRuns
from tests.support.builders import Cluster


def ask(cluster, job, **fields):
    return TriggerRun(
        at=cluster.now, job_id=job.id, run_id=run_id(job.id, cluster.now, "new"), **fields
    )


def along(cluster, asked, *answering):
    facts = structs.replace(cluster.facts(), answering=frozenset(answering))
    return assign_along(cluster.state, asked, facts, cluster.limits)


def test_it_is_claimed_too_for_a_node_that_answers():
    cluster = Cluster("n1", "n2")
    asked = ask(cluster, cluster.add_job(schedule="@manual"))
    (assigned,) = along(cluster, asked, "n1")
    assert along(cluster, asked, "n1", "n2")[0] == assigned
    for command in (asked, *along(cluster, asked, "n1", "n2")):
        assert cluster.do(command).refusal is None
    run = cluster.state.run(asked.run_id)
    assert (run.node, run.state, run.claimed_at) == ("n2", RunState.RUNNING, cluster.now)
    cluster.silent = {"n2": 61}
    cluster.decide()
    assert cluster.state.run(asked.run_id).state is RunState.LOST


def test_a_node_claims_itself_while_it_may_run_what_was_lost():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual")
    asked = ask(cluster, job)
    for command in (asked, *along(cluster, asked, "n2")):
        cluster.do(command)
    cluster.finish(cluster.state.run(asked.run_id), RunState.LOST)
    cluster.now += timedelta(seconds=1)
    assert len(along(cluster, ask(cluster, job), "n2")) == 1


@pytest.mark.parametrize(
    ("fields", "node"),
    [
        ({}, ""),
        ({"overlap": "allow"}, "n3"),
        ({"target": Target(strategy="spread")}, ""),
        ({"target": Target(strategy="random")}, ""),
        ({"target": Target(nodes=("n1",))}, ""),
        ({"target": Target(every_node=True)}, "n2"),
    ],
)
def test_it_is_the_node_that_the_next_round_would_give(fields, node):
    cluster = Cluster("n1", "n2", "n3", "n4")
    job = cluster.add_job(schedule="@manual", **fields)
    for number in range(3):
        cluster.now += timedelta(seconds=1)
        asked = ask(cluster, job, node=node, business_date=cluster.now.date())
        (assigned,) = along(cluster, asked)
        cluster.do(asked)
        assert cluster.plan().commands == (assigned,)
        cluster.do(assigned)
        assert cluster.plan().commands == ()
        (run,) = cluster.claim_all()
        assert run.node == assigned.assignments[0].node
        if number:
            cluster.finish(run)
        elif job.spec.overlap != "allow":
            assert along(cluster, ask(cluster, job)) == (), "it may have to wait for that one"
            cluster.finish(run)


@pytest.mark.parametrize(
    ("fields", "asked"),
    [
        ({"locks": ("db",)}, {}),
        ({"approver": "operator"}, {}),
        ({"target": Target(every_node=True)}, {}),
        ({"target": Target(nodes=("n9",))}, {}),
        ({}, {"node": "n9"}),
        ({}, {"run_at": "later"}),
    ],
)
def test_a_run_that_waits_for_something_is_left_to_the_next_round(fields, asked):
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", **fields)
    if "run_at" in asked:
        asked = {"run_at": cluster.now + timedelta(hours=1)}
    assert along(cluster, ask(cluster, job, **asked)) == ()


def test_a_request_that_changes_nothing_assigns_nothing():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", overlap="allow")
    asked = ask(cluster, job)
    (assigned,) = along(cluster, asked)
    assert isinstance(assigned, AssignRuns)
    cluster.do(asked)
    assert along(cluster, asked) == (), "it is there already"
    gone = Cluster()
    assert along(gone, asked) == (), "its job is gone"
    assert gone.do(assigned).value == (), "nor does it harm when the request was refused"
