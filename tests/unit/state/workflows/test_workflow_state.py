"""Flows: jobs that wait for all of several, and parts that run again."""

import random

import pytest

from croncord.domain.model import Dependency, Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import PauseJob
from croncord.state.runs.kills import RequestKill
from croncord.state.workflows import joins
from croncord.state.workflows.reruns import ContinueFlow
from tests.plugins.selection import sweep
from tests.support.builders import NOON, Cluster, at, node

pytestmark = pytest.mark.heavy

GOOD, FAILED = RunState.SUCCEEDED, RunState.FAILED


def nightly(**wishes) -> Cluster:
    """`load` starts `left` and `right`, `join` waits for both, `report` for that."""
    cluster = Cluster()
    cluster.add_job("load", "@manual")
    for name in ("left", "right"):
        cluster.add_job(name, "@manual", after=(Dependency(job="load"),))
    after = tuple(Dependency(job=name, on=on) for name, on in wishes.items())
    after = after or (Dependency(job="left"), Dependency(job="right"))
    cluster.add_job("join", "@manual", after=after, after_mode="all")
    cluster.add_job("report", "@manual", after=(Dependency(job="join"),))
    return cluster


def begin(cluster: Cluster, name: str = "load", **fields) -> str:
    """Start a job by hand; returns the flow."""
    run = cluster.trigger(cluster.state.job_named(name), **fields)
    cluster.decide()
    return run.id


def end(cluster: Cluster, name: str, state: RunState = GOOD, target: str = "") -> Run:
    """End the job's run that is open."""
    cluster.now += at(1) - NOON
    cluster.decide()
    cluster.claim_all()
    (run,) = [
        run
        for run in cluster.open_runs()
        if run.job == name and run.node and (not target or run.target == target)
    ]
    cluster.finish(run, state)
    return run


def again(cluster: Cluster, run: Run) -> object:
    """Go on from a run."""
    command = ContinueFlow(
        at=cluster.now,
        by="user:ada",
        job_id=run.job_id,
        failed_run=run.id,
        flow=run.flow_id,
        nominal_time=run.nominal_time,
        target=run.target,
        upstream=run.upstream,
        joined=run.joined,
        inherited=run.inherited,
    )
    return cluster.do(command)


def told(cluster: Cluster, name: str) -> list[str]:
    """Return the states of a job's rows in the order in which they were made."""
    rows = {run.id: run for run in (*cluster.rows, *cluster.open_runs())}.values()
    mine = sorted((run for run in rows if run.job == name), key=lambda run: run.decided_at)
    return [f"{run.state} {run.reason or ''}".strip() for run in mine]


@pytest.mark.parametrize("order", [("left", "right"), ("right", "left")])
def test_a_join_starts_once_when_the_last_of_all_has_ended(order):
    cluster = nightly()
    flow = begin(cluster)
    end(cluster, "load")
    first = end(cluster, order[0])
    assert told(cluster, "join") == []
    last = end(cluster, order[1])
    (join,) = [run for run in cluster.open_runs() if run.job == "join"]
    assert (join.flow, join.upstream) == (flow, last.id)
    assert set(join.joined) == {first.id, last.id}
    end(cluster, "join")
    end(cluster, "report")
    assert {run.flow_id for run in cluster.rows} == {flow}
    assert len(cluster.rows) == 5


@pytest.mark.parametrize(
    ("wishes", "left", "right", "becomes"),
    [
        ({"left": "success", "right": "success"}, GOOD, FAILED, ["skipped dependency_failed"]),
        ({"left": "success", "right": "success"}, FAILED, GOOD, ["skipped dependency_failed"]),
        ({"left": "always", "right": "always"}, FAILED, RunState.TIMED_OUT, ["pending"]),
        ({"left": "success", "right": "failure"}, GOOD, FAILED, ["pending"]),
        ({"left": "success", "right": "failure"}, GOOD, GOOD, []),
        ({"left": "failure", "right": "success"}, GOOD, FAILED, []),
    ],
)
def test_each_of_all_must_have_ended_as_asked(wishes, left, right, becomes):
    cluster = nightly(**wishes)
    begin(cluster)
    end(cluster, "load")
    end(cluster, "left", left)
    assert told(cluster, "join") == []
    end(cluster, "right", right)
    assert told(cluster, "join") == becomes


