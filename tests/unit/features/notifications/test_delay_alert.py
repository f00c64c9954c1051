"""The cluster's own delay raises an alert when it lasts, and the alert ends by itself."""

from datetime import timedelta

import pytest

from croncord.domain.fields import write_fields
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.service.cluster.service import cluster_delay
from tests.support.builders import at
from tests.support.state.alert_cluster import AlertCluster
from tests.support.state.cluster_status import health_from

ONE_NODE = {"leader": "n1", "quorum": True, "voters": 1, "survives": 0, "paused": False}


def skip_each_minute(cluster, minutes, runs=1):
    job = cluster.add_job(schedule="@manual")
    for _ in range(minutes):
        for _ in range(runs):
            cluster.record(job, "skipped", Reason.CLUSTER_DELAY, trigger=Trigger.SCHEDULE)
        cluster.wait(1)


def check(cluster):
    delay = write_fields(cluster_delay(cluster.state, cluster.now))
    health = health_from(ONE_NODE | {"nodes": [], "delay": delay})
    return next((it.verdict, it.message) for it in health.checks if it.check == "delay")


def test_one_interruption_raises_no_alert_however_many_runs_it_costs():
    cluster = AlertCluster()
    skip_each_minute(cluster, 2, runs=20)
    assert check(cluster) == (
        "ok",
        "the cluster delayed or skipped scheduled runs in 2 of the last 10 minutes, which is too brief for an alert",
    )
    cluster.wait(10)
    skip_each_minute(cluster, 2)
    assert cluster.kinds() == []


def test_lasting_delay_raises_one_alert_that_ends_under_another_leader():
    cluster = AlertCluster()
    skip_each_minute(cluster, 5)
    assert check(cluster)[0] == "bad"
    cluster.restart()
    cluster.wait(20)
    assert cluster.timeline() == [(2, "delayed"), (14, "on_time")]
    assert cluster.headlines()[0].endswith("scheduled runs since 2026-11-24 12:00:00 UTC")
    assert check(cluster)[0] == "ok"
    assert not cluster.state.delays


def test_the_alert_ends_when_the_clock_is_set_back():
    cluster = AlertCluster()
    skip_each_minute(cluster, 3)
    cluster.now = at(-86_400)
    cluster.look()
    assert cluster.kinds() == ["delayed", "on_time"]


@pytest.mark.parametrize(
    ("late_seconds", "was_queued", "minutes"),
    [(11, False, 1), (9, False, 0), (11, True, 0)],
)
def test_a_late_start_counts_unless_the_run_was_queued(late_seconds, was_queued, minutes):
    cluster = AlertCluster()
    job = cluster.add_job(schedule="@manual")
    started_at = cluster.now + timedelta(seconds=late_seconds)
    assigned_at = started_at if was_queued else cluster.now
    fields = {"trigger": Trigger.SCHEDULE, "assigned_at": assigned_at, "started_at": started_at}
    cluster.record(job, "succeeded", **fields)
    assert len(cluster.state.cluster_delays.minutes) == minutes
