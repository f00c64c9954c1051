"""Runs that wait for files, through the services and the planner."""

import asyncio
from types import SimpleNamespace

import pytest
from builders import NOON
from msgspec.structs import replace
from planned_office import planned_office
from sample_services import ADMIN
from waiting import eventually

from croncord.errors import Forbidden, Invalid
from croncord.node.agent.inputs import Inputs, attempt_environment
from croncord.operations.jobs import ChangesCheck, JobChanges
from croncord.protocol.file_checks import FileStatuses
from croncord.scheduler import file_watches
from croncord.scheduler.file_watches import follow_watches, watches_of
from croncord.service.cluster.worker_permissions import own_command
from croncord.service.runs.file_status import file_status
from croncord.state.waiting import file_conditions
from croncord.state.waiting.file_conditions import USED_FILES, Finding, ReportFiles

ANY, NEW = {"file": "/in/*.csv"}, {"file": "/in/*.csv", "new": True}
A, B, C = "/in/a.csv", "/in/b.csv", "/in/c.csv"


@pytest.fixture
async def office():
    async with planned_office() as it:
        yield it


async def start(office, *conditions, **fields):
    await office.job("load", wait_for=list(conditions), **fields)
    return await office.start("load")


def watched(office, node):
    return [run for job in watches_of(office.state, node) for run in job.runs]


async def report(office, node, *paths, ctime=5, run=""):
    files = tuple((ctime, path) for path in paths)
    finding = Finding(run_id=run or watched(office, node)[0].run_id, files=files)
    await office.do(ReportFiles(at=office.clock.now(), node=node, findings=(finding,)))
    await office.schedule()


def started(office):
    return [(run.node, run.wait.files[0].met_by) for run in office.running("load")]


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
async def test_an_invalid_condition_is_refused(office, path, message):
    with pytest.raises(Invalid) as refusal:
        await office.job("load", wait_for=[NEW, {"file": path, "new": True}])
    assert message in refusal.value.errors[0].message


async def apply_warnings(office):
    check = ChangesCheck(body=JobChanges(unchanged=["load"]))
    checked = await office.services.jobs.checks.changes(ADMIN, check)
    return checked.items[0].warnings


async def test_applying_an_unchanged_job_does_not_call_its_waiting_run_outdated(office):
    await start(office, ANY)
    assert await apply_warnings(office) == []


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({"wait_for": [NEW]}, 0),
        ({"wait_for": [NEW], "target": {"every_node": True}}, 1),
        ({"wait_for": [{"file": "/in/{date}"}]}, 1),
        ({"wait_for": [{"file": "/in/{date}"}], "wait_until": "1h"}, 0),
    ],
)
async def test_a_wait_that_can_stop_an_after_end_job_gets_a_warning(office, fields, count):
    await office.job("load", schedule="@after-end 1s", **fields)
    assert sum("Set wait_until" in it for it in await apply_warnings(office)) == count


async def test_the_notification_names_the_file(office):
    await start(office, NEW)
    await report(office, "n1", A)
    await office.end("load", "failed")
    assert [it.detail for it in office.notifications("load")] == [f"file: {A}"]


async def test_the_first_node_with_all_files_executes_every_attempt(office):
    wait_for = [{"file": "/in/{date}.csv"}, {"file": "/in/{date:%Y/%m%d}*"}]
    await office.job("load", wait_for=wait_for, retries={"count": 1, "other_node": True})
    run_id = await office.start("load", business_date="2027-01-05")
    paths = "/in/2027-01-05.csv", "/in/2027/0105.ok"
    await report(office, "n1", paths[0])
    await report(office, "n3", *paths)
    await report(office, "n2", *paths, run=run_id)
    assert (await office.end("load", "failed")).node == "n3"
    await office.wait((office.state.run(run_id).due_at - office.clock.now()).total_seconds())
    (run,) = office.running("load")
    variables = attempt_environment(run, office.state.job_named("load"), "n3", Inputs())
    assert (variables["CRONCORD_FILE"], variables["CRONCORD_FILE_2"]) == paths
    assert (run.node, run.attempt, watched(office, "n3")) == ("n3", 2, [])


@pytest.mark.parametrize("path", ["/out/a.csv", "/in/../a.csv", "/in/.a.csv", "/in/a\0.csv"])
async def test_a_reported_path_must_match(office, path):
    await start(office, ANY)
    await report(office, "n1", path)
    assert started(office) == []


@pytest.mark.parametrize("change", [{"draining": True}, {"only_for": ("x",)}, {"runs_jobs": False}])
async def test_only_a_node_that_could_execute_the_run_checks_and_reports(office, change):
    run_id = await start(office, ANY, target={"nodes": ["n1", "n2"]})
    office.state.nodes["n2"] = replace(office.state.nodes["n2"], **change)
    for node in ("n2", "n3", "unknown"):
        assert watched(office, node) == []
        await report(office, node, A, run=run_id)
    assert office.state.run(run_id).is_waiting


