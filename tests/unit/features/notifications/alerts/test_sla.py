"""Who must end by a time: told when it can hardly be kept, and again when it was not."""

from datetime import timedelta

import pytest

from croncord.domain.notifications.model import Notify
from croncord.domain.notifications.text import headline, text
from croncord.domain.runs.lifecycle import RunState
from tests.support.state.alert_cluster import AlertCluster


def with_history(must_end_by, minutes=30):
    """Return a cluster with a job that took so long the last time."""
    cluster = AlertCluster()
    job = cluster.add_job("report", "@manual", must_end_by=must_end_by)
    run = cluster.start(job)
    cluster.now += timedelta(minutes=minutes)
    cluster.finish(run, RunState.SUCCEEDED)
    return cluster, job


@pytest.mark.parametrize(
    ("must_end_by", "told"),
    [
        ("2h", [(150, "too_long")]),  # how much is left of a run that takes longer, nobody knows
        ("20m", [(31, "too_long"), (50, "too_long")]),
        ("12:45", [(31, "too_long"), (45, "too_long")]),
        ("12:20", []),  # tomorrow
        ("", []),
    ],
)
def test_a_deadline_is_notified_when_it_is_at_risk_and_once_when_it_is_missed(must_end_by, told):
    cluster, job = with_history(must_end_by)
    cluster.start(job)
    cluster.wait(150)
    assert cluster.timeline() == told


@pytest.mark.parametrize("is_queued", [False, True])
def test_each_new_leader_repeats_neither_alert_of_a_running_or_queued_run(is_queued):
    cluster, job = with_history("20m")
    if is_queued:
        cluster.trigger(job)
    else:
        cluster.start(job)
    for _ in range(30):
        cluster.wait(1)
        cluster.restart()
    assert cluster.timeline() == [(31, "too_long"), (50, "too_long")]


def test_a_run_may_pass_its_deadline_and_take_too_long_at_one_look():
    cluster = AlertCluster()
    notify = Notify(too_long_seconds=600)
    job = cluster.add_job("report", "@manual", must_end_by="10m", notify=notify)
    cluster.start(job)
    cluster.now += timedelta(minutes=10)
    cluster.wait(2)
    said = sorted(headline(it.notice)[:24] for it in cluster.state.deliveries.values())
    assert said == ["report is taking too lon", "report missed its deadli"]


def test_the_notifications_state_the_deadline_and_the_reason():
    cluster, job = with_history("20m")
    run = cluster.start(job)
    cluster.wait(21)
    before, after = (text(it.notice) for it in cluster.state.deliveries.values())
    assert "report is likely to miss its deadline of 2026" in before
    assert "The job usually takes 30 min; the deadline is in 19 min." in before
    assert "report missed its deadline of 2026" in after
    cluster.finish(cluster.state.open_runs[run.id], RunState.SUCCEEDED)
    assert [kind for _, kind in cluster.timeline()] == ["too_long", "too_long", "recovery"]
    assert cluster.state.watches[job.id].trouble == {}
