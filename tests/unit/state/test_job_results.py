"""A job's state and health come from the runs of all nodes, in the order of events."""

import random
from datetime import timedelta

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.jobs.result import JobResult
from croncord.domain.jobs.result_builder import ResultBuilder, replaced_by
from croncord.domain.model import Dependency, Target
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.outcome import group_outcome
from croncord.domain.runs.record import Inherited, Run, run_id
from croncord.features.notifications.weekly_report import not_recovered
from croncord.state.cluster.nodes import PutNode
from croncord.state.failures.recording import withdraw_loss
from croncord.state.runs.kills import RequestKill
from tests.support import builders
from tests.support.builders import NOON, Cluster, at, node, put_finished
from tests.support.state.snapshots import through_snapshot

pytestmark = pytest.mark.heavy

EVERY_NODE = Target(every_node=True)
FAILED, SUCCEEDED = RunState.FAILED, RunState.SUCCEEDED


def finished(state, target="", *, due=0, decided=0, nodes=1, **fields):
    return Run(
        id=run_id("id-job", at(due), f"{decided}", target),
        job_id="id-job",
        job="job",
        job_version=1,
        script_sha256="",
        nominal_time=at(due),
        due_at=at(due),
        trigger=Trigger.MANUAL,
        state=state,
        target=target,
        shard_count=nodes,
        flow=fields.pop("flow", f"flow-{due}"),
        decided_at=at(due + decided),
        finished_at=at(due + decided),
        **fields,
    )


def attention(cluster, name="job"):
    return builders.attention(cluster.state, name, cluster.now)


def finish_all(cluster, failing=()):
    for run in cluster.claim_all():
        cluster.finish(run, FAILED if run.node in failing else SUCCEEDED)


def test_one_failure_among_500_nodes_decides_also_after_a_restart():
    cluster = Cluster("n0")
    cluster.add_job(target=EVERY_NODE)
    state = cluster.state
    for index in range(1, 500):
        state.nodes[f"n{index}"] = node(f"n{index}")
    runs = sorted(
        (finished(SUCCEEDED, name, nodes=500) for name in state.nodes), key=lambda r: r.id
    )
    failed = msgspec.structs.replace(runs[0], state=FAILED)
    for run in (failed, *runs[1:]):
        put_finished(state, run)
    cluster.state = through_snapshot(state)
    assert cluster.state.digest() == state.digest()
    assert failed not in cluster.state.recent["id-job"]
    assert cluster.state.result_of("id-job").worst.id == failed.id
    assert {it: len(ids) for it, ids in cluster.state.by_last_state.items() if ids} == {"failed": 1}
    assert attention(cluster) == "failed on 1 of 500 nodes"
    assert cluster.state.result_of("id-job").succeeded_at is None

    put_finished(cluster.state, finished(SUCCEEDED, failed.target, decided=60, nodes=500))
    result = cluster.state.result_of("id-job")
    assert (result.text, result.succeeded_at) == ("succeeded on 500 of 500 nodes", at(60))
    assert attention(cluster) is None
    cluster.state.check()


@pytest.mark.parametrize("failing", ["n1", "n2", "n3", "n4"])
def test_a_failure_on_any_one_node_is_the_state_of_the_job(failing):
    cluster = Cluster("n1", "n2", "n3", "n4")
    cluster.add_job(target=EVERY_NODE)
    cluster.run_until(at(61))
    finish_all(cluster, [failing])
    assert cluster.state.last_state("id-job") == "failed"
    assert attention(cluster) == "failed on 1 of 4 nodes"
    assert cluster.state.results


def test_a_failure_without_a_stored_result_lasts_until_that_node_succeeds():
    cluster = Cluster()
    cluster.add_job(target=EVERY_NODE)
    cluster.run_until(at(61))
    finish_all(cluster, ["n2"])
    cluster.state.results.clear()
    cluster.state.rebuild_indexes()
    cluster.run_until(at(121))
    runs = {run.node: run for run in cluster.claim_all()}
    cluster.finish(runs["n1"])
    assert attention(cluster) == "failed on 1 of 3 nodes"
    cluster.finish(runs["n2"])
    assert attention(cluster) is None


