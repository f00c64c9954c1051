"""What email and chat channels hear about the open problems, and when."""

import asyncio
from datetime import timedelta

import pytest

from croncord.domain.model import Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import ProblemReporter
from croncord.service.problems.listing import ProblemList
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import PauseJob
from croncord.state.notifications.node_alerts import RaiseNodeAlert
from croncord.state.notifications.outbox import NEW_ALERTS
from croncord.state.notifications.reports import ACKNOWLEDGED, REPORTED, AcknowledgeProblem
from tests.support.state.notifier_cluster import open_harness
from tests.support.state.problem_cluster import REFUSED

FULL = "ERROR: no space left on device"
FAILED = "job failed (exit code 1)"
DAY = 24 * 60


async def test_a_failure_and_its_recovery_are_sent_at_once_and_repeats_only_to_programs(cluster):
    job = cluster.job()
    cluster.fails(job)
    assert await cluster.report() == [FAILED]
    assert REFUSED in cluster.last_text()
    for _ in range(30):
        cluster.fails(job)
        assert await cluster.passes(1) == []
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]
    assert "30 min" in cluster.last_text()
    assert cluster.events("ops") == cluster.events("pager") == ["failure"] * 31 + ["recovery"]
    assert await cluster.passes(120, step=30) == []
    assert not REPORTED.of(cluster.state)
    assert not NEW_ALERTS.of(cluster.state)


async def test_a_known_cause_waits_for_an_update_and_a_new_one_does_not(cluster):
    first, second, third, other = map(cluster.job, ("a", "b", "c", "job"))
    cluster.fails(first)
    await cluster.report()
    cluster.fails(second)
    cluster.fails(third)
    cluster.fails(other, FULL)
    assert await cluster.report() == [FAILED]
    cluster.fails(other, "ERROR: permission denied")
    assert await cluster.passes(60) == [(9, "b failed; other problems: 1 new, 1 changed")]
    assert cluster.last_text().splitlines()[1:] == [
        f"Cause: {REFUSED}",
        "New:",
        "- c: failed: same cause as b",
        "New error:",
        "- job: failed: ERROR: permission denied",
    ]


@pytest.mark.parametrize("is_simultaneous", [False, True])
async def test_a_cause_that_only_waits_for_an_update_is_still_new(cluster, is_simultaneous):
    failing, healthy, third = map(cluster.job, ("failing", "job", "third"))
    cluster.fails(failing)
    await cluster.report()
    cluster.fails(failing, FULL)
    if not is_simultaneous:
        assert await cluster.passes(2) == []
    cluster.fails(healthy, FULL)
    assert await cluster.report() == [f"{FAILED}; other problems: 1 changed"]
    assert FULL in cluster.last_text()
    cluster.fails(third, FULL)
    assert await cluster.report() == []
    assert [message for _, message in await cluster.passes(60)] == ["third failed (exit code 1)"]


async def test_a_cause_stays_known_while_more_failed_work_waits_for_an_update(cluster):
    first, second = map(cluster.job, ("a", "b"))
    cluster.fails(first, environment={"REGION": "eu"})
    await cluster.report()
    cluster.fails(first, environment={"REGION": "us"})
    assert await cluster.passes(2) == []
    cluster.fails(second)
    assert await cluster.report() == []


async def test_other_work_that_fails_in_the_same_way_is_an_update(cluster):
    job = cluster.job()
    cluster.fails(job, environment={"REGION": "eu"})
    await cluster.report()
    cluster.fails(job, environment={"REGION": "us"})
    assert await cluster.passes(20) == [(10, "spread to more work: job failed in 2 runs")]


async def test_a_problem_that_ends_before_a_leader_sees_it_is_sent(cluster):
    job = cluster.job()
    cluster.fails(job)
    cluster.succeeds(job)
    cluster.restart()
    assert await cluster.report() == [FAILED]
    assert "The problem ended after" in cluster.last_text()
    assert await cluster.passes(DAY, step=60) == []


async def test_a_flapping_job_is_announced_once_as_unstable(cluster):
    job, heard = cluster.job(), []
    for minute in range(60):
        (cluster.succeeds if minute % 9 else cluster.fails)(job, trigger=Trigger.SCHEDULE)
        heard += await cluster.passes(1)
    unstable = "job is unstable: it failed, soon after the same problem had ended"
    assert heard == [(1, FAILED), (10, unstable)]
    assert await cluster.passes(100) == [(146, "job is stable again")]


async def test_the_recovery_from_one_failed_scheduled_run_waits_for_a_relapse(cluster):
    job = cluster.job()
    cluster.fails(job, trigger=Trigger.SCHEDULE)
    await cluster.report()
    cluster.succeeds(job, trigger=Trigger.SCHEDULE)
    assert await cluster.passes(60) == [(16, "job recovered")]
    assert "ended after 60 s" in cluster.last_text()


async def test_an_unstable_job_that_keeps_failing_is_an_ordinary_problem_again(cluster):
    job = cluster.job()
    for step in (cluster.fails, cluster.succeeds, *[cluster.fails] * 3):
        step(job)
        await cluster.report()
    assert await cluster.passes(30) == [(16, "still open: job failed")]
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]


