"""A failure stays listed until the same work succeeds, through the services and the planner."""

from datetime import timedelta

import pytest

from croncord.domain.model import Target
from croncord.domain.notifications.text import headline
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import Conflict
from croncord.features.backfills.operations import BackfillCancel, BackfillQuery
from croncord.features.backfills.service import BackfillService
from croncord.operations import failures as ops
from croncord.operations.jobs import TagsQuery
from croncord.operations.runs import RunKill, RunRead
from croncord.scheduler.file_watches import watches_of
from croncord.service.jobs.tags import TagService
from croncord.service.runs import reruns, workflow_records
from croncord.service.runs.context import RunContextService
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.failures import recording
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON, Cluster, attention

DAY = timedelta(days=1)
TODAY, LAST_WEEK = "2026-11-24", "2026-11-17"
REGION = {"name": "REGION", "default": "all"}
EVERY_NODE = {"every_node": True}


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def failures(backend, **query):
    return (await backend.services.failures.list(ADMIN, ops.FailuresQuery(**query))).items


async def owed(backend):
    return sorted(it.work or it.node or "plain" for it in await failures(backend))


async def ran(backend, state, name="load", **fields):
    await backend.start(name, **fields)
    return await backend.end(name, state)


async def rerun(backend, **selection):
    change = ops.FailureRerun(body=ops.FailureRerunBody(**selection))
    report = await backend.services.get(FailureActions).rerun(ADMIN, change)
    await backend.schedule()
    return [it.error for it in report.results]


async def acknowledge(backend, **selection):
    change = ops.FailureChange(body=ops.FailureSelection(**selection))
    await backend.services.get(FailureActions).acknowledge(ADMIN, change)
    await backend.schedule()


def kinds(backend, name="load"):
    return [it.kind for it in backend.notifications(name)]


async def test_time_alone_does_not_clear_a_failure(backend):
    await backend.job("load", tags=["db"])
    await ran(backend, "failed")
    await backend.clock.advance(40 * 86400)
    assert await owed(backend) == ["plain"]
    assert attention(backend.state, "load", backend.clock.now()) == "failed"
    await acknowledge(backend, job="load")
    assert attention(backend.state, "load", backend.clock.now()) is None


async def test_a_later_plain_run_leaves_nothing_to_acknowledge(backend):
    await backend.job("load", schedule="1 * * * *")
    await backend.wait(60)
    await backend.end("load", "failed")
    await backend.wait(3600)
    await backend.end("load", "failed")
    assert [it.count for it in await failures(backend)] == [2]
    await backend.wait(3600)
    await backend.end("load")
    assert not backend.state.failures
    assert kinds(backend) == ["failure", "failure", "recovery"]


@pytest.mark.parametrize(
    "other_work", [{"business_date": LAST_WEEK}, {"parameters": {"REGION": "test"}}]
)
@pytest.mark.parametrize("succeeds_first", [False, True])
async def test_other_work_keeps_the_failure_and_its_deadline(backend, other_work, succeeds_first):
    await backend.job("load", parameters=[REGION], must_end_by="1h", overlap="allow", tags=["db"])
    today = await backend.start("load")
    other = await backend.start("load", **other_work)
    results = [(today, "failed"), (other, "succeeded")]
    for run_id, state in results[:: -1 if succeeds_first else 1]:
        await backend.finish(run_id, state, node=backend.state.open_runs[run_id].node)
    job = await backend.services.jobs.get(ADMIN, "load")
    assert (job.state, job.open_failures) == ("succeeded", 1)
    assert (
        await RunContextService(backend.services).get(ADMIN, RunRead(run=today))
    ).is_failure_open
    assert (await backend.services.get(TagService).list(ADMIN, TagsQuery())).items[
        0
    ].state == "failed"
    await backend.clock.advance(3700)
    await backend.raise_alarms()
    assert kinds(backend) == ["failure", "too_long"]

    await ran(backend, "succeeded", **other_work)
    assert kinds(backend) == ["failure", "too_long"]
    assert await rerun(backend, job="load") == [""]
    await backend.end("load")
    assert kinds(backend) == ["failure", "too_long", "recovery"]
    assert await owed(backend) == []


