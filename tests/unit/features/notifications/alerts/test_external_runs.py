"""External runs that report their start and no result: alerts, timeouts and late results."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Dependency, Notify
from croncord.domain.notifications.text import link_to
from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.external import DEFAULT_TIMEOUT_SECONDS, RUNS_MAX
from croncord.features.notifications.alerts.external_runs import ping_url_checks
from croncord.state.heartbeats import CheckExternalRuns, RecordPing
from croncord.state.jobs import DeleteJob
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress
from tests.support.builders import NOON
from tests.support.state.notifier_cluster import open_harness
from tests.support.state.snapshots import through_snapshot

JOB, URL = "id-dump", "url-1"


@pytest.fixture
async def harness():
    async with open_harness() as harness:
        yield harness


async def external_job(harness, **fields):
    await harness.job("dump", **fields)
    url = JobAddress(
        id=URL, name="host", sha256="0", created_at=NOON, created_by="user:ada", purpose="report"
    )
    await harness.do(PutJobAddress(at=NOON, job_id=JOB, made=url))


async def ping(harness, event, **fields):
    at = harness.clock.now()
    return await harness.do(RecordPing(at=at, job_id=JOB, address_id=URL, event=event, **fields))


async def check_after(harness, seconds):
    """Advance the clock and do the leader's check. Returns the command."""
    await harness.clock.advance(seconds)
    now = harness.clock.now()
    checks = tuple(ping_url_checks(harness.state, now))
    command = CheckExternalRuns(at=now, term=harness.state.term, checks=checks)
    await harness.do(command)
    assert not list(ping_url_checks(harness.state, now))
    return command


def records(harness, job=JOB):
    return harness.state.recent.get(job, ())


def states(harness):
    return [run.state for run in records(harness)]


def notifications(harness):
    return [delivery.notice for delivery in harness.state.deliveries.values()]


async def test_each_limit_is_reported_once_across_leader_changes(harness):
    notify = Notify(too_long_seconds=10)
    await external_job(harness, notify=notify, must_end_by="30s", timeout_seconds=60)
    await ping(harness, "start")
    seen = []
    for leader in ("n1", "n2", "n3", "n4"):
        harness.join(leader, leads=True)
        await harness.passes(22)
        await harness.kill(leader)
        seen.append(harness.sink.kinds())
    all_three = ["too_long", "too_long", "failure"]
    assert seen == [all_three[:1], all_three[:2], all_three, all_three]
    assert [(run.state, run.reason) for run in records(harness)] == [("timed_out", "timeout")]
    assert harness.state.addresses[JOB][0].begun_at is None
    assert not harness.state.watches[JOB].unmet


async def test_silence_sends_one_late_alert_and_only_a_success_ends_it(harness):
    await external_job(harness, expect_within_seconds=60)
    harness.join("n1", leads=True)
    await harness.passes(55, step=5)
    assert harness.sink.kinds() == []
    await harness.passes(120, step=5)
    await ping(harness, "start")
    await harness.passes(10, step=5)
    assert harness.sink.kinds() == ["late"]
    await ping(harness, "success")
    await harness.passes(10, step=5)
    assert harness.sink.kinds() == ["late", "recovery"]


async def test_a_repeated_check_changes_nothing(harness):
    await external_job(harness, notify=Notify(too_long_seconds=3), must_end_by="5s")
    await ping(harness, "start")
    command = await check_after(harness, 6)
    digest = harness.state.digest()
    await harness.do(command)
    assert harness.state.digest() == digest == through_snapshot(harness.state).digest()
    assert [it.must_end_by for it in notifications(harness)] == [None, NOON + timedelta(seconds=5)]


async def test_an_alert_links_to_the_job_and_a_success_resolves_it(harness):
    await external_job(harness, notify=Notify(too_long_seconds=3))
    await ping(harness, "start")
    await check_after(harness, 4)
    run = await ping(harness, "success")
    alert, recovery = notifications(harness)
    assert (alert.kind, alert.run_id, recovery.kind) == ("too_long", run.id, "recovery")
    assert link_to("https://cron.example", alert) == f"https://cron.example/jobs/{JOB}"


async def test_the_default_timeout_applies_and_the_notification_has_the_last_message(harness):
    await external_job(harness)
    await ping(harness, "start")
    await ping(harness, "log", text="copying table 7")
    await check_after(harness, DEFAULT_TIMEOUT_SECONDS - 1)
    assert states(harness) == []
    await check_after(harness, 1)
    (notification,) = notifications(harness)
    assert (notification.kind, notification.state, notification.excerpt) == (
        "failure",
        "timed_out",
        "copying table 7",
    )
    explanation = " ".join(step.text for step in explain_run(records(harness)[0], None))
    assert "reported the start" in explanation
    assert "reported the result" not in explanation


@pytest.mark.parametrize("rids", [("", ""), ("a", "b")])
async def test_a_second_start_does_not_hide_the_first(harness, rids):
    await external_job(harness, timeout_seconds=100)
    await ping(harness, "start", rid=rids[0])
    await check_after(harness, 60)
    await ping(harness, "start", rid=rids[1])
    await check_after(harness, 5)
    second = await ping(harness, "success", rid=rids[1])
    assert second.finished_at - second.started_at == timedelta(seconds=5)
    await check_after(harness, 35)
    assert states(harness) == ["timed_out", "succeeded"]
    assert [it.kind for it in notifications(harness)] == ["failure"]


@pytest.mark.parametrize("rid", ["", "a"])
async def test_a_late_success_follows_the_timeout_and_starts_downstream_jobs(harness, rid):
    await external_job(harness, timeout_seconds=100)
    await harness.job("load", after=(Dependency(job="dump"),))
    await ping(harness, "start", rid=rid)
    await check_after(harness, 100)
    assert not harness.state.runs_of_job("id-load")
    await check_after(harness, 7200)
    late = await ping(harness, "success", rid=rid)
    assert states(harness) == ["timed_out", "succeeded"]
    assert late.finished_at - late.started_at == timedelta(seconds=7300)
    assert [it.kind for it in notifications(harness) if it.job == "dump"] == ["failure", "recovery"]
    assert [run.upstream for run in harness.state.runs_of_job("id-load")] == [late.id]


async def test_a_late_failure_does_not_start_the_failure_handler_again(harness):
    await external_job(harness, timeout_seconds=100)
    await harness.job("repair", after=(Dependency(job="dump", on="failure"),))
    await ping(harness, "start")
    await check_after(harness, 100)
    await ping(harness, "failure", exit_code=3)
    assert states(harness) == ["timed_out", "failed"]
    assert len(harness.state.runs_of_job("id-repair")) == 1


async def test_the_state_of_a_ping_url_is_bounded(harness):
    await external_job(harness)
    for number in range(2 * RUNS_MAX + 5):
        await ping(harness, "start", rid=str(number))
    runs = harness.state.external_runs[URL]
    assert (len(runs.active), len(runs.ended)) == (RUNS_MAX, RUNS_MAX)
    assert [it.state for it in notifications(harness)] == ["timed_out"] * (RUNS_MAX + 5)


@pytest.mark.parametrize(
    "removal",
    [WithdrawJobAddress(at=NOON, job_id=JOB, address_id=URL), DeleteJob(at=NOON, job_id=JOB)],
)
async def test_the_runs_of_a_removed_ping_url_are_forgotten(harness, removal):
    await external_job(harness, timeout_seconds=1)
    await ping(harness, "start")
    await harness.do(removal)
    await check_after(harness, 5)
    assert not harness.state.external_runs
    assert not notifications(harness)
