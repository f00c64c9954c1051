"""A long queue adds nothing to the cost of an idle plan, of another run, or of its own next run."""

import sys
from datetime import timedelta

import pytest

from croncord.domain.model import Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.apply import apply
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.runs.backfills import Backfill
from tests.support.builders import NOON, Cluster, at, node

SHORT, LONG = 20, 300
BUSY = Target(labels={"pool": "busy"})
JOB_FIELDS = {
    "lock": {"locks": ("db",)},
    "policy": {"overlap": "queue_all"},
    "backfill": {},
    "node capacity": {"target": BUSY},
    "label capacity": {"target": Target(labels={"pool": "limited"})},
    "no matching node": {"target": Target(labels={"pool": "none"})},
    "later": {},
    "retry delay": {"retries": Retries(count=1, delay_seconds=600)},
    "approval": {"approver": "admin"},
}


class UncheckedCluster(Cluster):
    def do(self, command):
        return apply(self.state, command)


def with_queue(cause, length):
    """Return a cluster with that many waiting runs, each of its own job where the cause allows it."""
    cluster = UncheckedCluster()
    cluster.do(PutNode(at=NOON, node=node("n2", labels=BUSY.labels, max_runs=1)))
    cluster.do(PutNode(at=NOON, node=node("n4", labels={"pool": "limited"})))
    cluster.do(SetLabelLimits(at=NOON, limits={"pool=limited": 1}))
    fields = {"target": Target(nodes=("n3",))} | JOB_FIELDS[cause]
    count = 1 if cause in ("policy", "backfill") else length
    jobs = [cluster.add_job(f"job-{n}", "@manual", **fields) for n in range(count)]
    if cause == "backfill":
        ticks = tuple(at(-60 * n) for n in range(length))
        cluster.do(
            Backfill(at=NOON, job_id=jobs[0].id, backfill_id="b", ticks=ticks, max_parallel=1)
        )
    else:
        run_at = at(600) if cause == "later" else None
        for n in range(length):
            cluster.now += timedelta(milliseconds=1)
            cluster.trigger(jobs[n % count], key=str(n), environment={"A": "1"}, run_at=run_at)
    cluster.decide()
    for run in cluster.claim_all() if cause == "retry delay" else ():
        cluster.finish(run, RunState.FAILED)
    cluster.decide()
    assert len(cluster.state.open_runs) == length
    return cluster


def executed_lines(work):
    lines = 0

    def trace(_frame, _event, _argument):
        nonlocal lines
        lines += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return lines


def costs(cause, length):
    cluster = with_queue(cause, length)
    other = cluster.add_job("other", "@manual", target=Target(nodes=("n1",)))
    active = [run for run in cluster.open_runs() if run.has_node]

    def complete(run):
        assert cluster.claim(run)
        cluster.decide()
        assert cluster.finish(run)
        cluster.decide()

    def run_other():
        run = cluster.trigger(other)
        cluster.decide()
        complete(cluster.state.open_runs[run.id])

    return {
        "idle": executed_lines(cluster.plan),
        "other run": executed_lines(run_other),
        "next run": executed_lines(lambda: [complete(run) for run in active]),
    }


@pytest.mark.parametrize("cause", JOB_FIELDS)
def test_cost_does_not_grow_with_the_queue(cause):
    short, long = costs(cause, SHORT), costs(cause, LONG)
    assert {name: long[name] for name in short if long[name] > 1.1 * short[name]} == {}, short