def test_a_job_named_twice_is_waited_for_once_and_either_end_will_do():
    cluster = Cluster()
    cluster.add_job("load", "@manual")
    both = (Dependency(job="load"), Dependency(job="load", on="failure"))
    cluster.add_job("join", "@manual", after=both, after_mode="all")
    begin(cluster)
    end(cluster, "load", FAILED)
    assert told(cluster, "join") == ["pending"]


def test_workflows_do_not_mix():
    cluster = nightly()
    for name in ("load", "left", "right"):
        job = cluster.state.job_named(name)
        cluster.add_job(name, "@manual", overlap="allow", after=job.spec.after)
    first, second = begin(cluster), begin(cluster, key="another")
    for _ in range(2):
        cluster.claim_all()
        run = next(run for run in cluster.open_runs() if run.job == "load")
        cluster.finish(run)
    cluster.decide()
    cluster.claim_all()
    left = next(run for run in cluster.open_runs() if (run.job, run.flow) == ("left", first))
    right = next(run for run in cluster.open_runs() if (run.job, run.flow) == ("right", second))
    cluster.finish(left)
    cluster.finish(right)
    assert told(cluster, "join") == []


def test_a_retry_in_the_middle_is_waited_for():
    cluster = nightly()
    job = cluster.state.job_named("left")
    cluster.add_job(
        "left", "@manual", after=job.spec.after, retries=Retries(count=1, delay_seconds=5)
    )
    begin(cluster)
    end(cluster, "load")
    end(cluster, "left", FAILED)
    end(cluster, "right")
    assert told(cluster, "join") == []
    cluster.run_until(cluster.now + (at(10) - NOON))
    end(cluster, "left")
    assert told(cluster, "join") == ["pending"]


def test_what_is_skipped_by_a_rule_has_not_ended_until_a_user_resumes_from_it():
    cluster = nightly()
    cluster.do(PauseJob(at=cluster.now, job_id="id-left", paused=True))
    begin(cluster)
    end(cluster, "load")
    end(cluster, "right")
    assert told(cluster, "join") == []
    skipped = next(run for run in cluster.rows if run.job == "left")
    assert skipped.reason is Reason.PAUSED
    again(cluster, skipped)
    end(cluster, "left")
    assert told(cluster, "join") == ["pending"]


def test_an_every_node_job_has_ended_when_it_has_on_all_nodes():
    cluster = Cluster()
    cluster.do(PutNode(at=NOON, node=node("n4", up=False)))
    cluster.silent = {"n4": 100}
    cluster.add_job("each", "1 12 * * *", target=Target(every_node=True))
    cluster.add_job("join", "@manual", after=(Dependency(job="each"),), after_mode="all")
    cluster.run_until(at(60))
    assert (
        len({run.flow_id for run in cluster.open_runs()} | {r.flow_id for r in cluster.rows}) == 1
    )
    for name in ("n1", "n2", "n3"):
        assert told(cluster, "join") == []
        end(cluster, "each", target=name)
    assert told(cluster, "join") == ["skipped dependency_failed"]
    missed = next(run for run in cluster.rows if run.target == "n4")
    cluster.silent = {}
    cluster.do(PutNode(at=NOON, node=node("n4")))
    again(cluster, missed)
    end(cluster, "each")
    assert told(cluster, "join")[1:] == ["pending"]