async def test_another_item_does_not_close_a_failure(backend):
    await backend.job("load", for_each={"items": ["a", "b"]}, rollout={"batch": 2})
    await backend.start("load")
    results = {"a": "failed", "b": "succeeded"}
    for run in sorted(backend.running("load"), key=lambda it: it.item):
        await backend.finish(run.id, results[run.item], node=run.node)
    assert (await owed(backend), kinds(backend)) == (["item a"], ["failure"])


async def test_a_given_date_is_closed_only_by_that_date(backend):
    await backend.job("load")
    await ran(backend, "failed", business_date=LAST_WEEK)
    await ran(backend, "succeeded")
    assert await owed(backend) == [f"business date {LAST_WEEK}"]
    await ran(backend, "succeeded", business_date=LAST_WEEK)
    assert [headline(it) for it in backend.notifications("load")] == [
        f"load failed (exit code 1): business date {LAST_WEEK}",
        f"load recovered: business date {LAST_WEEK}",
    ]


async def test_each_failed_file_is_rerun_once(backend):
    await backend.job("load", wait_for=[{"file": "/in/*", "new": True}])
    paths = [f"/in/{name}" for name in "abcde"]

    async def find(number, path):
        (run, *_) = (run for job in watches_of(backend.state, "n1") for run in job.runs)
        finding = Finding(run_id=run.run_id, files=((number, path),))
        await backend.do(ReportFiles(at=backend.clock.now(), node="n1", findings=(finding,)))
        await backend.schedule()

    for number, path in enumerate(paths):
        await backend.start("load")
        await find(number, path)
        await backend.end("load", "failed")
    assert await owed(backend) == [f"file {path}" for path in paths]
    assert attention(backend.state, "load") == "failed for 5 files"
    assert await rerun(backend, job="load") == [""] * 5
    loaded = []
    for number in range(5):
        assert "recovery" not in kinds(backend)
        run = min(backend.state.open_runs.values(), key=lambda it: it.id)
        finding = Finding(run_id=run.id, files=((number, run.wait.files[0].file),))
        await backend.do(ReportFiles(at=backend.clock.now(), node="n1", findings=(finding,)))
        await backend.schedule()
        loaded.append((await backend.end("load")).wait.files[0].met_by)
    assert loaded == paths
    assert kinds(backend) == ["failure"] * 5 + ["recovery"]


@pytest.mark.parametrize("is_rerun_first", [False, True])
async def test_a_file_that_is_sent_again_goes_only_to_its_waiting_rerun(backend, is_rerun_first):
    async def find(run_id, ctime):
        finding = Finding(run_id=run_id, files=((ctime, "/in/a"),))
        await backend.do(ReportFiles(at=backend.clock.now(), node="n1", findings=(finding,)))
        await backend.schedule()

    await backend.job("load", wait_for=[{"file": "/in/*", "new": True}])
    await find(await backend.start("load"), 1)
    await backend.end("load", "failed")
    await rerun(backend, job="load")
    (repeated,) = backend.state.open_runs
    following = await backend.start("load")
    for run_id in (repeated, following) if is_rerun_first else (following, repeated, following):
        await find(run_id, 2)
    assert [it.id for it in await backend.end_all()] == [repeated]


async def test_a_stopped_rollout_is_one_cause(backend):
    await backend.job("load", for_each={"items": ["a", "b", "c"]}, rollout={"first": 1})
    await backend.start("load")
    await backend.end("load", "failed", excerpt="disk full")
    (group,) = (await backend.services.failures.groups(ADMIN, ops.FailuresQuery())).items
    assert group.summary == "failed in 1 run, and 2 more not done"
    assert (group.failures[0].work, group.failures[0].message) == ("item a", "disk full")


async def test_dropping_an_acknowledged_failure_ends_its_alert(backend):
    await backend.job("load")
    await ran(backend, "failed")
    await acknowledge(backend, job="load")
    await ran(backend, "succeeded", business_date=LAST_WEEK)
    assert kinds(backend) == ["failure", "recovery"]


