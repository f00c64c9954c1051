"""When a date of an awaited job is complete, and that it stays so until the script starts."""

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.operations.jobs import JobQuery, WhyQuery
from croncord.service import Caller
from croncord.service.jobs.why import WhyService
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

TODAY, HOUR = NOON.date(), 3600
TWICE = "0 13,14 * * *"
TEAM = Caller(
    "token:shop", "viewer", "", grants=(Grant(role="operator", tags=("shop",), run_as=("*",)),)
)


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def workflow(backend, extract=None, load=None, **report):
    await backend.job("extract", **(extract or {}))
    await backend.job("load", **{"after": ["extract"], **(load or {})})
    await backend.job("report", **{"wait_for": [{"job": "load"}], **report})


async def finish(backend, name, state="succeeded", **request):
    await backend.start(name, **request)
    return await backend.end(name, state)


async def ran(backend):
    """Let all scripts succeed, and return their jobs in the order in which they started."""
    return [it.job for it in await backend.end_all()]


async def status(backend, caller=ADMIN):
    run = await backend.services.runs.get(caller, backend.runs("report")[-1].id)
    return run.wait.conditions[0].status


async def rerun(backend, run):
    await backend.wait(1)
    await backend.services.reruns.rerun(ADMIN, run.id)
    await backend.schedule()


async def acknowledge(backend, run):
    now = backend.clock.now()
    await backend.do(AcknowledgeFailure(at=now, job_id=run.job_id, run_id=run.id))
    await backend.schedule()


def result(backend):
    report = backend.runs("report")[-1]
    return report.state, report.reason, report.detail


def warned_of(run):
    text = f"job load for {TODAY} may be incomplete: run {run.id} did not succeed"
    return "succeeded", "warning", text


async def test_a_step_is_complete_after_the_last_time_of_its_upstream_job(backend):
    await workflow(backend, {"schedule": TWICE})
    await backend.start("report")
    await backend.wait(HOUR)
    assert await ran(backend) == ["extract", "load"]
    expected = f"its upstream job extract is scheduled for {TODAY} 14:00:00 UTC"
    assert await status(backend) == expected
    why = await backend.services.get(WhyService).explain(ADMIN, WhyQuery(job="report"))
    assert expected in why.now[0].text
    await backend.wait(HOUR)
    assert await ran(backend) == ["extract", "load", "report"]
    assert result(backend) == ("succeeded", None, "")


@pytest.mark.parametrize(
    ("extract", "load", "starts"),
    [
        # 23:00 in New York is 04:00 UTC: after the step's date, but within its upstream job's.
        ({"schedule": "0 23 * * *", "timezone": "America/New_York"}, {}, False),
        ({"schedule": "0 1 * * *"}, {"timezone": "America/New_York"}, True),
        ({"schedule": "0 23 * * *", "paused": True}, {}, False),
    ],
)
async def test_each_upstream_date_ends_on_its_own_clock(backend, extract, load, starts):
    await workflow(backend, extract, load)
    await finish(backend, "extract")
    await backend.start("report")
    assert await ran(backend) == ["load", "report"][: 1 + starts]


async def test_a_dependency_counts_from_when_it_is_added_until_it_is_removed(backend):
    await workflow(backend)
    await backend.start("report")
    await backend.start("load")
    await backend.services.jobs.patch(ADMIN, "extract", {"after": ["fetch"]})
    await backend.job("fetch")
    await backend.start("fetch", fire_dependents=False)
    await backend.end("load")
    assert await status(backend) == "its upstream job fetch is running"
    await backend.end("fetch")
    await backend.end("report")
    await backend.start("fetch")
    await backend.start("report")
    assert not backend.running("report")
    await backend.services.jobs.patch(ADMIN, "extract", {"after": []})
    await backend.schedule()
    assert backend.running("report")