def test_resuming_runs_the_failed_step_and_what_follows():
    cluster = nightly()
    flow = begin(cluster)
    end(cluster, "load")
    end(cluster, "right")
    failed = end(cluster, "left", FAILED)
    assert told(cluster, "report") == ["skipped dependency_failed"]
    outcome = again(cluster, failed)
    assert again(cluster, failed).value.id == outcome.value.id
    assert (outcome.value.flow, outcome.value.nominal_time) == (flow, failed.nominal_time)
    refused = again(cluster, outcome.value).refusal
    assert refused.code == "conflict"
    for name in ("left", "join", "report"):
        end(cluster, name)
    assert told(cluster, "join") == ["skipped dependency_failed", "succeeded"]
    assert told(cluster, "report") == ["skipped dependency_failed", "succeeded"]
    assert told(cluster, "right") == ["succeeded"]


def test_resuming_from_the_beginning_decides_a_far_join_after_all_before_it():
    """`far` waits for the beginning and for the end of a chain: what that did before counts no more."""
    cluster = Cluster()
    cluster.add_job("a", "@manual")
    cluster.add_job("b", "@manual", after=(Dependency(job="a"),))
    cluster.add_job("c", "@manual", after=(Dependency(job="b"),))
    both = (Dependency(job="a"), Dependency(job="c"))
    cluster.add_job("far", "@manual", after=both, after_mode="all")
    begin(cluster, "a")
    failed = end(cluster, "a", FAILED)
    assert told(cluster, "far") == ["skipped dependency_failed"]
    again(cluster, failed)
    for name in ("a", "b", "c"):
        assert told(cluster, "far") == ["skipped dependency_failed"]
        end(cluster, name)
    assert told(cluster, "far") == ["skipped dependency_failed", "pending"]


def test_the_truth_about_a_lost_run_counts_while_others_are_waited_for():
    cluster = nightly()
    begin(cluster)
    end(cluster, "load")
    cluster.decide()
    cluster.claim_all()
    left, right = (
        next(run for run in cluster.open_runs() if run.job == name) for name in ("left", "right")
    )
    cluster.finish(left, RunState.LOST)
    cluster.finish(left)
    assert told(cluster, "join") == []
    cluster.finish(right)
    assert told(cluster, "join") == ["pending"]


def test_a_kill_in_the_middle_is_a_failure():
    cluster = nightly()
    begin(cluster)
    end(cluster, "load")
    left = next(run for run in cluster.open_runs() if run.job == "left")
    cluster.do(RequestKill(at=cluster.now, run_id=left.id))
    end(cluster, "right")
    assert told(cluster, "join") == ["skipped dependency_failed"]


def test_old_workflows_are_forgotten(monkeypatch):
    monkeypatch.setattr(joins, "FLOWS_KEPT", 3)
    cluster = nightly()
    flows = []
    for number in range(5):
        flows.append(begin(cluster, key=str(number)))
        for name in ("load", "left", "right", "join", "report"):
            end(cluster, name)
    assert list(cluster.state.flows) == flows[-3:]


@pytest.mark.parametrize("seed", sweep(range(30)))
def test_in_any_order_each_part_of_a_web_of_joins_runs_once(seed):
    rng = random.Random(seed)
    cluster = Cluster()
    cluster.add_job("j0", "@manual")
    for number in range(1, 9):
        before = rng.sample(range(number), min(number, rng.randint(1, 3)))
        after = tuple(Dependency(job=f"j{each}") for each in before)
        cluster.add_job(f"j{number}", "@manual", after=after, after_mode="all")
    begin(cluster, "j0")
    failures = 0
    while runs := cluster.open_runs():
        cluster.now += at(1) - NOON
        cluster.decide()
        cluster.claim_all()
        run = rng.choice(runs)
        run = cluster.state.open_runs[run.id]
        if failures < 3 and rng.random() < 0.3:
            failures += 1
            cluster.finish(run, FAILED)
            again(cluster, cluster.state.run(run.id))
        else:
            cluster.finish(run)
        cluster.decide()
    for number in range(9):
        assert told(cluster, f"j{number}").count("succeeded") == 1