async def backfill(backend, schedule, period, results):
    await backend.job("load", schedule=schedule, paused=True)
    service = backend.services.get(BackfillService)
    started = await service.start(ADMIN, "load", since=NOON - period, until=NOON)
    await backend.schedule()
    for state in results:
        await backend.end("load", state)
    return service, started.id


async def backfill_result(service):
    (it,) = (await service.list_active(ADMIN, BackfillQuery(job="load"))).finished
    return it.state, it.succeeded, it.failed, it.canceled


@pytest.mark.parametrize(("schedule", "step"), [("0 3 * * *", DAY), ("0 * * * *", DAY / 24)])
async def test_a_backfill_has_failed_until_its_failed_time_succeeds(backend, schedule, step):
    results = ["succeeded", "succeeded", "failed", "succeeded", "succeeded"]
    service, _ = await backfill(backend, schedule, 5 * step, results)
    assert await backfill_result(service) == ("failed", 4, 1, 0)
    assert kinds(backend) == ["failure"]
    for state in ("failed", "succeeded"):
        assert await rerun(backend, job="load") == [""]
        await backend.end("load", state)
    assert await backfill_result(service) == ("succeeded", 5, 0, 0)
    assert kinds(backend) == ["failure", "failure", "recovery"]


async def test_a_canceled_backfill_is_incomplete_and_opens_no_failure(backend):
    service, backfill_id = await backfill(backend, "0 3 * * *", 3 * DAY, ["succeeded"])
    await service.cancel(ADMIN, BackfillCancel(job="load", backfill=backfill_id))
    await backend.end("load")
    assert await backfill_result(service) == ("incomplete", 2, 0, 1)
    assert await owed(backend) == []


@pytest.mark.parametrize("repair", ["rerun", "acknowledge"])
async def test_another_region_does_not_release_the_waiting_report(backend, repair):
    times = {"1 12 * * *": "eu", "2 12 * * *": "us"}
    await backend.job("load", schedule=list(times), parameters=[REGION | {"by_schedule": times}])
    await backend.job("report", wait_for=[{"job": "load"}])
    report = await backend.start("report")
    for state in ("failed", "succeeded"):
        await backend.wait(60)
        await backend.end("load", state)
    assert await owed(backend) == [f"business date {TODAY}, REGION=eu"]
    assert kinds(backend) == ["failure"]
    (condition,) = (await backend.services.runs.get(ADMIN, report)).wait.conditions
    assert "open failure" in condition.status
    if repair == "rerun":
        await rerun(backend, job="load")
        assert (await backend.end("load")).environment == {"REGION": "eu"}
    else:
        await acknowledge(backend, job="load")
    assert [it.job for it in backend.running()] == ["report"]


async def test_a_missed_time_is_closed_by_the_next_run_with_its_values(backend):
    times = {"1 12 * * *": "eu"}
    await backend.job("load", schedule=list(times), parameters=[REGION | {"by_schedule": times}])
    await backend.wait(3 * 3600)
    assert await owed(backend) == ["REGION=eu"]
    await backend.wait(21 * 3600 + 60)
    await backend.end("load")
    assert await owed(backend) == []


@pytest.mark.parametrize(
    ("recovery", "later", "expected"),
    [
        ("auto", {"parameters": {"REGION": "b"}}, 1),
        ("auto", {"parameters": {"REGION": "a"}}, 0),
        ("any_success", {"parameters": {"REGION": "b"}}, 0),
        ("same_date", {"parameters": {"REGION": "a"}}, 1),
        ("same_date", {"parameters": {"REGION": "a"}, "business_date": TODAY}, 0),
    ],
)
async def test_the_recovery_setting_decides_about_the_next_day(backend, recovery, later, expected):
    await backend.job("load", parameters=[REGION], recovery=recovery)
    await ran(backend, "failed", parameters={"REGION": "a"})
    await backend.clock.advance(86400)
    await ran(backend, "succeeded", **later)
    assert len(await failures(backend)) == expected


async def test_a_rerun_with_corrected_values_closes_the_failure(backend):
    await backend.job("load", parameters=[REGION])
    run = await ran(backend, "failed", parameters={"REGION": "ue"})
    await backend.services.reruns.resume(ADMIN, run.id, parameters={"REGION": "eu"})
    await backend.schedule()
    await backend.end("load")
    assert await owed(backend) == []


