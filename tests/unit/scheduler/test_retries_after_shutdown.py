"""The time for which a host stays off does not decide whether its runs are repeated."""

from datetime import timedelta

import pytest

from croncord.domain.model import Retries, Rollout, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import Cluster

RETRIES = {"retries": Retries(count=1, delay_seconds=1)}


def running(**fields):
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", **{"target": Target(nodes=("n2",))} | fields)
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.claim_all()
    return cluster, job, run


def stay_off(cluster):
    cluster.silent = {"n2": 100}
    for _ in range(3):
        cluster.decide()
        cluster.now += timedelta(days=30)
    cluster.silent = {}


def report(cluster, run):
    cluster.finish(run, RunState.FAILED, reason=Reason.NODE_STOPPED)


@pytest.mark.parametrize(
    "policy", [RETRIES, {"delivery": "at_least_once"}], ids=["retries", "delivery"]
)
@pytest.mark.parametrize("is_reported_late", [False, True])
def test_run_is_repeated_after_months(policy, is_reported_late):
    cluster, _, run = running(**policy)
    if not is_reported_late:
        report(cluster, run)
    stay_off(cluster)
    report(cluster, run)
    cluster.now += timedelta(seconds=1)
    cluster.decide()

    (second,) = cluster.claim_all()
    assert (second.id, [it.reason for it in second.attempts]) == (run.id, [Reason.NODE_STOPPED])
    cluster.finish(second)
    assert not cluster.state.failures


def test_late_failure_is_retried_although_later_runs_were_missed():
    cluster, job, run = running(**RETRIES)
    stay_off(cluster)
    cluster.trigger(job)
    stay_off(cluster)
    assert cluster.state.failures.of_run(run.id) is None
    report(cluster, run)
    assert cluster.state.run(run.id).attempt == 2


@pytest.mark.parametrize("result", [RunState.SUCCEEDED, RunState.FAILED])
def test_late_failure_is_not_retried_after_a_later_result(result):
    cluster, job, run = running(**RETRIES)
    stay_off(cluster)
    cluster.trigger(job)
    while cluster.open_runs():
        cluster.run_until(cluster.now + timedelta(seconds=1))
        cluster.finish(*cluster.claim_all(), result)
    report(cluster, run)
    assert cluster.state.run(run.id).state is RunState.FAILED


def test_late_failure_is_not_retried_after_an_acknowledgment():
    cluster, job, run = running(**RETRIES)
    stay_off(cluster)
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    report(cluster, run)
    assert cluster.state.run(run.id).state is RunState.FAILED


async def test_late_failure_is_not_retried_beside_its_rerun():
    async with planner_backend() as backend:
        await backend.job("load", retries={"count": 1})
        run = backend.state.open_runs[await backend.start("load")]
        await backend.lose(run.id)
        rerun = await backend.services.reruns.rerun(ADMIN, run.id)
        await backend.finish(run.id, "failed", node=run.node)
        assert backend.state.run(run.id).state is RunState.FAILED
        assert [*backend.state.open_runs] == [rerun.id]


def test_a_rollout_does_not_wait_for_a_node_that_has_shut_down():
    target = Target(nodes=("n2",), every_node=True)
    cluster, _, run = running(**RETRIES, target=target, rollout=Rollout(batch=1))
    report(cluster, run)
    assert [it.attempt for it in cluster.open_runs()] == [2]
    stay_off(cluster)
    assert cluster.open_runs() == []


def test_failed_retry_of_a_late_failure_stays_an_open_failure():
    cluster, _, run = running(**RETRIES)
    stay_off(cluster)
    report(cluster, run)
    cluster.now += timedelta(seconds=1)
    cluster.decide()
    cluster.finish(*cluster.claim_all(), RunState.FAILED)
    assert cluster.state.failures.of_run(run.id).count == 1


@pytest.mark.parametrize("every_node", [False, True])
def test_retry_ends_when_its_only_node_is_removed(every_node):
    cluster, _, run = running(**RETRIES, target=Target(nodes=("n2",), every_node=every_node))
    report(cluster, run)
    stay_off(cluster)
    cluster.do(RemoveNode(at=cluster.now, name="n2", force=True))
    cluster.decide()
    assert cluster.state.run(run.id).state is RunState.FAILED
