"""Dropped runs cause alerts, and a success for an older due time does not end a newer alert."""

from datetime import timedelta

import pytest

from croncord.domain.notifications.model import JOB_KINDS
from croncord.domain.notifications.text import text
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import Inherited
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from tests.support.builders import NOON, at
from tests.support.state.alert_cluster import AlertCluster

MANUAL, STEP, SCHEDULE = Trigger.MANUAL, Trigger.AFTER, Trigger.SCHEDULE
LAST_WEEK = NOON - timedelta(days=7)
OLD_RUNS = [
    {"trigger": Trigger.BACKFILL},
    {"trigger": STEP, "inherited": Inherited(backfill="id-first/b1")},
    {"trigger": MANUAL, "rerun_of": "earlier"},
    {"trigger": STEP},
]


@pytest.mark.parametrize(
    ("trigger", "state", "reason", "alerts"),
    [
        (MANUAL, "skipped", Reason.OVERLAP, 3),
        (MANUAL, "skipped", Reason.PAUSED, 3),
        (MANUAL, "skipped", Reason.EXPIRED, 3),
        (MANUAL, "killed", Reason.REPLACED, 3),
        (MANUAL, "killed", Reason.REQUESTED, 0),
        (MANUAL, "skipped", Reason.REFUSED, 0),
        (MANUAL, "skipped", Reason.DELETED, 0),
        (Trigger.BACKFILL, "skipped", Reason.QUEUE_FULL, 3),
        (STEP, "skipped", Reason.QUEUE_FULL, 3),
        (STEP, "skipped", Reason.DEPENDENCY_FAILED, 0),
        (STEP, "skipped", Reason.PAUSED, 1),
        (STEP, "skipped", Reason.CLUSTER_PAUSED, 1),
        (STEP, "skipped", Reason.CALENDAR, 1),
        (STEP, "skipped", Reason.OUTSIDE_DATES, 1),
        (SCHEDULE, "skipped", Reason.LOCK_HELD, 1),
        (SCHEDULE, "skipped", Reason.OVERLAP, 0),
        (SCHEDULE, "skipped", Reason.PAUSED, 0),
        (SCHEDULE, "skipped", Reason.CALENDAR, 0),
        (SCHEDULE, "killed", Reason.REPLACED, 0),
    ],
)
def test_alerts_for_three_dropped_runs_and_again_after_a_success(trigger, state, reason, alerts):
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    for _ in range(2):
        for _ in range(3):
            cluster.record(job, state, reason, trigger=trigger)
            cluster.wait(1)
        assert (job.id in cluster.state.watches) == bool(alerts)
        cluster.record(job, "succeeded")
    assert cluster.kinds() == (["missed"] * alerts + ["recovery"] if alerts else []) * 2
    assert all((it.state, it.reason) == (state, reason) for it in cluster.notifications("missed"))
    assert job.id not in cluster.state.watches


def test_missed_runs_share_an_alert_only_within_their_cause_and_minute():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    for reasons in ((Reason.LATE, Reason.NO_TARGET, Reason.LATE), (Reason.LATE,)):
        for reason in reasons:
            cluster.record(job, "missed", reason, trigger=SCHEDULE)
        cluster.wait(1)
    counts = [(it.reason, 1 + it.more) for it in cluster.notifications("missed")]
    assert counts == [("late", 2), ("no_target", 1), ("late", 1)]


@pytest.mark.parametrize(("locks", "kinds"), [((), []), (("db",), ["missed"])])
def test_scheduled_runs_that_are_replaced_while_they_wait_for_a_lock_send_one_alert(locks, kinds):
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    for _ in range(3):
        cluster.record(job, "skipped", Reason.REPLACED, trigger=SCHEDULE, locks=locks)
        cluster.wait(1)
    assert cluster.kinds() == kinds


def test_overlapping_scheduled_runs_alert_once_when_the_active_run_is_an_hour_old():
    cluster = AlertCluster()
    job = cluster.add_job("sync", "*/10 * * * *")
    cluster.run_until(at(600))
    cluster.claim_all()
    cluster.run_until(at(3 * 3600))
    assert cluster.timeline() == [(80, "missed")]
    assert cluster.state.watches[job.id].trouble == {"": "missed"}
    said = text(cluster.notifications()[0])
    assert "a scheduled run of sync was skipped because another run of the job was still" in said
    assert "Further skips like this one are not reported" in said
    cluster.complete(job)
    assert cluster.kinds() == ["missed"], "the skipped runs were due after this one"
    cluster.run_until(at(3 * 3600 + 600))
    cluster.claim_all()
    cluster.complete(job)
    assert cluster.kinds() == ["missed", "recovery"]


