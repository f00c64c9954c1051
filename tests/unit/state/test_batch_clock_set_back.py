"""Runs that became ready while the clock was ahead start after its correction."""

from datetime import timedelta

import pytest

from croncord.domain.model import ForEach, Rollout, WaitCondition
from croncord.state.cluster.clock import has_future_timers
from croncord.state.waiting.progress import with_wait_ended
from tests.support.builders import at
from tests.support.state.alert_cluster import AlertCluster

YEAR = timedelta(days=365)


@pytest.mark.parametrize("pause", [0, 60])
def test_a_turn_keeps_only_its_pause(pause):
    cluster = AlertCluster()
    rollout = Rollout(batch=1, pause_seconds=pause)
    cluster.trigger(
        cluster.add_job("job", "@manual", for_each=ForEach(items=("a", "b")), rollout=rollout)
    )
    cluster.decide()
    (first,) = cluster.claim_all()
    cluster.now += YEAR
    cluster.finish(first)
    cluster.set_back(at(10))
    assert [run.due_at for run in cluster.open_runs()] == [at(10 + pause)]
    assert not has_future_timers(cluster.state, at(10))


def test_a_run_whose_wait_ended_is_due():
    cluster = AlertCluster()
    cluster.trigger(cluster.add_job("job", "@manual", wait_for=(WaitCondition(file="/in"),)))
    (run,) = cluster.open_runs()
    cluster.state.put_run(with_wait_ended(run, "met", cluster.now + YEAR))
    cluster.set_back(at(10))
    assert [run.due_at for run in cluster.open_runs()] == [at(10)]
    assert not has_future_timers(cluster.state, at(10))