async def test_reminders_grow_to_a_day_and_stop_with_an_acknowledgment(cluster):
    job = cluster.add_job("job", "0 3 1 * *")
    run = cluster.fails(job)
    await cluster.report()
    assert [minute // 60 for minute, _ in await cluster.passes(3 * DAY, step=60)] == [2, 10, 34, 58]
    cluster.do(AcknowledgeFailure(at=cluster.now, job_id=job.id, run_id=run.id))
    assert await cluster.passes(3 * DAY, step=60) == []
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]


async def test_an_acknowledgment_of_a_late_job_does_not_cover_the_next_time(cluster):
    job = cluster.job(expect_within_seconds=3 * 3600)
    assert len(await cluster.passes(240, step=60)) == 1
    [late] = ProblemList().of_job(cluster.state, job, cluster.now)
    cluster.do(AcknowledgeProblem(at=cluster.now, key=late.key, occurrence=late.occurrence))
    assert await cluster.passes(2 * DAY, step=60) == []
    cluster.succeeds(job)
    assert await cluster.report() == ["job recovered"]
    assert not ACKNOWLEDGED.of(cluster.state)
    await cluster.passes(240, step=60)
    assert cluster.events("chat") == ["late", "recovery", "late"]


async def test_a_missed_deadline_lasts_until_a_success(cluster):
    job = cluster.job(must_end_by="5m")
    cluster.start(job)
    [(_, alert), (_, reminder)] = await cluster.passes(130, step=5)
    assert alert.startswith("job missed its deadline of")
    assert reminder == "still open: job missed its deadline"
    cluster.complete(job)
    assert await cluster.report() == ["job recovered"]


async def test_a_job_that_paused_itself_recovers_only_when_it_is_resumed(cluster):
    job = cluster.job(pause_after_failures=2)
    cluster.fails(job)
    await cluster.report()
    cluster.fails(job)
    [paused] = await cluster.report()
    assert paused.startswith("job was paused after too many failures")
    cluster.succeeds(job)
    [repaired] = await cluster.report()
    assert repaired == f"still open: {paused}; it has no open failure"
    assert await cluster.passes(120, step=60) == [(120, f"still open: {paused}")]
    assert cluster.events("pager") == ["failure", "failure"]
    cluster.do(PauseJob(at=cluster.now, job_id=job.id, paused=False))
    assert await cluster.report() == ["job was resumed"]
    assert cluster.events("pager") == ["failure", "failure", "recovery"]


async def test_a_down_node_stands_for_its_missed_jobs_and_names_only_the_channels_own(cluster):
    jobs = [cluster.job("a"), cluster.job("b", notify=Notify(channels=("team",))), cluster.job("c")]
    cluster.do(MarkNodes(at=cluster.now, term=1, down=("n3",)))
    for job in jobs[:2]:
        cluster.ends(job, "missed", Reason.NODE_DOWN)
    assert await cluster.passes(1) == []
    cluster.do(RaiseNodeAlert(at=cluster.now, term=1, nodes=("n3",), jobs=("a", "b", "c")))
    assert await cluster.report() == ["node n3 is down; other problems: 1 new"]
    assert "can run: a, c and 1 more" in cluster.last_text()
    assert [it.name for it in cluster.received["chat"][0].problems] == ["node n3", "a"]
    assert [it.job for it in cluster.received["team"]] == ["b"]
    cluster.ends(jobs[-1], "missed", Reason.NODE_DOWN)
    assert [minute for minute, _ in await cluster.passes(480, step=10)] == [121]
    cluster.do(MarkNodes(at=cluster.now, term=1, up=("n3",)))
    back = "still open: a missed a run; node n3 came back after 8 h; other problems: 1 still open"
    assert await cluster.passes(2) == [(483, back)]
    assert cluster.events("chat")[-1] == "node_up"
    assert "- c: missed" in cluster.last_text()
    for job in jobs:
        cluster.succeeds(job)
        await cluster.passes(20, step=10)
    assert cluster.heard("chat")[3:] == ["a recovered; other problems: 1 ended"]


async def test_an_outage_is_one_message_and_hides_no_failure_of_its_jobs(cluster):
    jobs = [cluster.add_job(name, "30 * * * *") for name in ("job", "b", "c", "d")]
    cluster.now = cluster.led_since = cluster.now + timedelta(hours=30)
    cluster.decide()
    assert await cluster.report() == []
    [(_, alert)] = await cluster.passes(1)
    assert alert == "the cluster was down or late, and b missed a run; other problems: 3 new"
    assert "The first missed run was due at least 29.5 h ago." in cluster.last_text()
    cluster.fails(jobs[0])
    assert await cluster.report() == [FAILED]