@given(st.data())
def test_the_result_equals_the_outcome_function_in_any_order_of_finishing(data):
    states = st.sampled_from([it for it in RunState if it not in ("pending", "running")])
    runs = [
        finished(data.draw(states), target, due=due, decided=decided, nodes=3)
        for due in (0, 60)
        for decided in range(data.draw(st.integers(1, 3)))
        for target in ("n1", "n2", "n3")
        if decided == 0 or data.draw(st.booleans())
    ]
    cluster = Cluster()
    builder, job = ResultBuilder(JobResult()), cluster.add_job(target=EVERY_NODE)
    for run in data.draw(st.permutations(runs)):
        builder.add(run, job, cluster.state)
    result = builder.result()
    expected = group_outcome(run for run in runs if run.nominal_time == runs[-1].nominal_time)
    assert (result.worst.state, result.text) == (expected.state, expected.text)


@pytest.mark.parametrize("target", [Target(), EVERY_NODE])
def test_the_shortcut_for_a_plain_run_gives_the_result_of_the_builder(target):
    cluster, dice, shortcuts = Cluster("n1", "n2"), random.Random(0), 0
    job = cluster.add_job(target=target)
    for _ in range(200):
        builder = ResultBuilder(JobResult())
        for step in range(6):
            run = finished(
                dice.choice([SUCCEEDED, SUCCEEDED, FAILED, RunState.LOST, RunState.SKIPPED]),
                dice.choice(["", "", "", "n1"]),
                due=step + dice.randrange(3),
                decided=dice.randrange(3),
                nodes=dice.choice([1, 1, 1, 2]),
                flow=dice.choice(["", "shared"]),
                inherited=Inherited(generation=dice.randrange(2)),
            )
            short = replaced_by(builder.result(), run)
            builder.add(run, job, cluster.state)
            assert short in (None, builder.result())
            shortcuts += short is not None
    assert shortcuts > 100


def test_two_requests_for_the_same_time_do_not_add_up_to_a_success():
    cluster = Cluster("n1", "n2")
    cluster.add_job(target=EVERY_NODE)
    order = [
        ("a", "n1", FAILED),
        ("b", "n2", FAILED),
        ("b", "n1", SUCCEEDED),
        ("a", "n2", SUCCEEDED),
    ]
    for fence, (flow, name, state) in enumerate(order):
        run = finished(state, name, nodes=2, flow=flow, fence=fence)
        put_finished(
            cluster.state, msgspec.structs.replace(run, id=run_id("id-job", NOON, flow, name))
        )
    assert cluster.state.last_state("id-job") == "failed"


def test_an_every_node_step_has_not_succeeded_before_all_nodes_have_started_it():
    cluster = Cluster("n1", "n2")
    first = cluster.add_job("first", "@manual", target=EVERY_NODE)
    cluster.add_job(schedule="@manual", target=EVERY_NODE, after=(Dependency(job="first"),))
    cluster.trigger(first)
    cluster.decide()
    states = []
    for upstream in cluster.claim_all():
        cluster.finish(upstream)
        cluster.decide()
        finish_all(cluster)
        states.append((cluster.state.last_state("id-job"), cluster.state.result_of("id-job").text))
    assert states == [
        (None, "succeeded on 1 of 2 nodes"),
        ("succeeded", "succeeded on 2 of 2 nodes"),
    ]
    cluster.state.check()


def test_a_failure_outlasts_any_number_of_skipped_runs():
    cluster = Cluster()
    cluster.add_job()
    cluster.run_until(at(61))
    finish_all(cluster, ["n1", "n2", "n3"])
    cluster.add_job(paused=True)
    cluster.run_until(at(600))
    cluster.state = through_snapshot(cluster.state)
    assert (cluster.state.last_state("id-job"), attention(cluster)) == ("skipped", "failed")
    cluster.now += timedelta(days=100)
    assert attention(cluster) == "failed"


