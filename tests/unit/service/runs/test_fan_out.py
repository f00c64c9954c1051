"""Fan-out through the services: triggers, item lists, results and inputs of the next step."""

from datetime import timedelta

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.fan_out import HIDDEN_SOURCE
from croncord.domain.runs.annotations import MessageReader
from croncord.errors import Conflict, Invalid
from croncord.features.backfills.service import BackfillService
from croncord.service import Caller
from croncord.state.groups.fan_out_data import FAN_OUT_DATA
from croncord.state.runs import starting
from croncord.state.runs.approvals import DecideApproval
from croncord.state.workflows.upstream_runs import upstream_ids
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

FROM_LIST = {"after": ["list"], "for_each": {"from": "list"}}


@pytest.fixture
async def backend():
    async with planner_backend() as opened:
        yield opened


def printed(data):
    reader = MessageReader()
    reader.feed(1, data)
    return reader.end()


def listing(values):
    return printed("".join(f"::item {it}\n" for it in values).encode())


def running(backend, name="each"):
    return [run.item for run in sorted(backend.running(name), key=lambda run: run.shard_index)]


async def end(backend, item, state="succeeded", **fields):
    run = next(it for it in backend.running() if it.item == item)
    await backend.finish(run.id, state, attempt=run.attempt, node=run.node, **fields)
    await backend.wait(0.25)
    return run.id


async def begin(backend, **fields):
    await backend.job("list", **fields)
    await backend.job("each", **FROM_LIST)
    await backend.job("merge", after=["each"])
    return await backend.start("list")


async def repeat(backend, how, run_id):
    await getattr(backend.services.reruns, how)(ADMIN, run_id)
    await backend.wait(1)


def test_item_lines_are_trimmed_and_distinct():
    found = printed("::item b\r\n::items x\n ::item y\n::item  é a \n::item b\n::item c".encode())
    assert (found.items, found.items_error) == (("b", "y", "é a", "c"), "")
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
async def test_contradictory_definitions_are_refused(backend, fields, message):
    with pytest.raises(Invalid, match=message):
        await backend.job("each", **fields)


async def test_scheduled_and_delayed_runs_become_groups(backend):
    await backend.job("each", for_each=["b", "a"], schedule="* * * * *")
    await backend.add_user("ada", "admin")
    await backend.job("later", for_each=["c", "d"])
    await backend.run("later", at=(NOON + timedelta(seconds=60)).isoformat())
    await backend.wait(60)
    assert running(backend) + running(backend, "later") == [*"bacd"]
    await backend.wait(60)
    assert [run.reason for run in backend.runs("each")] == [None, None, "overlap"]


async def test_a_backfill_that_exceeds_the_queue_limit_creates_nothing(backend):
    await backend.job("each", for_each=[*map(str, range(1000))], schedule="@daily")
    with pytest.raises(Conflict, match="would have 11000"):
        await backend.services.get(BackfillService).start(
            ADMIN, "each", since=NOON - timedelta(days=11), until=NOON
        )
    assert not backend.runs("each")


async def test_one_approval_starts_all_items(backend):
    await backend.job("each", for_each=["a", "b"], approver="operator")
    first = await backend.start("each")
    assert (running(backend), len(backend.notifications("each"))) == ([], 1)
    await backend.do(
        DecideApproval(at=backend.clock.now(), by="user:bob", run_id=first, is_approved=True)
    )
    await backend.schedule()
    assert running(backend) == ["a", "b"]


async def test_later_successes_do_not_hide_a_failed_item(backend):
    await backend.job("each", for_each=["a", "a/b", *"cdefghijklm"])
    first = await backend.start("each")
    failed = await end(backend, "a/b", "failed")
    await backend.end_all()
    await repeat(backend, "rerun", first)
    await backend.end_all()
    [part] = (await backend.services.flows.get(ADMIN, first)).parts
    assert (part.summary, part.go_on_from) == ("failed (12 succeeded, 1 failed)", [failed])
    assert (part.runs[0].item, len(part.runs)) == ("a/b", 10)
    assert backend.state.last_state(part.job_id) == "failed"


async def test_tolerated_failures_are_a_warning(backend):
    await backend.job("each", for_each=["a", "b"], rollout={"max_failures": 1})
    first = await backend.start("each")
    await end(backend, "a", "failed")
    await end(backend, "b")
    assert await backend.outcome(first) == ("succeeded", "1 of 1 step succeeded, 1 with a warning")


