"""Files that change, age or lose their node between the end of a wait and the start."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from croncord.errors import Invalid
from croncord.features.backfills.service import BackfillService
from croncord.operations.runs import KillBody, RunKill
from croncord.protocol.file_checks import FileStatuses
from croncord.scheduler.planner import early_claims
from croncord.service.runs.file_status import file_status
from croncord.state.cluster.nodes import DrainNode, RemoveNode
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.waiting import used_files
from croncord.state.waiting.commands import ReleaseRun
from tests.support.backend.file_site import file_site
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

pytestmark = pytest.mark.heavy

ANY = {"file": "/in/*.csv", "steady_seconds": 5}
NEW = ANY | {"new": True}
INBOX = {"schedule": "@after-end 1s", "wait_for": [NEW]}
ITEMS = {"for_each": {"items": ["eu", "us"]}, "rollout": {"batch": 1}}
FOUND = 14
"""Seconds in which a file is found, is steady and starts a run."""
DAY = 86_400
TODAY, TOMORROW = (str(NOON.date() + timedelta(days=it)) for it in (0, 1))


@pytest.fixture
async def site(tmp_path):
    async with file_site(tmp_path) as it:
        yield it


async def queue_for_lock(site, **fields):
    """Let a run of `load` find a.csv while the job `other` holds its lock."""
    await site.backend.job("other", locks=["db"])
    await site.backend.start("other")
    await site.backend.job("load", locks=["db"], **fields)
    if "schedule" not in fields:
        await site.backend.run("load")
    site.send("a.csv", "old")
    await site.pass_time(FOUND)
    assert [it.wait.end for it in site.backend.runs("load")][:1] == ["met"]


async def send_slowly(site, name="a.csv"):
    for text in ("h", "ha", "hal", "half"):
        site.send(name, text)
        await site.pass_time(3)
    site.send(name, "whole")
    await site.pass_time(2 * FOUND)


def removes_file(run, path):
    path.unlink(missing_ok=True)
    return "succeeded"


def fails_first(run, path):
    return "failed" if run.attempt == 1 else "succeeded"


async def lose_node(site, how, name="n1"):
    now = site.backend.clock.now()
    if how == "drained":
        await site.backend.do(DrainNode(at=now, name=name, draining=True))
    elif how == "removed":
        await site.backend.do(RemoveNode(at=now, name=name))
    else:
        site.backend.down = {name}


@pytest.mark.parametrize(
    ("fields", "texts"),
    [
        ({"wait_for": [ANY]}, ["whole"]),
        (INBOX, ["whole"]),
        (INBOX | ITEMS, ["whole", "whole"]),
        ({"wait_for": [NEW], "target": {"every_node": True}}, ["whole"] * 3),
    ],
)
async def test_a_file_that_is_sent_again_is_read_once_and_whole(site, fields, texts):
    await queue_for_lock(site, **fields)
    await site.end("other")
    await send_slowly(site)
    assert site.texts == texts


async def test_a_run_that_waits_again_frees_its_lock_and_takes_the_next_file(site):
    await queue_for_lock(site, **INBOX)
    site.path("a.csv").unlink()
    await site.end("other")
    await site.pass_time(2)
    await site.backend.start("other")
    assert [it.job for it in site.backend.running()] == ["other"]
    await site.end("other")
    site.send("b.csv", "b")
    await site.pass_time(FOUND)
    assert site.texts == ["b"]


async def test_every_file_of_a_run_is_checked(site):
    site.send("done", "")
    await queue_for_lock(site, wait_for=[NEW, {"file": "/in/done"}])
    site.path("done").unlink()
    await site.end("other")
    await site.pass_time(FOUND)
    assert site.texts == []
    site.send("done", "")
    await site.pass_time(FOUND)
    assert site.texts == ["old"]


@pytest.mark.parametrize(("text", "texts"), [("longer", ["longer"]), ("", [])])
async def test_without_steady_seconds_only_the_size_must_hold(site, text, texts):
    await queue_for_lock(site, wait_for=[ANY | {"steady_seconds": 0, "min_bytes": 1}])
    await site.end("other")
    site.send("a.csv", text)
    await site.pass_time(1)
    assert site.texts == texts


async def test_a_check_that_hangs_frees_the_lock_and_loses_no_file(site):
    await queue_for_lock(site, wait_for=[NEW])
    site.hanging.add("n1")
    await site.end("other")
    await site.pass_time(2 * FOUND)
    assert [(it.text, it.node) for it in site.starts] == [("old", "n2")]


@pytest.mark.parametrize("end", ["released", "expired"])
async def test_a_run_that_starts_anyway_is_not_checked(site, end):
    await site.backend.job("rates")
    await site.backend.job(
        "load", wait_for=[ANY, {"job": "rates"}], wait_until="20s", wait_expired="run"
    )
    run = await site.backend.run("load")
    site.send("a.csv", "old")
    await site.pass_time(FOUND)
    site.path("a.csv").unlink()
    if end == "released":
        await site.backend.do(ReleaseRun(at=site.backend.clock.now(), run_id=run.id))
    await site.pass_time(FOUND)
    assert (site.texts, site.backend.state.run(run.id).wait.end) == ([None], end)


@pytest.mark.parametrize("overlap", ["skip", "allow"])
@pytest.mark.parametrize("stays", [False, True])
async def test_runs_that_waited_together_start_only_while_the_file_exists(site, overlap, stays):
    site.script = lambda *_: None
    await site.backend.job("load", schedule="*/5 * * * * *", wait_for=[ANY], overlap=overlap)
    await site.pass_time(20)
    await site.backend.services.jobs.patch(ADMIN, "load", {"schedule": "@manual"})
    waiting = len(site.backend.runs("load"))
    site.send("a.csv", "a")
    await site.pass_time(FOUND)
    if not stays:
        site.path("a.csv").unlink()
    site.script = lambda *_: "succeeded"
    await site.end("load")
    await site.pass_time(6 * waiting)
    assert waiting > 2
    assert site.texts == ["a"] * (waiting if stays else 1)


async def test_scheduled_runs_still_overlap_while_a_marker_file_exists(site):
    site.script = lambda *_: None
    site.send("a.csv", "a")
    condition = ANY | {"steady_seconds": 0}
    await site.backend.job("load", schedule="*/10 * * * * *", wait_for=[condition], overlap="allow")
    await site.pass_time(35)
    assert len(site.backend.running("load")) == 3


async def test_the_leader_does_not_claim_a_run_that_needs_a_check(site):
    await queue_for_lock(site, **INBOX)
    (run,), facts = site.backend.runs("load"), site.backend.facts()
    assignments = (Assignment(run_id=run.id, attempt=1, node="n1"),)
    command = AssignRuns(at=facts.now, term=facts.term, assignments=assignments)
    facts = replace(facts, answering=frozenset({"n1"}))
    assert early_claims(site.backend.state, command, facts, timedelta(seconds=1)) == []
    site.backend.state.put_run(replace(run, wait=None))
    assert early_claims(site.backend.state, command, facts, timedelta()) != []


async def start_first_item(site, **fields):
    site.script = lambda *_: None
    await site.backend.job("load", **ITEMS, **fields)
    if "schedule" not in fields:
        await site.backend.run("load")
    site.send("a.csv", "old")
    await site.pass_time(FOUND)
    site.script = lambda *_: "succeeded"


async def test_a_member_that_waited_for_its_turn_waits_for_the_same_path(site):
    await start_first_item(site, wait_for=[ANY])
    site.send("b.csv", "b")
    await site.end("load")
    await send_slowly(site)
    assert [(it.item, it.text) for it in site.starts] == [("eu", "old"), ("us", "whole")]


@pytest.mark.parametrize("is_killed", [False, True])
async def test_items_whose_file_was_replaced_on_a_dead_node_name_the_ways_out(site, is_killed):
    backend = site.backend
    await start_first_item(site, **INBOX)
    await site.end("load")
    site.send("a.csv", "rewritten")
    await lose_node(site, "down")
    await site.pass_time(2 * FOUND)
    (run,) = [it for it in backend.runs("load") if it.is_waiting]
    (usual,) = site.statuses("n2") & {"other_file"}
    files = FileStatuses(newest_wait=run.wait.since, usual=usual, exceptions={})
    vitals = (SimpleNamespace(name=it, awaited_files=files) for it in ("n2", "n3"))
    reports = [SimpleNamespace(vitals=it, age_seconds=0) for it in vitals]
    text = file_status(backend.state, run, run.wait.conditions[0], reports)
    advice = f"bring n1 back, or give up this file with `croncord run kill {run.id} --group`"
    assert text.endswith(advice)
    if is_killed:
        await backend.services.runs.kill(ADMIN, RunKill(run=run.id, body=KillBody(group=True)))
    else:
        backend.down = set()
    await site.pass_time(3 * FOUND)
    assert site.texts == ["old", "rewritten", "rewritten"]


async def test_each_item_gets_a_new_file_once_that_was_replaced_between_items(site):
    await start_first_item(site, **INBOX)
    await site.end("load")
    await send_slowly(site)
    expected = [("eu", "old"), ("eu", "whole"), ("us", "whole")]
    assert [(it.item, it.text) for it in site.starts] == expected
    assert [it.item for it in site.backend.runs("load") if it.reason == "file_replaced"] == ["us"]


async def test_a_group_whose_file_is_gone_stops_its_inbox_for_at_most_a_day(site):
    await start_first_item(site, **INBOX)
    site.path("a.csv").unlink()
    site.send("b.csv", "b")
    await site.end("load")
    await site.pass_time(FOUND)
    site.backend.clock.suspend(DAY)
    await site.pass_time(2 * FOUND)
    assert site.texts == ["old", "b", "b"]


async def test_members_that_a_pause_held_are_checked(site):
    await start_first_item(site, schedule="@after-end 1h", wait_for=[ANY])
    await site.backend.services.jobs.pause(ADMIN, "load")
    await site.end("load")
    await site.pass_time(2)
    await site.backend.services.jobs.resume(ADMIN, "load")
    await send_slowly(site)
    assert site.texts == ["old", "whole"]


RETRIES = {"retries": {"count": 1, "delay_seconds": 20}}


async def fail_first_attempt(site, **fields):
    site.script = fails_first
    await site.backend.job("load", **RETRIES, **fields)
    await site.backend.run("load")
    site.send("a.csv", "old")
    await site.pass_time(FOUND)


@pytest.mark.parametrize("condition", [ANY, NEW])
async def test_a_retry_waits_for_a_file_that_is_being_sent_again(site, condition):
    site.send("done", "")
    await fail_first_attempt(site, wait_for=[condition, {"file": "/in/done"}])
    site.path("done").unlink()
    for _ in range(2):
        site.send("a.csv", "")
        await site.pass_time(4)
    await send_slowly(site)
    assert site.texts == ["old", "whole"]


async def test_a_retry_starts_although_the_file_was_moved_away(site):
    await fail_first_attempt(site, wait_for=[NEW])
    site.path("a.csv").unlink()
    await site.pass_time(20)
    assert site.texts == ["old", None]


@pytest.mark.parametrize("seconds_until_next_run", [0, 40])
async def test_a_retry_and_the_next_run_do_not_both_get_the_new_version(
    site, seconds_until_next_run
):
    await fail_first_attempt(site, wait_for=[NEW | {"steady_seconds": 0}], overlap="allow")
    site.script = lambda *_: "succeeded"
    site.send("a.csv", "whole")
    await site.pass_time(seconds_until_next_run)
    await site.backend.run("load")
    await site.pass_time(2 * FOUND)
    assert site.texts == ["old", "whole"]


async def fail_and_queue_rerun(site):
    site.script = lambda *_: "failed"
    await site.backend.job("load", locks=["db"], **INBOX)
    await site.backend.job("other", locks=["db"])
    site.send("a.csv", "old")
    await site.pass_time(FOUND)
    site.script = lambda *_: "succeeded"
    await site.backend.start("other")
    await site.backend.services.reruns.rerun(ADMIN, site.backend.runs("load")[0].id)


async def test_a_rerun_reads_a_file_that_is_sent_again_once_and_whole(site):
    site.disks |= {"n2": "empty", "n3": "empty"}
    await fail_and_queue_rerun(site)
    await site.pass_time(FOUND)
    await site.end("other")
    await send_slowly(site)
    assert site.texts == ["old", "whole"]


@pytest.mark.parametrize("how", ["drained", "removed", "down"])
async def test_the_remaining_items_move_to_a_node_that_has_the_same_file(site, how):
    site.disks["n2"] = "own"
    await start_first_item(site, wait_for=[NEW])
    site.send("a.csv", "another", "own")
    await site.end("load")
    await lose_node(site, how)
    await site.pass_time(FOUND)
    assert [(it.text, it.node) for it in site.starts] == [("old", "n1"), ("old", "n3")]


@pytest.mark.parametrize("is_met", [False, True])
async def test_a_rerun_leaves_a_dead_node_for_one_that_has_the_same_file(site, is_met):
    site.disks["n2"] = "own"
    await fail_and_queue_rerun(site)
    await site.pass_time(FOUND if is_met else 0)
    site.backend.down = {"n1", "n3"}
    await site.end("other")
    site.send("a.csv", "another", "own")
    await site.pass_time(FOUND)
    assert "other_file" in site.statuses("n2")
    site.backend.down = {"n1"}
    await site.pass_time(FOUND)
    assert site.texts == ["old", "another", "old"]
    assert site.backend.runs("load")[0].id in {
        it.rerun_of for it in site.backend.runs("load") if it.node == "n3"
    }


async def test_queued_runs_lose_no_file_with_their_node(site, monkeypatch):
    monkeypatch.setattr(used_files, "USED_KEPT", 1)
    site.disks |= {"n2": "empty", "n3": "empty"}
    await queue_for_lock(site, wait_for=[NEW])
    for name in "bc":
        site.send(f"{name}.csv", name)
        await site.backend.start("load")
    await site.pass_time(FOUND)
    await lose_node(site, "drained")
    site.disks["n2"] = "shared"
    await site.end("other")
    await site.backend.start("load")
    await site.pass_time(2 * FOUND)
    assert site.texts == ["old", "b", "c"]


@pytest.mark.parametrize(
    ("directory", "texts", "status"), [("late", ["x", "y"], "missing"), ("a", [], "too_old")]
)
async def test_files_with_an_old_ctime_run_or_are_reported(
    site, monkeypatch, directory, texts, status
):
    monkeypatch.setattr(used_files, "USED_KEPT", 2)
    site.script = removes_file
    for name in "xy":
        site.send(f".staged/{name}.csv", name)
    for name in "abc":
        site.send(f"a/{name}.csv", name)
    await site.backend.job("load", **INBOX | {"wait_for": [NEW | {"file": "/in/*/*.csv"}]})
    await site.pass_time(2 * FOUND)
    site.path(".staged").rename(site.path(directory))
    await site.pass_time(2 * FOUND)
    assert site.texts == ["a", "b", "c", *texts]
    assert site.statuses("n1") == {status}


async def test_files_that_stay_in_many_directories_run_once(site, monkeypatch):
    monkeypatch.setattr(used_files, "USED_KEPT", 1)
    monkeypatch.setattr(used_files, "DIRECTORIES_KEPT", 1)
    for name in "abcd":
        site.send(f"{name}/1.csv", name)
    await site.backend.job("load", **INBOX | {"wait_for": [NEW | {"file": "/in/*/*.csv"}]})
    await site.pass_time(3 * FOUND)
    assert site.texts == list("abcd")


async def send_tomorrow(site, name="a.csv", seconds=DAY):
    await site.pass_time(3)
    site.backend.clock.suspend(seconds)
    site.send(name, "a")
    await site.pass_time(FOUND)
    return [it.date for it in site.starts]


@pytest.mark.parametrize(
    ("fields", "date"),
    [
        ({}, TOMORROW),
        ({"timezone": "America/New_York"}, TODAY),
        ({"day_starts_at": "05:00"}, TODAY),
        ({"schedule": "1 0 12 * * *"}, TODAY),
        ({"wait_for": [{"file": "/in/{date}.csv", "new": True}]}, TODAY),
    ],
)
async def test_an_inbox_run_has_the_date_on_which_its_file_was_found(site, fields, date):
    await site.backend.job("load", **INBOX | fields)
    assert await send_tomorrow(site, f"{TODAY}.csv", 13 * 3600) == [date]


async def test_a_given_date_does_not_follow_the_file(site):
    await site.backend.job("load", paused=True, wait_until="48h", **INBOX)
    await site.backend.run("load", business_date=TODAY)
    assert await send_tomorrow(site) == [TODAY]


async def test_awaited_jobs_and_steps_use_the_date_of_the_file(site):
    await site.backend.job("rates")
    await site.backend.job("load", **INBOX | {"wait_for": [{"job": "rates"}, NEW]})
    await site.backend.job("step", after=["load"])
    await site.backend.start("rates")
    await site.end("rates")
    assert await send_tomorrow(site) == []
    await site.backend.start("rates")
    await site.end("rates")
    await site.pass_time(FOUND)
    assert [it.date for it in site.starts] == [TOMORROW]
    assert [str(it.business_date) for it in site.backend.runs("step")] == [TOMORROW]


async def test_a_past_date_cannot_take_the_next_new_file(site):
    backfills, since = site.backend.services.get(BackfillService), NOON - timedelta(days=3)
    await site.backend.job("load", schedule="0 2 * * *", wait_for=[NEW])
    await site.backend.job("dated", schedule="0 2 * * *", wait_for=[NEW | {"file": "/in/{date}*"}])
    site.send("a.csv", "a")
    for request in (
        backfills.start(ADMIN, "load", since=since, until=NOON),
        site.backend.run("load", business_date=str(since.date())),
    ):
        with pytest.raises(Invalid) as refusal:
            await request
        assert "Put {date} into that path" in refusal.value.errors[0].message
    await backfills.start(ADMIN, "dated", since=since, until=NOON)
    await site.backend.run("load", business_date=str(since.date()), wait_for=False)
    await site.pass_time(FOUND)
    assert site.texts == [None]