def test_a_failure_on_a_node_that_no_longer_matches_needs_no_attention():
    cluster = Cluster()
    for name in ("n1", "n2"):
        cluster.do(PutNode(at=NOON, node=node(name, labels={"role": "web"})))
    cluster.add_job(target=Target(every_node=True, labels={"role": "web"}))
    cluster.run_until(at(61))
    finish_all(cluster, ["n2"])
    cluster.do(PutNode(at=cluster.now, node=node("n2", labels={"role": "db"})))
    assert attention(cluster) is None


def test_a_canceled_delayed_run_does_not_hide_the_runs_before_its_time():
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual")
    cluster.state.put_run(
        later := msgspec.structs.replace(finished(RunState.PENDING, due=9000), is_later=True)
    )
    cluster.do(RequestKill(at=cluster.now, by="user:ada", run_id=later.id))
    cluster.trigger(job)
    cluster.decide()
    finish_all(cluster, ["n1", "n2", "n3"])
    assert cluster.state.last_state(job.id) == "failed"


def test_a_job_whose_lock_is_never_free_needs_attention_until_it_succeeds():
    cluster = Cluster()
    cluster.trigger(cluster.add_job("holder", "@manual", locks=("db",)))
    cluster.decide()
    (holder,) = cluster.claim_all()
    cluster.add_job(locks=("db",))
    cluster.run_until(at(181))
    assert attention(cluster) == "skipped"
    assert not_recovered(cluster.state, NOON)[0].startswith("job: skipped, ")
    cluster.finish(holder)
    cluster.decide()
    finish_all(cluster)
    assert attention(cluster) == "skipped"  # that run was due before the skipped ones
    cluster.run_until(at(241))
    finish_all(cluster)
    assert attention(cluster) is None


def test_an_occasional_overlap_needs_no_attention():
    cluster = Cluster()
    cluster.add_job()
    cluster.run_until(at(61))
    cluster.claim_all()
    cluster.run_until(at(121))
    assert (cluster.state.last_state("id-job"), attention(cluster)) == ("skipped", None)


def test_a_step_that_was_skipped_by_a_pause_needs_attention():
    cluster = Cluster()
    first = cluster.add_job("first", "@manual")
    cluster.add_job(schedule="@manual", after=(Dependency(job="first"),), paused=True)
    cluster.trigger(first)
    cluster.decide()
    finish_all(cluster)
    cluster.add_job(schedule="@manual", after=(Dependency(job="first"),))
    assert (cluster.state.last_state("id-job"), attention(cluster)) == ("skipped", "skipped")


def test_a_lost_run_leaves_the_result_when_it_is_active_again():
    cluster = Cluster("n1", "n2")
    cluster.add_job(target=EVERY_NODE)
    lost = finished(RunState.LOST, "n2", nodes=2)
    for run in (finished(SUCCEEDED, "n1", nodes=2), lost):
        put_finished(cluster.state, run)
    assert attention(cluster) == "lost on 1 of 2 nodes"
    cluster.state.reopen_run(msgspec.structs.replace(lost, state=RunState.RUNNING))
    withdraw_loss(cluster.state, lost.id)
    cluster.state.check()
    assert attention(cluster) is None
    assert cluster.state.result_of("id-job").succeeded_at is None
    put_finished(cluster.state, msgspec.structs.replace(lost, state=FAILED))
    assert attention(cluster) == "failed on 1 of 2 nodes"


@pytest.mark.parametrize("earlier", [SUCCEEDED, FAILED])
def test_a_miss_that_is_decided_ahead_is_not_taken_for_a_clock_change(earlier):
    cluster = Cluster()
    cluster.add_job()
    missed = msgspec.structs.replace(finished(RunState.MISSED, due=60), finished_at=at(59))
    for run in (missed, finished(earlier, due=59)):
        put_finished(cluster.state, run)
    assert [it.run.id for it in cluster.state.failures.values()] == [missed.id]
