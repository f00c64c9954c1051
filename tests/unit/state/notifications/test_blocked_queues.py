"""A run that holds up the queue of a `queue_all` job takes too long, without any setting."""

from datetime import timedelta

import pytest

from croncord.domain.notifications.model import Notify
from croncord.service.problems.listing import ProblemList
from tests.support.state.alert_cluster import AlertCluster


def hang(cluster, minutes):
    for _ in range(minutes // 5):
        cluster.now += timedelta(minutes=5)
        cluster.decide()
        cluster.look()


def started(schedule, level=None, **fields):
    cluster = AlertCluster()
    cluster.state.level = level or cluster.state.level
    job = cluster.add_job("job", schedule, overlap="queue_all", **fields)
    cluster.start(job)
    return cluster, job


def problems(cluster, job):
    return [it.summary for it in ProblemList().of_job(cluster.state, job, cluster.now)]


def test_it_alerts_once_after_an_hour_and_recovers():
    cluster, job = started("*/30 * * * *")
    hang(cluster, 240)
    assert cluster.timeline() == [(65, "too_long")]
    assert problems(cluster, job) == [
        "has been running for more than 60 min, and holds up its queued runs"
    ]
    cluster.complete(job)
    assert (cluster.kinds(), problems(cluster, job)) == (["too_long", "recovery"], [])


def test_it_alerts_only_once_a_scheduled_run_waits():
    cluster, job = started("0 15 * * *")
    hang(cluster, 5)
    cluster.trigger(job, key="manual")
    hang(cluster, 235)
    assert cluster.timeline() == [(180, "too_long")]


@pytest.mark.parametrize(
    "fields", [{"level": 7}, {"notify": Notify(too_long_seconds=5 * 3600)}], ids=["level", "limit"]
)
def test_level_7_or_a_longer_limit_sends_nothing(fields):
    cluster, job = started("*/30 * * * *", **fields)
    hang(cluster, 240)
    assert (cluster.kinds(), problems(cluster, job)) == ([], [])