async def test_a_failure_of_one_of_several_upstream_jobs_blocks_until_acknowledged(backend):
    await backend.job("rates")
    await workflow(backend, load={"after": ["extract", "rates"]})
    failed = await finish(backend, "rates", "failed")
    await finish(backend, "extract")
    await backend.start("report")
    assert await ran(backend) == ["load"]
    assert (await status(backend)).startswith("its upstream job rates has an open failure")
    await acknowledge(backend, failed)
    assert await ran(backend) == ["report"]
    assert result(backend) == warned_of(failed)


@pytest.mark.parametrize("on", ["failure", "always"])
async def test_a_failure_that_the_workflow_handles_gives_a_warning(backend, on):
    await workflow(backend, load={"after": [{"job": "extract", "on": on}]})
    await backend.start("report")
    failed = await finish(backend, "extract", "failed")
    assert await ran(backend) == ["load", "report"]
    assert result(backend) == warned_of(failed)


@pytest.mark.parametrize("is_saved_later", [False, True])
@pytest.mark.parametrize("repair", ["", "rerun", "request", "any_success"])
async def test_a_failed_time_of_the_date_gives_a_warning_until_it_is_repaired(
    backend, repair, is_saved_later
):
    recovery = "any_success" if repair == "any_success" else "auto"
    await backend.job("load", schedule=TWICE, recovery=recovery)
    wait_for = [{"job": "load"}]
    await backend.job("report", wait_for=[] if is_saved_later else wait_for)
    await backend.wait(HOUR)
    failed = await backend.end("load", "failed")
    await backend.wait(HOUR)
    await backend.end("load")
    if repair == "rerun":
        await rerun(backend, failed)
    elif repair == "request":
        await backend.start("load", business_date=str(TODAY))
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": wait_for})
    await backend.start("report")
    await backend.end_all()
    assert result(backend) == (("succeeded", None, "") if repair else warned_of(failed))


async def test_a_step_that_a_failure_skipped_is_a_gap_too(backend):
    await workflow(backend, {"schedule": TWICE})
    await backend.start("report")
    await backend.wait(HOUR)
    await backend.end("extract", "failed")
    await backend.wait(HOUR)
    assert await ran(backend) == ["extract", "load", "report"]
    assert result(backend) == warned_of(backend.runs("load")[0])


async def test_a_run_that_starts_after_its_wait_expired_warns(backend):
    await workflow(backend, wait_until="1h", wait_expired="run", notify={"on": ["warning"]})
    await finish(backend, "load", "failed")
    await backend.start("report")
    await backend.wait(HOUR)
    await backend.end("report")
    text = f"the wait expired, still missing: job load for {TODAY}"
    assert result(backend) == ("succeeded", "warning", text)
    assert [(it.kind, it.detail) for it in backend.notifications("report")] == [("warning", text)]


@pytest.mark.parametrize("load_tags", [[], ["shop"]])
async def test_hidden_upstream_jobs_stay_hidden(backend, load_tags):
    await workflow(backend, {}, {"tags": load_tags}, tags=["shop"], notify={"on": ["warning"]})
    await finish(backend, "load")
    await backend.start("extract", fire_dependents=False)
    run_id = await backend.start("report")
    answers = [await backend.services.get(WhyService).explain(TEAM, WhyQuery(job="report"))]
    answers.append(await backend.services.runs.get(TEAM, run_id))
    failed = await backend.end("extract", "failed")
    await acknowledge(backend, failed)
    await backend.end("report")
    answers += [await backend.services.runs.get(TEAM, run_id), *backend.notifications("report")]
    assert [it.detail.endswith("incomplete: a run did not succeed") for it in answers[2:]] == [
        True
    ] * 2
    text = msgspec.json.encode(answers).decode()
    hidden = ("extract", failed.id, failed.job_id, *(() if load_tags else (" load ",)))
    assert [it for it in hidden if it in text] == []


async def blocked_report(backend, **report):
    """Return the finished run of `extract`, with a report that waits only for a lock."""
    await backend.job("backup", locks=["db"])
    await workflow(backend, locks=["db"], **report)
    await backend.start("backup")
    extract = await finish(backend, "extract")
    await backend.end("load")
    await backend.start("report")
    assert not backend.runs("report")[0].is_waiting
    return extract


