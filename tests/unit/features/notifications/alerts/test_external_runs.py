"""External runs that report their start and no result: alerts, timeouts and late results."""

from datetime import timedelta

import pytest
from builders import NOON
from notifier_cluster import open_stage

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Dependency, Notify
from croncord.domain.notifications.text import link_to
from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.external import DEFAULT_TIMEOUT_SECONDS, RUNS_MAX
from croncord.features.notifications.alerts.external_runs import ping_url_checks
from croncord.state.heartbeats import CheckExternalRuns, RecordPing, ReportRun
from croncord.state.jobs import DeleteJob
from croncord.state.snapshot import decode_state, encode_state
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress

JOB, URL = "id-dump", "url-1"


@pytest.fixture
async def stage():
    async with open_stage() as stage:
        yield stage


async def external_job(stage, **fields):
    await stage.job("dump", **fields)
    url = JobAddress(
        id=URL, name="host", sha256="0", created_at=NOON, created_by="user:ada", purpose="report"
    )
    await stage.do(PutJobAddress(at=NOON, job_id=JOB, made=url))


async def ping(stage, event, **fields):
    at = stage.clock.now()
    return await stage.do(RecordPing(at=at, job_id=JOB, address_id=URL, event=event, **fields))


async def check_after(stage, seconds):
    """Advance the clock and do the leader's check. Returns the command."""
    await stage.clock.advance(seconds)
    now = stage.clock.now()
    checks = tuple(ping_url_checks(stage.state, now))
    command = CheckExternalRuns(at=now, term=stage.state.term, checks=checks)
    await stage.do(command)
    assert not list(ping_url_checks(stage.state, now))
    return command


def records(stage, job=JOB):
    return stage.state.recent.get(job, ())


def states(stage):
    return [run.state for run in records(stage)]


def notices(stage):
    return [delivery.notice for delivery in stage.state.deliveries.values()]


async def test_each_limit_is_reported_once_across_leader_changes(stage):
    notify = Notify(too_long_seconds=10)
    await external_job(stage, notify=notify, must_end_by="30s", timeout_seconds=60)
    await ping(stage, "start")
    seen = []
    for leader in ("n1", "n2", "n3", "n4"):
        stage.join(leader, leads=True)
        await stage.passes(22)
        await stage.kill(leader)
        seen.append(stage.sink.kinds())
    all_three = ["too_long", "too_long", "failure"]
    assert seen == [all_three[:1], all_three[:2], all_three, all_three]
    assert [(run.state, run.reason) for run in records(stage)] == [("timed_out", "timeout")]
    assert stage.state.addresses[JOB][0].begun_at is None
    assert not stage.state.watches[JOB].unmet


async def test_a_repeated_check_changes_nothing(stage):
    await external_job(stage, notify=Notify(too_long_seconds=3), must_end_by="5s")
    await ping(stage, "start")
    command = await check_after(stage, 6)
    digest = stage.state.digest()
    await stage.do(command)
    assert stage.state.digest() == digest == decode_state(encode_state(stage.state)).digest()
    assert [it.must_end_by for it in notices(stage)] == [None, NOON + timedelta(seconds=5)]


async def test_an_alert_links_to_the_job_and_a_success_resolves_it(stage):
    await external_job(stage, notify=Notify(too_long_seconds=3))
    await ping(stage, "start")
    await check_after(stage, 4)
    run = await ping(stage, "success")
    alert, recovery = notices(stage)
    assert (alert.kind, alert.run_id, recovery.kind) == ("too_long", run.id, "recovery")
    assert link_to("https://cron.example", alert) == f"https://cron.example/jobs/{JOB}"


async def test_the_default_timeout_applies_and_the_notification_has_the_last_message(stage):
    await external_job(stage)
    await ping(stage, "start")
    await ping(stage, "log", text="copying table 7")
    await check_after(stage, DEFAULT_TIMEOUT_SECONDS - 1)
    assert states(stage) == []
    await check_after(stage, 1)
    (notice,) = notices(stage)
    assert (notice.kind, notice.state, notice.excerpt) == (
        "failure",
        "timed_out",
        "copying table 7",
    )
    explanation = " ".join(step.text for step in explain_run(records(stage)[0], None))
    assert "reported the start" in explanation
    assert "reported the result" not in explanation


@pytest.mark.parametrize("rids", [("", ""), ("a", "b")])
async def test_a_second_start_does_not_hide_the_first(stage, rids):
    await external_job(stage, timeout_seconds=100)
    await ping(stage, "start", rid=rids[0])
    await check_after(stage, 60)
    await ping(stage, "start", rid=rids[1])
    await check_after(stage, 5)
    second = await ping(stage, "success", rid=rids[1])
    assert second.finished_at - second.started_at == timedelta(seconds=5)
    await check_after(stage, 35)
    assert states(stage) == ["timed_out", "succeeded"]
    assert [it.kind for it in notices(stage)] == ["failure"]


@pytest.mark.parametrize("rid", ["", "a"])
async def test_a_late_success_follows_the_timeout_and_starts_downstream_jobs(stage, rid):
    await external_job(stage, timeout_seconds=100)
    await stage.job("load", after=(Dependency(job="dump"),))
    await ping(stage, "start", rid=rid)
    await check_after(stage, 100)
    assert not stage.state.runs_of_job("id-load")
    await check_after(stage, 7200)
    late = await ping(stage, "success", rid=rid)
    assert states(stage) == ["timed_out", "succeeded"]
    assert late.finished_at - late.started_at == timedelta(seconds=7300)
    assert [it.kind for it in notices(stage) if it.job == "dump"] == ["failure", "recovery"]
    assert [run.upstream for run in stage.state.runs_of_job("id-load")] == [late.id]


async def test_a_late_failure_does_not_start_the_failure_handler_again(stage):
    await external_job(stage, timeout_seconds=100)
    await stage.job("repair", after=(Dependency(job="dump", on="failure"),))
    await ping(stage, "start")
    await check_after(stage, 100)
    await ping(stage, "failure", exit_code=3)
    assert states(stage) == ["timed_out", "failed"]
    assert len(stage.state.runs_of_job("id-repair")) == 1


async def test_the_state_of_a_ping_url_is_bounded(stage):
    await external_job(stage)
    for number in range(2 * RUNS_MAX + 5):
        await ping(stage, "start", rid=str(number))
    runs = stage.state.external_runs[URL]
    assert (len(runs.active), len(runs.ended)) == (RUNS_MAX, RUNS_MAX)
    assert [it.state for it in notices(stage)] == ["timed_out"] * (RUNS_MAX + 5)


@pytest.mark.parametrize(
    "removal",
    [WithdrawJobAddress(at=NOON, job_id=JOB, address_id=URL), DeleteJob(at=NOON, job_id=JOB)],
)
async def test_the_runs_of_a_removed_ping_url_are_forgotten(stage, removal):
    await external_job(stage, timeout_seconds=1)
    await ping(stage, "start")
    await stage.do(removal)
    await check_after(stage, 5)
    assert not stage.state.external_runs
    assert not notices(stage)


async def test_a_start_below_level_4_is_not_checked_and_keeps_its_duration(stage):
    await external_job(stage, timeout_seconds=1)
    stage.state.level = 3
    await stage.do(ReportRun(at=NOON, job_id=JOB, address_id=URL, event="start"))
    await stage.clock.advance(30)
    assert not list(ping_url_checks(stage.state, stage.clock.now()))
    stage.state.level = 4
    assert (await ping(stage, "success")).started_at == NOON