async def test_the_value_of_an_undeclared_variable_is_not_shown(backend):
    await backend.job("load")
    await ran(backend, "failed", environment={"TOKEN": "s3cret"})
    assert await owed(backend) == ["TOKEN=…"]


async def test_a_double_click_and_a_kill_leave_nothing(backend):
    await backend.job("load")
    for _ in range(2):
        await backend.start("load")
    await backend.end("load")
    killed = await backend.start("load")
    await backend.services.runs.kill(ADMIN, RunKill(run=killed))
    await backend.end("load", "killed")
    assert [it.state for it in backend.runs("load")] == ["succeeded", "skipped", "killed"]
    assert await owed(backend) == []


async def test_each_node_has_an_entry_and_the_last_one_recovers(backend):
    await backend.job("load", target=EVERY_NODE)
    await backend.start("load")
    for name in ("n1", "n2", "n3"):
        await backend.end("load", "failed", on=name)
    await backend.do(RemoveNode(at=backend.clock.now(), name="n3"))
    await ran(backend, "succeeded", node="n1")
    assert await owed(backend) == ["n2"]
    assert "recovery" not in kinds(backend)
    await ran(backend, "succeeded", node="n2")
    assert kinds(backend) == ["failure"] * 3 + ["recovery"]


def test_a_node_owes_each_of_its_dates_while_the_first_node_is_down():
    cluster = Cluster("n1", "n2", leader="n2")
    job = cluster.add_job(
        "load", "1 12 * * *", target=Target(every_node=True), recovery="same_date"
    )
    cluster.silent["n1"] = 60
    cluster.decide()
    for days, state in enumerate((RunState.FAILED, RunState.FAILED, RunState.SUCCEEDED)):
        cluster.now = NOON + days * DAY + timedelta(minutes=1)
        cluster.decide()
        (run,) = cluster.claim_all()
        cluster.finish(run, state)
    dates = [it.work.date for it in cluster.state.failures.of_job(job.id, "n2/")]
    assert dates == [NOON.date(), NOON.date() + DAY]


@pytest.mark.parametrize("failing", [{"n1", "n2", "n3"}, {"n1", "n2"}, {"n2", "n3"}, {"n2"}])
async def test_a_trigger_counts_once_toward_pausing(backend, failing):
    await backend.job("load", target=EVERY_NODE, pause_after_failures=3)
    paused = []
    for nodes in (failing, failing, (), failing, failing, failing):
        await backend.start("load")
        for name in ("n1", "n2", "n3"):
            await backend.end("load", "failed" if name in nodes else "succeeded", on=name)
        paused.append(backend.state.job_named("load").spec.paused)
    assert paused == [False] * 5 + [True]


async def test_rerun_all_continues_a_group_once(backend):
    await backend.job("load", for_each={"items": ["a", "b", "c"]}, rollout={"batch": 1})
    await backend.start("load")
    for state in ("failed", "succeeded", "failed"):
        await backend.end("load", state)
    assert await owed(backend) == ["item a", "item c"]
    assert await rerun(backend, job="load") == ["", ""]
    assert [it.item for it in await backend.end_all()] == ["a", "c"]
    assert await owed(backend) == []
    assert kinds(backend) == ["failure", "recovery"]


async def test_a_backfill_recovers_although_its_last_item_had_not_failed(backend):
    group = {"for_each": {"items": ["a", "b"]}, "rollout": {"batch": 1}}
    await backend.job("load", schedule="0 3 * * *", paused=True, **group)
    for first_item in ("failed", "succeeded"):
        await backend.services.get(BackfillService).start(
            ADMIN, "load", since=NOON - DAY, until=NOON
        )
        await backend.schedule()
        await backend.end("load", first_item)
        await backend.end("load")
    assert await owed(backend) == []
    assert kinds(backend) == ["failure", "recovery"]