@pytest.mark.parametrize("name", ["extract", "load"])
async def test_a_queued_run_waits_again_while_its_date_is_repeated(backend, name):
    await blocked_report(backend)
    await backend.start(name)
    await backend.end("backup")
    failed = await backend.end(name, "failed")
    assert not backend.running()
    await rerun(backend, failed)
    assert (await ran(backend))[-2:] == ["load", "report"]
    assert result(backend) == ("succeeded", None, "")


async def test_a_reopened_wait_expires(backend):
    await blocked_report(backend, wait_until="1h")
    await finish(backend, "load", "failed")
    await backend.wait(HOUR)
    assert result(backend)[:2] == ("missed", "wait_expired")


async def test_an_assigned_run_cannot_be_claimed_once_its_date_is_repeated(backend):
    await blocked_report(backend)
    await backend.finish(backend.running("backup")[0].id, node=backend.running("backup")[0].node)
    run_id, now = backend.runs("report")[0].id, backend.clock.now()
    assignments = (Assignment(run_id=run_id, attempt=1, node="n2"),)
    await backend.do(AssignRuns(at=now, term=backend.state.term, assignments=assignments))
    assert backend.runs("report")[0].node == "n2"
    await backend.run("extract")
    await backend.do(ClaimRuns(at=now, node="n2", claims=(Claim(run_id=run_id, attempt=1),)))
    await backend.schedule()
    assert await ran(backend) == ["extract", "load", "report"]


async def test_a_held_run_waits_again(backend):
    await workflow(backend, schedule="0 13 * * *")
    await backend.wait(HOUR)
    await backend.services.jobs.pause(ADMIN, "report")
    await finish(backend, "load")
    await backend.start("extract")
    await backend.services.jobs.resume(ADMIN, "report")
    await backend.schedule()
    assert await ran(backend) == ["extract", "load", "report"]


async def test_the_rest_of_a_group_waits_again_but_a_retry_does_not(backend):
    group = {"for_each": {"items": ["a", "b"]}, "rollout": {"batch": 1}}
    await workflow(backend, retries={"count": 1, "delay_seconds": 1}, **group)
    await finish(backend, "load")
    await finish(backend, "report", "failed")
    await backend.start("load")
    await backend.wait(1)
    assert (await backend.end("report")).item == "a"
    assert [(it.job, it.item) for it in await backend.end_all()] == [("load", ""), ("report", "b")]


async def test_a_released_run_does_not_wait_again(backend):
    await blocked_report(backend)
    released = await backend.start("report", wait_for=False)
    await backend.start("load")
    await backend.end("backup")
    assert [it.id for it in backend.running("report")] == [released]


async def test_deleting_the_awaited_job_does_not_reopen_a_wait(backend):
    await blocked_report(backend)
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": []})
    await backend.services.jobs.delete(ADMIN, "load")
    assert await ran(backend) == ["backup", "report"]


async def test_a_step_can_wait_for_the_job_that_it_follows(backend):
    await workflow(backend, after=["load"])
    await backend.start("extract")
    assert await ran(backend) == ["extract", "load", "report"]


async def test_a_run_whose_job_has_become_upstream_does_not_block_itself(backend):
    await workflow(backend)
    await backend.start("report", fire_dependents=False)
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": []})
    await backend.services.jobs.patch(ADMIN, "extract", {"after": ["report"]})
    await backend.start("extract")
    assert await ran(backend) == ["extract", "load", "report"]


@pytest.mark.parametrize("awaited", ["extract", "load"])
async def test_an_inbox_is_complete_once_it_has_found_no_further_file(backend, awaited):
    inbox = {"schedule": "@after-end 1s", "wait_for": [{"file": "/in/*", "new": True}]}
    await workflow(backend, inbox, wait_for=[{"job": awaited}])
    await backend.start("report")
    for number in range(2):
        finding = Finding(run_id=backend.runs("extract")[-1].id, files=((number, f"/in/{number}"),))
        await backend.do(ReportFiles(at=backend.clock.now(), node="n1", findings=(finding,)))
        await backend.schedule()
        assert await ran(backend) == ["extract", "load"]
        await backend.wait(1)
        await backend.wait(10)
    await backend.wait(10)
    assert await ran(backend) == ["report"]