def test_only_runs_with_the_same_cause_share_a_notification():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    for _ in range(3):
        cluster.record(job, "skipped", Reason.QUEUE_FULL, trigger=STEP)
    cluster.record(job, "skipped", Reason.OVERLAP, by="address:ci")
    cluster.record(job, "killed", Reason.REPLACED)
    cluster.record(job, "missed", Reason.NO_TARGET, trigger=SCHEDULE)
    assert cluster.headlines() == [
        "a workflow step of load was skipped because the job's queue was full, and 2 more",
        "a webhook run of load was skipped because another run of the job was still active",
        "a manual run of load was killed because a newer run replaced it",
        "load missed a scheduled run (no target)",
    ]


def test_runs_that_are_dropped_after_the_first_delivery_share_a_second_one():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    cluster.record(job, "skipped", Reason.QUEUE_FULL)
    results = tuple(DeliveryResult(delivery_id=it, at=NOON) for it in cluster.state.deliveries)
    cluster.do(RecordDeliveries(at=NOON, term=cluster.term, results=results))
    for _ in range(50):
        cluster.record(job, "skipped", Reason.QUEUE_FULL)
    assert [it.more for it in cluster.notifications()] == [49]


def test_an_alert_after_a_recovery_is_delivered_after_it():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    cluster.record(job, "skipped", Reason.OVERLAP)
    cluster.record(job, "succeeded")
    cluster.record(job, "skipped", Reason.OVERLAP)
    assert cluster.kinds() == ["missed", "recovery", "missed"]


def test_a_skip_does_not_hide_the_recovery_from_a_failure():
    cluster = AlertCluster(on=("failure", "recovery"))
    job = cluster.add_job("load", "@manual")
    cluster.record(job, "failed")
    cluster.record(job, "skipped", Reason.OVERLAP)
    cluster.record(job, "succeeded")
    assert cluster.kinds() == ["failure", "recovery"]


@pytest.mark.parametrize("old_run", OLD_RUNS)
def test_a_success_for_an_older_due_time_keeps_the_alert_and_the_timer(old_run):
    cluster = AlertCluster(on=JOB_KINDS)
    job = cluster.add_job("load", "@manual", expect_within_seconds=3600)
    cluster.record(job, "failed")
    cluster.wait(30)
    cluster.record(job, "succeeded", due=LAST_WEEK, **old_run)
    cluster.wait(31)
    assert cluster.kinds() == ["failure", "success", "late"]
    assert cluster.headlines()[1] == "load succeeded, but still has 1 open failure"


def test_a_rerun_of_the_newest_failure_recovers_and_resets_the_timer():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual", expect_within_seconds=3600)
    failed = cluster.record(job, "failed")
    cluster.wait(30)
    cluster.record(job, "skipped", Reason.CALENDAR, trigger=SCHEDULE)
    cluster.record(job, "succeeded", due=failed.nominal_time, rerun_of=failed.id)
    cluster.wait(31)
    assert cluster.kinds() == ["failure", "recovery"]


def test_a_backfill_ends_the_alert_about_its_own_due_time():
    cluster = AlertCluster()
    job = cluster.add_job("load", "@manual")
    for state in ("failed", "succeeded"):
        cluster.record(job, state, trigger=Trigger.BACKFILL, due=LAST_WEEK)
    assert cluster.kinds() == ["failure", "recovery"]


def test_a_job_that_its_lock_limits_has_one_alert_until_it_keeps_its_schedule():
    cluster = AlertCluster()
    holder = cluster.add_job("backup", "@manual", locks=("db",))
    job = cluster.add_job("sync", "* * * * *", locks=("db",))
    for cycle in range(1, 4):
        cluster.start(holder, key=str(cycle))
        cluster.run_until(at(cycle * 180 + 10))
        cluster.complete(holder)
        cluster.complete(job)
        assert job.id in cluster.state.failures.counts
    assert cluster.kinds() == ["missed"]
    cluster.run_until(at(600))
    cluster.claim_all()
    cluster.complete(job)
    assert cluster.kinds()[-2:] == ["missed", "recovery"]
    assert job.id not in cluster.state.failures.counts