async def test_a_node_with_an_outdated_history_cannot_continue_a_group_again(backend, monkeypatch):
    await backend.job("load", for_each={"items": ["a", "b"]})
    await backend.start("load")
    failed = [await backend.end("load", "failed") for _ in range(2)]
    await backend.services.reruns.resume(ADMIN, failed[0].id)
    await backend.schedule()
    assert len(await backend.end_all()) == 2
    for module in (reruns, workflow_records):
        monkeypatch.setattr(
            module, "workflow_runs", lambda *_: [backend.run_history.get(it.id) for it in failed]
        )
    backend.services.cache.clear()
    with pytest.raises(Conflict, match="just been continued"):
        await backend.services.reruns.resume(ADMIN, failed[1].id)


async def test_a_complete_group_closes_an_item_that_left_the_list(backend):
    job = await backend.job("load", for_each={"items": ["a"]})
    await ran(backend, "failed")
    spec = {"name": "load", "script": "true\n", "for_each": {"items": ["b"]}}
    await backend.services.jobs.replace(ADMIN, job.id, spec)
    await ran(backend, "succeeded")
    assert await owed(backend) == []


async def test_an_acknowledged_failure_can_be_undone_until_the_next_success(backend):
    await backend.job("load")
    first = await ran(backend, "failed", business_date=LAST_WEEK)
    await ran(backend, "failed", business_date="2026-11-18")
    await ran(backend, "succeeded")
    await acknowledge(backend, run=first.id)
    assert await owed(backend) == ["business date 2026-11-18"]
    await acknowledge(backend, job="load")
    assert attention(backend.state, "load") is None
    assert len(await failures(backend, acknowledged=True)) == 2
    await ran(backend, "succeeded")
    assert not backend.state.failures
    assert kinds(backend) == ["failure", "failure", "recovery"]


async def test_a_step_is_owed_once_its_lost_upstream_run_has_succeeded(backend):
    await backend.job("extract")
    await backend.job("load", after=["extract"])
    run = backend.state.open_runs[await backend.start("extract")]
    await backend.lose(run.id)
    assert [it.job for it in await failures(backend)] == ["extract"]
    await backend.finish(run.id, node=run.node)
    assert [(it.job, it.state) for it in await failures(backend)] == [("load", "skipped")]
    await rerun(backend, job="load")
    await backend.end("load")
    assert await owed(backend) == []


async def test_the_failure_of_a_paused_step_names_the_pause(backend):
    await backend.job("extract")
    await backend.job("load", after=["extract"], paused=True)
    await ran(backend, "succeeded", "extract")
    assert [it.detail for it in await failures(backend)] == ["the job was paused"]


async def test_a_paused_step_without_alerts_is_owed_only_after_a_rerun(backend):
    await backend.job("extract")
    await backend.job("load", after=["extract"], paused=True, notify={"on": ["failure"]})
    await ran(backend, "succeeded", "extract")
    assert await owed(backend) == []
    await ran(backend, "failed", "extract")
    await rerun(backend, job="extract")
    await backend.end("extract")
    assert [(it.job, it.reason) for it in await failures(backend)] == [("load", "paused")]


async def test_failures_beyond_the_limit_need_an_acknowledgment(backend, monkeypatch):
    monkeypatch.setattr(recording, "JOB_MAX", 2)
    await backend.job("load", parameters=[REGION])
    for state in ("failed", "succeeded"):
        for region in "abcde":
            await ran(backend, state, parameters={"REGION": region})
        assert sum(it.count for it in await failures(backend)) == (5 if state == "failed" else 3)
    (error,) = await rerun(backend, job="load")
    assert "3 failures beyond the limit" in error
    await acknowledge(backend, job="load")
    assert await owed(backend) == []


async def test_an_entry_says_when_its_inputs_are_gone(backend, monkeypatch):
    await backend.job("load")
    await ran(backend, "failed", business_date=LAST_WEEK)
    for _ in range(5):
        await ran(backend, "succeeded")
    assert [it.cannot_rerun for it in await failures(backend)] == [""]
    monkeypatch.setattr(backend.run_history, "get", lambda _run_id: None)
    (failure,) = await failures(backend)
    assert failure.work == f"business date {LAST_WEEK}"
    assert await rerun(backend, job="load") == [failure.cannot_rerun] != [""]
