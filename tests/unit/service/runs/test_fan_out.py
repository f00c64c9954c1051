"""Fan-out through the services: triggers, item lists, results and inputs of the next step."""

from datetime import timedelta

import msgspec
import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.fan_out import HIDDEN_SOURCE
from croncord.domain.runs.annotations import MessageReader
from croncord.errors import Conflict, Invalid
from croncord.features.backfills.service import BackfillService
from croncord.service import Caller
from croncord.state.groups.handover import HANDOVERS
from croncord.state.runs import starting
from croncord.state.runs.approvals import DecideApproval
from croncord.state.workflows.upstream_runs import upstream_ids

FROM_LIST = {"after": ["list"], "for_each": {"from": "list"}}


@pytest.fixture
async def office():
    async with planned_office() as opened:
        yield opened


def printed(data):
    reader = MessageReader()
    reader.feed(1, data)
    return reader.end()


def listing(values):
    return printed("".join(f"::item {it}\n" for it in values).encode())


def running(office, name="each"):
    return [run.item for run in sorted(office.running(name), key=lambda run: run.shard_index)]


async def end(office, item, state="succeeded", **fields):
    run = next(it for it in office.running() if it.item == item)
    await office.finish(run.id, state, attempt=run.attempt, node=run.node, **fields)
    await office.wait(0.25)
    return run.id


async def begin(office, **fields):
    await office.job("list", **fields)
    await office.job("each", **FROM_LIST)
    await office.job("merge", after=["each"])
    return await office.start("list")


async def repeat(office, how, run_id):
    await getattr(office.services.reruns, how)(ADMIN, run_id)
    await office.wait(1)


def test_item_lines_are_trimmed_and_distinct():
    found = printed("::item b\r\n::items x\n ::item y\n::item  é a \n::item b\n::item c".encode())
    assert (found.items, found.items_error) == (("b", "é a", "c"), "")
    assert len(listing([*range(1000), 0]).items) == 1000


@pytest.mark.parametrize("value", [b"", b"\r", b" a\0", b" \xff", b" a\tb", b" " + b"x" * 257])
def test_one_invalid_item_voids_the_list(value):
    found = printed(b"::item a\n::item" + value + b"\n::item c\n")
    assert (found.items, found.items_error[:6]) == ((), "item 2")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"rollout": {"first": 1}}, "needs several runs"),
        ({"for_each": ["a", "a"]}, "more than once"),
        ({"for_each": ["a\n"]}, "for_each.items"),
        ({"for_each": ["a"], "target": {"every_node": True}}, "target.every_node"),
        ({"for_each": {"from": "list"}}, "add it to `after`"),
        (FROM_LIST | {"for_each": {"from": "list", "items": ["a"]}}, "cannot be combined"),
        (FROM_LIST | {"after": [{"job": "list", "on": "always"}]}, "only on the success"),
        (FROM_LIST | {"after": ["list", "other"]}, "after_mode"),
        (FROM_LIST | {"schedule": "@daily"}, "@manual"),
    ],
)
async def test_contradictory_definitions_are_refused(office, fields, message):
    with pytest.raises(Invalid, match=message):
        await office.job("each", **fields)


async def test_scheduled_and_delayed_runs_become_groups(office):
    await office.job("each", for_each=["b", "a"], schedule="* * * * *")
    await office.add_user("ada", "admin")
    await office.job("later", for_each=["c", "d"])
    await office.run("later", at=(NOON + timedelta(seconds=60)).isoformat())
    await office.wait(60)
    assert running(office) + running(office, "later") == [*"bacd"]
    await office.wait(60)
    assert [run.reason for run in office.runs("each")] == [None, None, "overlap"]


async def test_a_backfill_that_exceeds_the_queue_limit_creates_nothing(office):
    await office.job("each", for_each=[*map(str, range(1000))], schedule="@daily")
    with pytest.raises(Conflict, match="would have 11000"):
        await office.services.get(BackfillService).start(
            ADMIN, "each", since=NOON - timedelta(days=11), until=NOON
        )
    assert not office.runs("each")


async def test_one_approval_starts_all_items(office):
    await office.job("each", for_each=["a", "b"], approver="operator")
    first = await office.start("each")
    assert (running(office), len(office.notifications("each"))) == ([], 1)
    await office.do(
        DecideApproval(at=office.clock.now(), by="user:bob", run_id=first, is_approved=True)
    )
    await office.schedule()
    assert running(office) == ["a", "b"]


async def test_later_successes_do_not_hide_a_failed_item(office):
    await office.job("each", for_each=["a", "a/b", *"cdefghijklm"])
    first = await office.start("each")
    failed = await end(office, "a/b", "failed")
    await office.end_all()
    await repeat(office, "rerun", first)
    await office.end_all()
    [part] = (await office.services.flows.get(ADMIN, first)).parts
    assert (part.summary, part.go_on_from) == ("failed (12 succeeded, 1 failed)", [failed])
    assert (part.runs[0].item, len(part.runs)) == ("a/b", 10)
    assert office.state.last_state(part.job_id) == "failed"


async def test_tolerated_failures_are_a_warning(office):
    await office.job("each", for_each=["a", "b"], rollout={"max_failures": 1})
    first = await office.start("each")
    await end(office, "a", "failed")
    await end(office, "b")
    assert await office.outcome(first) == ("succeeded", "1 of 1 step succeeded, 1 with a warning")


