"""A deadline counts from the due time and alerts when there is no success, even without a run."""

from datetime import timedelta

import pytest

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.model import Target
from croncord.domain.notifications.text import text
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.state.calendars import PutCalendar
from croncord.state.jobs import PauseJob
from croncord.state.notifications.deadlines import UNMET_MAX
from croncord.state.runs.backfills import Backfill
from tests.support.builders import NOON, at
from tests.support.state.alert_cluster import AlertCluster, after


def workflow(**fields):
    """Return a cluster with extract -> load -> report; report has a deadline of ten minutes."""
    cluster = AlertCluster()
    freeze = CalendarSpec(name="freeze", dates=(f"{NOON:%Y-%m-%d}",))
    cluster.do(PutCalendar(at=NOON, calendar=freeze))
    extract = cluster.add_job("extract", "@manual")
    load = cluster.add_job("load", "@manual", after=after("extract"), **fields.pop("load", {}))
    fields = {"after": after("load"), "must_end_by": "10m"} | fields
    return cluster, extract, load, cluster.add_job("report", "@manual", **fields)


def deadline_alerts(cluster):
    return [minute for minute, kind in cluster.timeline() if kind == "too_long"]


def test_a_hanging_upstream_step_causes_one_alert_and_a_recovery():
    cluster, extract, load, report = workflow()
    cluster.start(extract)
    cluster.wait(5)
    assert cluster.deadlines.next_at == at(600)
    cluster.restart()
    cluster.wait(10)
    cluster.restart()
    cluster.wait(5)
    for job in (extract, load, report):
        cluster.wait(1)
        cluster.complete(job)
    assert cluster.timeline() == [(10, "too_long"), (23, "recovery")]
    assert text(cluster.notifications()[0]).splitlines() == [
        "CronCord: report missed its deadline of 2026-11-24 12:10:00 UTC.",
        "Scheduled for 2026-11-24 12:00:00 UTC.",
        "The job has not run, because the earlier step extract is still running.",
    ]


@pytest.mark.parametrize(
    ("failing", "detail"),
    [
        ("extract", "The job has not run, because the earlier step extract failed."),
        ("report", "The run failed."),
    ],
)
def test_a_failure_that_is_not_fixed_causes_an_alert_at_the_deadline(failing, detail):
    cluster, *jobs = workflow()
    cluster.start(jobs[0])
    for job in jobs:
        cluster.complete(job, RunState.FAILED if job.name == failing else RunState.SUCCEEDED)
    cluster.restart()
    cluster.wait(30)
    assert cluster.timeline() == [(0, "failure"), (10, "too_long")]
    assert cluster.notifications()[1].detail == detail
    assert cluster.state.watches[jobs[2].id].unmet == ()


def test_a_late_workflow_recovers_although_the_next_run_was_skipped_for_it():
    cluster, *jobs = workflow()
    cluster.start(jobs[0])
    cluster.wait(5)
    cluster.record(jobs[0], "skipped", Reason.OVERLAP, trigger=Trigger.SCHEDULE)
    cluster.wait(15)
    for job in jobs:
        cluster.complete(job)
    assert cluster.timeline() == [(10, "too_long"), (15, "too_long"), (20, "recovery")]


def test_a_failure_that_is_fixed_in_time_causes_no_deadline_alert():
    cluster, *jobs = workflow()
    cluster.start(jobs[0])
    cluster.complete(jobs[0], RunState.FAILED)
    cluster.wait(5)
    cluster.start(jobs[0])
    for job in jobs:
        cluster.complete(job)
    cluster.wait(30)
    assert cluster.kinds() == ["failure", "recovery"]


@pytest.mark.parametrize("skipped", ["extract", "report"])
@pytest.mark.parametrize(
    ("reason", "alerts"),
    [(Reason.LOCK_HELD, [10]), (Reason.OVERLAP, [10]), (Reason.PAUSED, []), (Reason.CALENDAR, [])],
)
def test_a_skipped_scheduled_run_misses_the_deadline_unless_it_was_meant(skipped, reason, alerts):
    cluster, *_ = workflow()
    cluster.record(cluster.state.job_named(skipped), "skipped", reason, trigger=Trigger.SCHEDULE)
    cluster.wait(30)
    assert deadline_alerts(cluster) == alerts