@pytest.mark.parametrize("reason", [Reason.NO_QUORUM, Reason.NODE_DOWN])
async def test_a_recovery_after_an_outage_waits_only_an_hour_for_the_other_jobs(cluster, reason):
    jobs = [cluster.job(name, target=Target(nodes=("n3",))) for name in ("daily", "monthly")]
    if reason is Reason.NODE_DOWN:
        cluster.do(MarkNodes(at=cluster.now, term=1, down=("n3",)))
        cluster.do(RaiseNodeAlert(at=cluster.now, term=1, nodes=("n3",)))
    for job in jobs:
        cluster.ends(job, "missed", reason)
    await cluster.passes(180, step=10)
    cluster.do(MarkNodes(at=cluster.now, term=1, up=("n3",)))
    await cluster.passes(10)
    cluster.succeeds(jobs[0])
    await cluster.report()
    assert await cluster.passes(120, step=10) == [(250, "daily recovered")]


@pytest.mark.heavy
async def test_many_causes_at_once_send_at_most_ten_messages_a_minute(cluster):
    for number in range(30):
        cluster.fails(cluster.job(f"job{number}"), "")
        await cluster.report()
    assert len(cluster.heard("chat")) == 10
    assert await cluster.passes(1) == [(1, "job10 failed; other problems: 19 new")]


async def test_a_failing_channel_is_reported_to_the_others_and_hears_what_it_missed(cluster):
    cluster.rejecting = {"team"}
    job = cluster.job(notify=Notify(channels=("team",)))
    cluster.fails(job)
    assert await cluster.passes(5) == [(4, "the channel team does not accept notifications")]
    assert "404" not in cluster.last_text()
    cluster.succeeds(job)
    await cluster.passes(3 * DAY, step=60)
    cluster.rejecting = set()
    await cluster.passes(180, step=60)
    assert cluster.heard("team") == ["job recovered"]
    assert cluster.heard("chat")[-1] == "the channel team no longer has a problem"


async def test_a_threshold_holds_back_only_failures_that_the_next_run_repairs(cluster):
    job = cluster.job(notify=Notify(after_failures=3))
    for step in (cluster.fails, cluster.fails, cluster.succeeds, cluster.fails, cluster.fails):
        step(job)
        assert await cluster.report() == []
    cluster.fails(job)
    assert await cluster.report() == [f"{FAILED}, 3 times in a row"]
    cluster.succeeds(job)
    await cluster.passes(180, step=60)
    cluster.fails(job, environment={"REGION": "eu"})
    await cluster.report()
    assert cluster.events("chat") == cluster.events("ops") == ["failure", "recovery", "failure"]


async def test_the_style_can_be_chosen_for_each_channel(cluster):
    cluster.channel("chat", "slack", style="events")
    cluster.channel("ops", "webhook", style="changes")
    job = cluster.job(notify=Notify(on=("failure", "recovery", "success")))
    for step in (cluster.fails, cluster.fails, cluster.succeeds):
        step(job)
        await cluster.report()
    assert cluster.events("chat") == ["failure", "failure", "recovery"]
    assert cluster.events("ops") == ["failure", "success", "recovery"]


async def test_reminders_continue_after_the_clock_was_set_back(cluster):
    cluster.now += timedelta(days=400)
    cluster.fails(cluster.job())
    await cluster.report()
    cluster.now -= timedelta(days=400)
    assert [minute // 60 for minute, _ in await cluster.passes(DAY, step=60)] == [1, 3, 11]


async def test_the_leader_reports_a_failure_without_waiting_for_its_next_check():
    async with open_harness() as harness:
        await harness.channel("ops", "email", style=None)
        seat, findings = harness.join("n1", leads=True), Findings(ProblemList(), lambda _: None)
        reporter = ProblemReporter(name="n1", replica=seat, clock=harness.clock, findings=findings)
        harness.tasks["reporter"] = asyncio.create_task(reporter.run())
        await harness.passes(1)
        await harness.fails()
        await harness.settle()
        assert harness.sink.kinds() == ["failure"]


async def test_the_next_days_missed_deadline_ends_the_acknowledgment(cluster):
    job = cluster.job(must_end_by="5m", notify=Notify(on=("too_long",)))
    for _ in range(2):
        cluster.fails(job)
        [(_, alert)] = await cluster.passes(10)
        assert alert.startswith("job missed its deadline of")
        it = ProblemList().of_job(cluster.state, job, cluster.now)[-1]
        cluster.do(AcknowledgeProblem(at=cluster.now, key=it.key, occurrence=it.occurrence))
        assert await cluster.passes(DAY, step=60) == []


async def test_an_old_problem_hardly_delays_those_of_other_jobs(cluster):
    cluster.fails(cluster.job("old", pause_after_failures=1))
    await cluster.report()
    await cluster.passes(600, step=60)
    cluster.fails(cluster.job())
    cluster.fails(cluster.job("other", pause_after_failures=1), FULL)
    await cluster.report()
    assert "other failed (exit code 1), and is now paused" in cluster.last_text()
    assert await cluster.passes(60) == [(609, FAILED)]


async def test_a_new_error_of_an_unstable_job_is_sent_at_once(cluster):
    job = cluster.job()
    for step in (cluster.fails, cluster.succeeds) * 2:
        step(job)
        await cluster.passes(1)
    cluster.fails(job, FULL)
    assert await cluster.report() == [FAILED]