async def test_the_list_comes_from_the_last_attempt_and_a_rerun_replaces_the_group(office):
    first = await begin(office, retries={"count": 1, "delay_seconds": 0})
    await office.end("list", "failed", messages=listing("xy"))
    await office.end("list", messages=listing("cab"))
    assert running(office) == [*"cab"]
    await end(office, "b", "failed")
    await office.end_all()
    assert (await office.outcome(first))[0] == "failed"
    await repeat(office, "rerun", first)
    await office.end("list", messages=listing("z"))
    assert [run.item for run in await office.end_all()] == ["z", ""]
    assert (await office.outcome(first))[0] == "succeeded"


async def test_an_empty_list_gives_one_record(office):
    first = await begin(office)
    await office.end("list")
    assert [(it.state, it.reason) for it in office.runs("each")] == [("succeeded", "nothing_to_do")]
    assert (office.runs("merge"), (await office.outcome(first))[0]) == ([], "succeeded")


async def test_too_many_items_fail_only_a_job_whose_list_is_used(office):
    await begin(office)
    await office.job("alone")
    await office.start("alone")
    for name, state in ("list", "failed"), ("alone", "succeeded"):
        await office.end(name, messages=listing(range(1001)))
        assert office.runs(name)[0].state == state
    [skipped] = office.runs("each")
    with pytest.raises(Conflict, match="run that job instead"):
        await repeat(office, "resume", skipped.id)
    with pytest.raises(Conflict, match="run that job instead"):
        await office.run("each")


async def test_resuming_a_paused_step_uses_the_list_of_its_renamed_source(office):
    await begin(office)
    await office.services.jobs.pause(ADMIN, "each")
    await office.end("list", messages=listing("ab"))
    await office.services.jobs.patch(ADMIN, "list", {"name": "shops"})
    await repeat(office, "resume", office.runs("each")[0].id)
    assert running(office) == ["a", "b"]


async def test_a_join_gets_the_list_after_its_other_branch_is_resumed(office):
    await office.job("list")
    await office.job("other", after=["list"])
    await office.job("each", **FROM_LIST | {"after": ["list", "other"], "after_mode": "all"})
    await office.start("list")
    await office.end("list", messages=listing("ab"))
    failed = await office.end("other", "failed")
    assert not office.state.flows
    await repeat(office, "resume", failed.id)
    await office.end("other", messages=listing("x"))
    assert running(office) == ["a", "b"]


@pytest.mark.parametrize("mode", ["any", "all"])
async def test_a_continued_group_passes_on_items_and_outputs_of_all_members(office, mode):
    await office.job("list", for_each=["a", "b"])
    await office.job("each", **FROM_LIST, after_mode=mode)
    await office.start("list")
    b = await end(office, "b", messages=printed(b"::item y\n::output n=2"))
    failed = await end(office, "a", "failed", messages=printed(b"::item bad\n::output n=0"))
    await repeat(office, "resume", failed)
    a = await end(office, "a", messages=printed(b"::item x\n::output n=1"))
    assert running(office) == ["x", "y"]
    ended = await office.end_all()
    await repeat(office, "rerun", ended[0].id)
    assert [upstream_ids(run) for run in (*ended, *office.running())] == [(a, b)] * 3
    assert not HANDOVERS.of(office.state)


@pytest.mark.parametrize(("count", "message"), [(501, "more than 1000 items"), (2, "combines")])
async def test_too_much_from_a_group_fails_the_next_step(office, monkeypatch, count, message):
    monkeypatch.setattr(starting, "INPUTS_MAX", 7)
    await begin(office, for_each=["a", "b"])
    for item in "ab":
        messages = listing(f"{item}{n}" for n in range(count))
        await end(office, item, messages=msgspec.structs.replace(messages, outputs={"n": "1"}))
    [run] = office.runs("each")
    assert (run.state, message in run.detail) == ("failed", True)


async def test_a_hidden_source_is_not_named_and_survives_an_edit(office):
    await office.job("payroll")
    await office.job(
        "each", after=["payroll"], for_each={"from": "payroll"}, tags=["shop"], user="shop"
    )
    caller = Caller(
        "user:tina",
        "viewer",
        "",
        grants=(Grant(role="operator", tags=("shop",), run_as=("shop",)),),
    )
    saved = await office.services.jobs.patch(caller, "each", {"rollout": {"batch": 2}})
    assert b"payroll" not in msgspec.json.encode(saved)
    assert office.state.job_named("each").spec.for_each.from_job == "payroll"


async def test_catch_up_runs_one_group_after_the_other(office):
    misfire = {"policy": "run_all", "window_seconds": 86400}
    await office.job("each", for_each=["a", "b"], schedule="0 * * * *", misfire=misfire)
    await office.wait(2.5 * 3600)
    for hour in (13, 14):
        await office.wait(60)
        assert [run.nominal_time.hour for run in office.running()] == [hour, hour]
        await end(office, "a")
        await end(office, "b")


async def test_the_placeholder_for_a_hidden_source_is_not_saved(office):
    with pytest.raises(Invalid, match="name one of this job's upstream jobs"):
        await office.job("copy", for_each={"from": HIDDEN_SOURCE})