def test_a_worker_reports_only_in_its_own_name():
    with pytest.raises(Forbidden):
        own_command(ReportFiles(at=NOON, node="w2", findings=()), "w1", "disk", NOON)


async def test_each_new_file_goes_to_one_run(office):
    await start(office, NEW, overlap="allow")
    for _ in range(3):
        await office.start("load")
    for node, path, ctime in [("n1", B, 5), ("n2", B, 5), ("n2", A, 5), ("n3", C, 1), ("n1", A, 5)]:
        await report(office, node, path, ctime=ctime)
    assert started(office) == [("n1", B), ("n2", A), ("n3", C)]
    await office.services.jobs.delete(ADMIN, "load", kill=True)
    assert not USED_FILES.of(office.state)


async def test_a_file_stays_used_after_its_entry_is_dropped(office, monkeypatch):
    monkeypatch.setattr(file_conditions, "USED_KEPT", 1)
    await start(office, NEW, overlap="allow")
    for path in (A, B, A, C, B, A):
        await office.start("load")
        await report(office, "n1", path)
    assert started(office) == [("n1", A), ("n1", B), ("n1", C)]


async def test_a_new_file_is_taken_after_the_job_conditions(office):
    await office.job("rates")
    run_id = await start(office, {"job": "rates"}, NEW)
    await report(office, "n1", A, run=run_id)
    await office.start("rates")
    await office.end("rates")
    await report(office, "n2", A)
    assert started(office) == [("n2", A)]


async def test_a_skipped_run_leaves_its_file_to_the_next(office):
    await start(office, NEW, schedule="0 13 * * *")
    await office.wait(3599)
    await report(office, "n1", A)
    await report(office, "n1", B)
    await office.services.jobs.pause(ADMIN, "load")
    await office.end("load")
    await office.start("load")
    await report(office, "n2", B)
    assert started(office) == [("n2", B)]


async def test_a_rerun_gets_the_same_file_on_the_same_node(office):
    path = "/in/{date}*.csv"
    await start(office, NEW)
    await report(office, "n2", path)
    for _ in range(2):
        await office.services.reruns.rerun(ADMIN, (await office.end("load", "failed")).id)
        await office.schedule()
        assert watched(office, "n1") == []
        await report(office, "n2", "/in/{date}b.csv")
        await report(office, "n2", path)
        assert started(office) == [("n2", path)]


async def test_each_node_of_a_rollout_has_its_own_file_also_when_continued(office):
    run_id = await start(office, NEW, target={"every_node": True}, rollout={"batch": 3})
    await report(office, "n2", C, run=run_id)
    files = [("n1", A), ("n2", A), ("n3", B)]
    for node, path in files:
        await report(office, node, path)
    assert started(office) == files
    for _ in files:
        await office.end("load", "failed")
    await office.services.reruns.resume(ADMIN, run_id)
    await office.schedule()
    assert [(node, watched(office, node)[0].queries[0].path) for node, _ in files] == files


@pytest.mark.parametrize(("condition", "runs"), [(NEW, 2), (ANY, 4)])
async def test_the_items_of_a_group_share_one_check_and_one_file(office, condition, runs):
    await start(office, condition, for_each={"items": ["eu", "us"]}, overlap="allow")
    await office.start("load")
    assert len(watched(office, "n2")) == 1
    await report(office, "n2", A)
    assert started(office) == [("n2", A)] * runs


async def test_the_status_names_what_each_node_sees(office):
    run = office.state.run(await start(office, ANY))
    key, since = watched(office, "n1")[0].queries[0].key, run.wait.since
    seen = {"n1": (since, {}), "n2": (since, {key: "growing"}), "n3": (NOON, {})}
    reports = []
    for name, (at, exceptions) in seen.items():
        files = FileStatuses(newest_wait=at, usual="missing", exceptions=exceptions)
        vitals = SimpleNamespace(name=name, awaited_files=files)
        reports.append(SimpleNamespace(vitals=vitals, age_seconds=0))
    assert file_status(office.state, run, run.wait.conditions[0], reports) == (
        "n1: no such file; n3: not checked yet; n2: still growing"
    )


async def test_unrelated_runs_do_not_rebuild_the_watches_of_1000_runs(office, monkeypatch):
    await office.job("other")
    await start(office, ANY, for_each={"items": [str(it) for it in range(1000)]})
    sent, rebuilt = asyncio.Queue(), []
    task = asyncio.create_task(follow_watches(office.replica, "n1", office.clock, sent.put))
    assert [len(it.runs) for it in await sent.get()] == [1]
    monkeypatch.setattr(file_watches, "watches_of", lambda *_: rebuilt.append(1) or ())
    await office.start("other")
    await office.end("other")
    assert not rebuilt
    await office.start("load")
    await eventually(lambda: rebuilt)
    task.cancel()