async def test_the_list_comes_from_the_last_attempt_and_a_rerun_replaces_the_group(backend):
    first = await begin(backend, retries={"count": 1, "delay_seconds": 0})
    await backend.end("list", "failed", messages=listing("xy"))
    await backend.end("list", messages=listing("cab"))
    assert running(backend) == [*"cab"]
    await end(backend, "b", "failed")
    await backend.end_all()
    assert (await backend.outcome(first))[0] == "failed"
    await repeat(backend, "rerun", first)
    await backend.end("list", messages=listing("z"))
    assert [run.item for run in await backend.end_all()] == ["z", ""]
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_an_empty_list_gives_one_record(backend):
    first = await begin(backend)
    await backend.end("list")
    assert [(it.state, it.reason) for it in backend.runs("each")] == [
        ("succeeded", "nothing_to_do")
    ]
    assert (backend.runs("merge"), (await backend.outcome(first))[0]) == ([], "succeeded")


async def test_too_many_items_fail_only_a_job_whose_list_is_used(backend):
    await begin(backend)
    await backend.job("alone")
    await backend.start("alone")
    for name, state in ("list", "failed"), ("alone", "succeeded"):
        await backend.end(name, messages=listing(range(1001)))
        assert backend.runs(name)[0].state == state
    [skipped] = backend.runs("each")
    with pytest.raises(Conflict, match="run that job instead"):
        await repeat(backend, "resume", skipped.id)
    with pytest.raises(Conflict, match="run that job instead"):
        await backend.run("each")


async def test_resuming_a_paused_step_uses_the_list_of_its_renamed_source(backend):
    await begin(backend)
    await backend.services.jobs.pause(ADMIN, "each")
    await backend.end("list", messages=listing("ab"))
    await backend.services.jobs.patch(ADMIN, "list", {"name": "shops"})
    await repeat(backend, "resume", backend.runs("each")[0].id)
    assert running(backend) == ["a", "b"]


async def test_a_join_gets_the_list_after_its_other_branch_is_resumed(backend):
    await backend.job("list")
    await backend.job("other", after=["list"])
    await backend.job("each", **FROM_LIST | {"after": ["list", "other"], "after_mode": "all"})
    await backend.start("list")
    await backend.end("list", messages=listing("ab"))
    failed = await backend.end("other", "failed")
    assert not backend.state.flows
    await repeat(backend, "resume", failed.id)
    await backend.end("other", messages=listing("x"))
    assert running(backend) == ["a", "b"]


@pytest.mark.parametrize("mode", ["any", "all"])
async def test_a_continued_group_passes_on_items_and_outputs_of_all_members(backend, mode):
    await backend.job("list", for_each=["a", "b"])
    await backend.job("each", **FROM_LIST, after_mode=mode)
    await backend.start("list")
    b = await end(backend, "b", messages=printed(b"::item y\n::output n=2"))
    failed = await end(backend, "a", "failed", messages=printed(b"::item bad\n::output n=0"))
    await repeat(backend, "resume", failed)
    a = await end(backend, "a", messages=printed(b"::item x\n::output n=1"))
    assert running(backend) == ["x", "y"]
    ended = await backend.end_all()
    await repeat(backend, "rerun", ended[0].id)
    assert [upstream_ids(run) for run in (*ended, *backend.running())] == [(a, b)] * 3
    assert not FAN_OUT_DATA.of(backend.state)


@pytest.mark.parametrize(("count", "message"), [(501, "more than 1000 items"), (2, "combines")])
async def test_too_much_from_a_group_fails_the_next_step(backend, monkeypatch, count, message):
    monkeypatch.setattr(starting, "INPUTS_MAX", 7)
    await begin(backend, for_each=["a", "b"])
    for item in "ab":
        messages = listing(f"{item}{n}" for n in range(count))
        await end(backend, item, messages=msgspec.structs.replace(messages, outputs={"n": "1"}))
    [run] = backend.runs("each")
    assert (run.state, message in run.detail) == ("failed", True)


async def test_a_hidden_source_is_not_named_and_survives_an_edit(backend):
    await backend.job("payroll")
    await backend.job(
        "each", after=["payroll"], for_each={"from": "payroll"}, tags=["shop"], user="shop"
    )
    caller = Caller(
        "user:tina",
        "viewer",
        "",
        grants=(Grant(role="operator", tags=("shop",), run_as=("shop",)),),
    )
    saved = await backend.services.jobs.patch(caller, "each", {"rollout": {"batch": 2}})
    assert b"payroll" not in msgspec.json.encode(saved)
    assert backend.state.job_named("each").spec.for_each.from_job == "payroll"


async def test_catch_up_runs_one_group_after_the_other(backend):
    misfire = {"policy": "run_all", "window_seconds": 86400}
    await backend.job("each", for_each=["a", "b"], schedule="0 * * * *", misfire=misfire)
    await backend.wait(2.5 * 3600)
    for hour in (13, 14):
        await backend.wait(60)
        assert [run.nominal_time.hour for run in backend.running()] == [hour, hour]
        await end(backend, "a")
        await end(backend, "b")


async def test_the_placeholder_for_a_hidden_source_is_not_saved(backend):
    with pytest.raises(Invalid, match="name one of this job's upstream jobs"):
        await backend.job("copy", for_each={"from": HIDDEN_SOURCE})