@pytest.mark.parametrize(
    ("extract", "report", "expected"),
    [
        ("0 * * * *", {"schedule": "30 * * * *"}, "Schedule this job later"),
        ("*/5 * * * * *", {"schedule": "*/5 * * * * *"}, "Schedule this job later"),
        ("0 6,18 * * *", {"schedule": "0 7 * * *"}, "Schedule this job later"),
        ("@after-end 1m", {"schedule": "0 7 * * *"}, "Schedule this job later"),
        ("0 7 * * *", {"schedule": "0 4 * * *", "wait_until": "06:00"}, "would expire first"),
        ("0 3 * * MON-FRI", {"schedule": "0 4 * * *"}, "is not scheduled for"),
        ("30 4 * * *", {"schedule": "0 4 * * *"}, ""),
        ("0 * * * *", {"schedule": "0 4 * * *", "wait_for": ["load:previous"]}, ""),
    ],
)
async def test_saving_warns_of_a_wait_that_is_met_late_or_never(backend, extract, report, expected):
    await workflow(backend, {"schedule": extract}, **report)
    found = (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="report"))).warnings
    assert [expected in it for it in found] == ([True] if expected else [])


async def skip_by_pause(backend, name):
    """Pause the job for the next hour, and return the run that this skips."""
    await backend.services.jobs.patch(ADMIN, name, {"paused": True})
    await backend.wait(HOUR)
    await ran(backend)
    await backend.services.jobs.patch(ADMIN, name, {"paused": False})
    return next(it for it in backend.runs(name) if it.reason == "paused")


@pytest.mark.parametrize("is_repaired", [False, True])
@pytest.mark.parametrize(("paused", "hour"), [("extract", 13), ("extract", 14), ("load", 13)])
async def test_a_time_that_a_pause_skipped_warns_until_it_is_rerun(
    backend, paused, hour, is_repaired
):
    await workflow(backend, {"schedule": TWICE})
    for it in (13, 14):
        if it == hour:
            skipped = await skip_by_pause(backend, paused)
        else:
            await backend.wait(HOUR)
            await ran(backend)
    if is_repaired:
        await rerun(backend, skipped)
        await ran(backend)
    await backend.start("report")
    assert await ran(backend) == ["report"]
    assert result(backend) == (("succeeded", None, "") if is_repaired else warned_of(skipped))


async def test_a_skipped_upstream_time_from_before_the_dependency_is_read_from_the_history(backend):
    await backend.job("extract", schedule=TWICE)
    skipped = await skip_by_pause(backend, "extract")
    await backend.job("load", after=["extract"])
    await backend.job("report", wait_for=[{"job": "load"}])
    await backend.start("report")
    await backend.wait(HOUR)
    assert await ran(backend) == ["extract", "load", "report"]
    assert result(backend) == warned_of(skipped)


async def test_an_upstream_time_that_was_skipped_after_its_wait_expired_warns(backend):
    await backend.job("rates")
    wait = {"wait_for": [{"job": "rates"}], "wait_until": "10m", "wait_expired": "skip"}
    await workflow(backend, {"schedule": TWICE, **wait})
    await backend.start("report")
    await backend.wait(HOUR)
    await backend.wait(HOUR / 2)
    await finish(backend, "rates")
    await backend.wait(HOUR / 2)
    assert await ran(backend) == ["extract", "load", "report"]
    assert result(backend) == warned_of(backend.runs("extract")[0])


async def test_a_warning_on_saving_omits_the_times_of_a_hidden_upstream_job(backend):
    shop = {"tags": ["shop"]}
    await workflow(backend, {"schedule": "17 23 * * *"}, shop, schedule="0 13 * * *", **shop)
    for caller in (ADMIN, TEAM):
        answer = await backend.services.jobs.checks.warnings(caller, JobQuery(job="report"))
        assert any("23:17" in it for it in answer.warnings) == (caller is ADMIN)