@pytest.mark.parametrize("result", [None, RunState.FAILED])
@pytest.mark.parametrize(
    "fields",
    [
        {"paused": True},
        {"calendars": ("freeze",)},
        {"end_at": NOON - timedelta(days=1)},
        {"load": {"calendars": ("freeze",)}},
    ],
)
def test_a_step_that_may_not_run_has_no_deadline(fields, result):
    cluster, extract, *_ = workflow(**fields)
    cluster.start(extract)
    if result:
        cluster.complete(extract, result)
    cluster.wait(30)
    assert deadline_alerts(cluster) == []
    assert cluster.look() is None


def test_a_failure_handler_has_a_deadline_only_once_it_is_needed():
    cluster, extract, load, _ = workflow(after=after("load", on="failure"))
    joined = {"after": after("load", "report"), "after_mode": "all", "must_end_by": "10m"}
    cluster.add_job("join", "@manual", **joined)
    cluster.start(extract)
    cluster.wait(20)
    assert cluster.kinds() == []
    cluster.complete(extract)
    cluster.complete(load, RunState.FAILED)
    cluster.wait(1)
    assert "report" in {it.job for it in cluster.notifications("too_long")}


def test_a_join_misses_its_deadline_while_one_branch_hangs():
    cluster, extract, load, _ = workflow(after=after("load", "side"), after_mode="all")
    cluster.add_job("side", "@manual", after=after("extract"))
    cluster.start(extract)
    cluster.complete(extract)
    cluster.complete(load)
    cluster.wait(20)
    assert deadline_alerts(cluster) == [10]
    assert "side is still running" in cluster.notifications()[0].detail


def test_a_run_without_dependents_sets_no_deadline_for_them():
    cluster, extract, *_ = workflow()
    cluster.start(extract, fire_dependents=False)
    cluster.wait(20)
    cluster.complete(extract, RunState.FAILED)
    cluster.wait(20)
    assert cluster.kinds() == ["failure"]


def test_a_backfill_and_its_steps_have_no_deadline():
    cluster, *jobs = workflow()
    ticks = (NOON - timedelta(hours=2),)
    cluster.do(
        Backfill(at=NOON, job_id=jobs[0].id, backfill_id="b", ticks=ticks, fire_dependents=True)
    )
    cluster.decide()
    cluster.claim_all()
    for job in jobs:
        cluster.wait(1)
        cluster.complete(job)
    assert cluster.kinds() == []


def test_an_every_node_job_alerts_once_although_one_node_succeeded():
    cluster = AlertCluster(on=("too_long",))
    job = cluster.add_job("rollout", "@manual", must_end_by="10m", target=Target(every_node=True))
    cluster.start(job)
    first, *others = cluster.open_runs()
    for run in others:
        cluster.finish(run, RunState.FAILED)
    cluster.finish(first)
    cluster.wait(20)
    assert cluster.timeline() == [(10, "too_long")]


def test_pausing_the_job_cancels_its_pending_deadline():
    cluster, _, _, report = workflow()
    cluster.record(report, "failed")
    cluster.do(PauseJob(at=NOON, job_id=report.id, paused=True))
    cluster.wait(20)
    assert cluster.kinds() == ["failure"]


def test_many_unmet_due_times_take_bounded_state_and_share_one_alert():
    cluster, _, _, report = workflow()
    for second in range(100):
        cluster.record(report, "skipped", Reason.OVERLAP, trigger=Trigger.SCHEDULE, due=at(-second))
    assert len(cluster.state.watches[report.id].unmet) == UNMET_MAX
    cluster.now = at(3600)
    cluster.wait(2)
    assert cluster.headlines() == [
        "report missed its deadline of 2026-11-24 12:10:00 UTC, and 19 more before it"
    ]


def test_the_alert_does_not_name_a_distant_job_of_another_team():
    cluster, extract, *_ = workflow(tags=("billing",))
    cluster.start(extract)
    cluster.wait(10)
    assert "extract" not in text(cluster.notifications()[0])
