"""Runs that wait for files, through the services and the planner."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import Forbidden, Invalid
from croncord.node.agent.inputs import Inputs, attempt_environment
from croncord.operations.jobs import ChangesCheck, JobChanges
from croncord.protocol.file_checks import FileStatuses
from croncord.scheduler import file_watches
from croncord.scheduler.file_watches import WatchFeed, watches_of
from croncord.service.cluster.worker_permissions import own_command
from croncord.service.runs.file_status import file_status
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.waiting import used_files
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from croncord.state.waiting.used_files import USED_FILES
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON
from tests.support.waiting import eventually

ANY, NEW = {"file": "/in/*.csv"}, {"file": "/in/*.csv", "new": True}
A, B, C = "/in/a.csv", "/in/b.csv", "/in/c.csv"


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def start(backend, *conditions, **fields):
    await backend.job("load", wait_for=list(conditions), **fields)
    return await backend.start("load")


def watched(backend, node):
    return [run for job in watches_of(backend.state, node) for run in job.runs]


async def report(backend, node, *paths, ctime=5, run=""):
    files = tuple((ctime, path) for path in paths)
    finding = Finding(run_id=run or watched(backend, node)[0].run_id, files=files)
    await backend.do(ReportFiles(at=backend.clock.now(), node=node, findings=(finding,)))
    await backend.schedule()


def started(backend):
    return [(run.node, run.wait.files[0].met_by) for run in backend.running("load")]


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("in/a.csv", "absolute path"),
        ("/in/", "names a directory"),
        ("/in/**/a", "recursively"),
        ("/in/{day}", "unknown placeholder"),
        ("/in/{date:%B}", "unknown placeholder"),
        ("/in/{date.__class__}", "unknown placeholder"),
        ("/in/a\0", "control characters"),
        pytest.param("/" + "é" * 3000, "4095 bytes", id="long"),
        ("/in/other", "only one entry"),
    ],
)
async def test_an_invalid_condition_is_refused(backend, path, message):
    with pytest.raises(Invalid) as refusal:
        await backend.job("load", wait_for=[NEW, {"file": path, "new": True}])
    assert message in refusal.value.errors[0].message


async def apply_warnings(backend):
    check = ChangesCheck(body=JobChanges(unchanged=["load"]))
    checked = await backend.services.jobs.checks.changes(ADMIN, check)
    return checked.items[0].warnings


async def test_applying_an_unchanged_job_does_not_call_its_waiting_run_outdated(backend):
    await start(backend, ANY)
    assert await apply_warnings(backend) == []


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({"wait_for": [NEW]}, 0),
        ({"wait_for": [NEW], "target": {"every_node": True}}, 1),
        ({"wait_for": [{"file": "/in/{date}"}]}, 1),
        ({"wait_for": [{"file": "/in/{date}"}], "wait_until": "1h"}, 0),
    ],
)
async def test_a_wait_that_can_stop_an_after_end_job_gets_a_warning(backend, fields, count):
    await backend.job("load", schedule="@after-end 1s", **fields)
    assert sum("Set wait_until" in it for it in await apply_warnings(backend)) == count


async def test_the_notification_names_the_file(backend):
    await start(backend, NEW)
    await report(backend, "n1", A)
    await backend.end("load", "failed")
    assert [it.detail for it in backend.notifications("load")] == [f"file: {A}"]


async def test_the_first_node_with_all_files_executes_every_attempt(backend):
    wait_for = [{"file": "/in/{date}.csv"}, {"file": "/in/{date:%Y/%m%d}*"}]
    await backend.job("load", wait_for=wait_for, retries={"count": 1, "other_node": True})
    run_id = await backend.start("load", business_date="2027-01-05")
    paths = "/in/2027-01-05.csv", "/in/2027/0105.ok"
    await report(backend, "n1", paths[0])
    await report(backend, "n3", *paths)
    await report(backend, "n2", *paths, run=run_id)
    assert (await backend.end("load", "failed")).node == "n3"
    await backend.wait((backend.state.run(run_id).due_at - backend.clock.now()).total_seconds())
    (run,) = backend.running("load")
    variables = attempt_environment(run, backend.state.job_named("load"), "n3", Inputs())
    assert (variables["CRONCORD_FILE"], variables["CRONCORD_FILE_2"]) == paths
    assert (run.node, run.attempt, watched(backend, "n3")) == ("n3", 2, [])


@pytest.mark.parametrize("path", ["/out/a.csv", "/in/../a.csv", "/in/.a.csv", "/in/a\0.csv"])
async def test_a_reported_path_must_match(backend, path):
    await start(backend, ANY)
    await report(backend, "n1", path)
    assert started(backend) == []


@pytest.mark.parametrize("change", [{"draining": True}, {"only_for": ("x",)}, {"runs_jobs": False}])
async def test_only_a_node_that_could_execute_the_run_checks_and_reports(backend, change):
    run_id = await start(backend, ANY, target={"nodes": ["n1", "n2"]})
    backend.state.nodes["n2"] = replace(backend.state.nodes["n2"], **change)
    for node in ("n2", "n3", "unknown"):
        assert watched(backend, node) == []
        await report(backend, node, A, run=run_id)
    assert backend.state.run(run_id).is_waiting


def test_a_worker_reports_only_in_its_own_name():
    with pytest.raises(Forbidden):
        own_command(ReportFiles(at=NOON, node="w2", findings=()), "w1", "disk", NOON)


async def test_each_new_file_goes_to_one_run(backend):
    await start(backend, NEW, overlap="allow")
    for _ in range(3):
        await backend.start("load")
    for node, path, ctime in [("n1", B, 5), ("n2", B, 5), ("n2", A, 5), ("n3", C, 1), ("n1", A, 5)]:
        await report(backend, node, path, ctime=ctime)
    assert started(backend) == [("n1", B), ("n2", A), ("n3", C)]
    await backend.services.jobs.delete(ADMIN, "load", kill=True)
    assert USED_FILES.of(backend.state), "a restored job must not process the files again"
    await backend.do(PurgeJobs(at=backend.clock.now(), job_ids=tuple(backend.state.deleted_jobs)))
    assert not USED_FILES.of(backend.state)


async def test_a_file_stays_used_after_its_entry_is_dropped(backend, monkeypatch):
    monkeypatch.setattr(used_files, "USED_KEPT", 1)
    await start(backend, NEW, overlap="allow")
    for path in (A, B, A, C, B, A):
        await backend.start("load")
        await report(backend, "n1", path)
    assert started(backend) == [("n1", A), ("n1", B), ("n1", C)]


async def test_a_new_file_is_taken_after_the_job_conditions(backend):
    await backend.job("rates")
    run_id = await start(backend, {"job": "rates"}, NEW)
    await report(backend, "n1", A, run=run_id)
    await backend.start("rates")
    await backend.end("rates")
    await report(backend, "n2", A)
    assert started(backend) == [("n2", A)]


async def test_a_skipped_run_leaves_its_file_to_the_next(backend):
    await start(backend, NEW, schedule="0 13 * * *")
    await backend.wait(3599)
    await report(backend, "n1", A)
    await report(backend, "n1", B)
    (queued,) = (it for it in backend.runs("load") if it.is_queued)
    skip = Conclusion(run_id=queued.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    await backend.do(
        ConcludeRuns(at=backend.clock.now(), term=backend.state.term, conclusions=(skip,))
    )
    await backend.end("load")
    await backend.start("load")
    await report(backend, "n2", B)
    assert started(backend) == [("n2", B)]


async def test_a_rerun_gets_the_same_file_on_the_same_node(backend):
    path = "/in/{date}*.csv"
    await start(backend, NEW)
    await report(backend, "n2", path)
    for _ in range(2):
        await backend.services.reruns.rerun(ADMIN, (await backend.end("load", "failed")).id)
        await backend.schedule()
        assert watched(backend, "n1") == []
        await report(backend, "n2", "/in/{date}b.csv")
        await report(backend, "n2", path)
        assert started(backend) == [("n2", path)]


async def test_each_node_of_a_rollout_has_its_own_file_also_when_continued(backend):
    run_id = await start(backend, NEW, target={"every_node": True}, rollout={"batch": 3})
    await report(backend, "n2", C, run=run_id)
    files = [("n1", A), ("n2", A), ("n3", B)]
    for node, path in files:
        await report(backend, node, path)
    assert started(backend) == files
    for _ in files:
        await backend.end("load", "failed")
    await backend.services.reruns.resume(ADMIN, run_id)
    await backend.schedule()
    assert [(node, watched(backend, node)[0].queries[0].path) for node, _ in files] == files


@pytest.mark.parametrize(("condition", "runs"), [(NEW, 2), (ANY, 4)])
async def test_the_items_of_a_group_share_one_check_and_one_file(backend, condition, runs):
    await start(backend, condition, for_each={"items": ["eu", "us"]}, overlap="allow")
    await backend.start("load")
    assert len(watched(backend, "n2")) == 1
    await report(backend, "n2", A)
    assert started(backend) == [("n2", A)] * runs


async def test_the_status_names_what_each_node_sees(backend):
    run = backend.state.run(await start(backend, ANY))
    key, since = watched(backend, "n1")[0].queries[0].key, run.wait.since
    seen = {"n1": (since, {}), "n2": (since, {key: "growing"}), "n3": (NOON, {})}
    reports = []
    for name, (at, exceptions) in seen.items():
        files = FileStatuses(newest_wait=at, usual="missing", exceptions=exceptions)
        vitals = SimpleNamespace(name=name, awaited_files=files)
        reports.append(SimpleNamespace(vitals=vitals, age_seconds=0))
    assert file_status(backend.state, run, run.wait.conditions[0], reports) == (
        "n1: no such file; n3: not checked yet; n2: still growing"
    )


@pytest.mark.heavy
async def test_unrelated_runs_do_not_rebuild_the_watches_of_1000_runs(backend, monkeypatch):
    await backend.job("other")
    await start(backend, ANY, for_each={"items": [str(it) for it in range(1000)]})
    sent, rebuilt = asyncio.Queue(), []
    task = asyncio.create_task(WatchFeed(backend.replica, backend.clock).follow("n1", sent.put))
    assert [len(it.runs) for it in await sent.get()] == [1]
    monkeypatch.setattr(file_watches, "watches_of", lambda *_: rebuilt.append(1) or ())
    await backend.start("other")
    await backend.end("other")
    assert not rebuilt
    await backend.start("load")
    await eventually(lambda: rebuilt)
    task.cancel()
