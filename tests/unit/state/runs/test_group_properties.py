"""Random events in run groups: the pace holds, every group ends, and replicas agree."""

from collections import Counter
from datetime import timedelta
from random import Random

import pytest

from croncord.domain.model import Dependency, ForEach, Retries, Rollout, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.apply import apply
from croncord.state.groups.group import GROUPS
from croncord.state.runs.claims import Claim
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.state import ClusterState
from tests.plugins.selection import sweep
from tests.support.builders import Cluster

pytestmark = pytest.mark.heavy


class Replicated(Cluster):
    """Has a second state that rebuilds its indexes before each command, as after a snapshot."""

    def __init__(self, batch):
        self.replica, self.batch = ClusterState(), batch
        super().__init__("n1", "n2", "n3", "n4")

    def do(self, command):
        self.replica.rebuild_indexes()
        outcome = super().do(command)
        assert apply(self.replica, command) == outcome
        assert self.replica.digest() == self.state.digest()
        return outcome

    def claim(self, run):
        assert sum(it.group == run.group for it in self.running() if it.group) < self.batch
        return super().claim(run)

    def running(self):
        return [run for run in self.open_runs() if run.state is RunState.RUNNING]


def random_event(cluster, job, random):
    kind, lost = random.randrange(10), list(cluster.state.lost.values())
    if kind == 0:
        cluster.trigger(job)
    elif kind == 1:
        cluster.silent = dict.fromkeys(random.sample(["n2", "n3", "n4"], random.randrange(3)), 100)
    elif kind == 2 and lost:
        run = random.choice(lost)
        claims = (Claim(run_id=run.id, attempt=run.attempt),)
        cluster.do(ReconnectRuns(at=cluster.now, node=run.node, claims=claims))
    elif kind == 3 and cluster.open_runs() and random.random() < 0.3:
        cluster.do(RequestKill(at=cluster.now, run_id=random.choice(cluster.open_runs()).id))
    elif kind < 7:
        cluster.decide()
        cluster.claim_all()
    elif runs := cluster.running() + lost:
        states = [RunState.SUCCEEDED] * 4 + [RunState.FAILED, RunState.LOST]
        cluster.finish(random.choice(runs), random.choice(states))


@pytest.mark.parametrize("seed", sweep(range(15)))
def test_every_group_ends_and_starts_its_dependent_at_most_once(seed):
    random = Random(seed)
    cluster = Replicated(batch=random.randint(1, 3))
    kinds = [{"target": Target(every_node=True)}, {"for_each": ForEach(items=tuple("abcde"))}]
    job = cluster.add_job(
        schedule="1 12 * * *",
        rollout=Rollout(
            first=random.randrange(3),
            batch=cluster.batch,
            pause_seconds=random.choice([0, 3]),
            max_failures=random.choice([None, 0, 1]),
        ),
        overlap=random.choice(["skip", "allow", "queue_all", "replace"]),
        retries=Retries(count=random.randrange(2), delay_seconds=2),
        delivery=random.choice(["at_most_once", "at_least_once"]),
        locks=random.choice([(), (), ("db",)]),
        **random.choice(kinds),
    )
    cluster.add_job("next", "@manual", after=(Dependency(job="job", on="always"),))
    for _ in range(80):
        cluster.now += timedelta(seconds=1)
        random_event(cluster, job, random)
    cluster.silent = {}
    for _ in range(150):
        cluster.now += timedelta(seconds=5)
        cluster.decide()
        cluster.claim_all()
        for run in [*cluster.running(), *cluster.state.lost.values()]:
            cluster.finish(run)
    assert not cluster.open_runs()
    assert not GROUPS.of(cluster.state)
    rows = {row.id: row for row in cluster.rows}.values()
    dependents = Counter(row.flow_id for row in rows if row.job == "next")
    assert set(dependents.values()) <= {1}
    replaced = {row.flow_id for row in rows if (row.state, row.reason) == ("skipped", "replaced")}
    assert {row.flow_id for row in rows if row.claimed_at} - replaced <= dependents.keys()
