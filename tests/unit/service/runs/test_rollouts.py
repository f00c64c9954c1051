"""Rolling runs through the services: pace, stopping, results, overlap, continuing and killing."""

from datetime import timedelta

import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import Conflict, Forbidden, NotFound
from croncord.features.backfills.service import BackfillService
from croncord.operations.runs import KillBody, RunKill
from croncord.service.auth.rbac import Caller
from croncord.state.cluster.nodes import DrainNode, RemoveNode
from croncord.state.groups.group import GROUPS
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.scheduling import Assignment, AssignRuns


@pytest.fixture
async def office():
    async with planned_office() as opened:
        yield opened


async def define(office, rollout, items="abcde", **fields):
    await office.job("roll", for_each={"items": list(items)}, rollout=rollout, **fields)
    await office.job("next", after=[{"job": "roll"}])
    await office.job("undo", after=[{"job": "roll", "on": "failure"}])


async def begin(office, rollout, items="abcde", **fields):
    await define(office, rollout, items, **fields)
    return await office.start("roll")


def running(office):
    return "".join(sorted(run.item for run in office.running("roll")))


def member(office, item):
    return [run for run in office.runs("roll") if run.item == item][-1]


async def end(office, items, state="succeeded"):
    for item in items:
        run = next(it for it in office.running("roll") if it.item == item)
        await office.finish(run.id, state, attempt=run.attempt, node=run.node)
        await office.wait(0.25)


async def lose(office, item):
    run = member(office, item)
    lost = Conclusion(run_id=run.id, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    now, term = office.clock.now(), office.state.term
    await office.do(ConcludeRuns(at=now, term=term, conclusions=(lost,)))
    return run


async def reconnect(office, run):
    claims = (Claim(run_id=run.id, attempt=1),)
    await office.do(ReconnectRuns(at=office.clock.now(), node=run.node, claims=claims))
    await office.schedule()


async def resume(office, run_id):
    run = await office.services.reruns.resume(ADMIN, run_id)
    await office.schedule()
    return run


def states(office, name):
    return [str(run.state) for run in office.runs(name)]


def kinds(office):
    return [notice.kind for notice in office.notifications("roll")]


async def waits_for(office, item):
    return (await office.services.runs.get(ADMIN, member(office, item).id)).waits_for


async def test_canary_runs_alone_then_batches_follow_and_the_dependent_starts_once(office):
    first = await begin(office, {"first": 1, "batch": "59%"})
    assert running(office) == "a"
    assert "waiting for 1 canary run to succeed" in await waits_for(office, "e")
    await end(office, "a")
    assert running(office) == "bc"
    assert "number 2 in line" in await waits_for(office, "e")
    await office.wait(86400)
    await end(office, "c")
    assert running(office) == "bd"
    await end(office, "de")
    assert states(office, "next") == []
    await end(office, "b")
    await office.end("next")
    assert (states(office, "next"), states(office, "undo")) == (["succeeded"], [])
    assert (await office.outcome(first))[0] == "succeeded"
    assert not GROUPS.of(office.state)


async def test_a_leader_cannot_assign_a_member_before_its_turn(office):
    await begin(office, {"batch": 1})
    early = (Assignment(run_id=member(office, "b").id, attempt=1, node="n2"),)
    await office.do(AssignRuns(at=office.clock.now(), term=office.state.term, assignments=early))
    assert member(office, "b").node is None


async def test_each_place_pauses_and_all_pause_after_the_canary(office):
    await begin(office, {"first": 1, "batch": 2, "pause_seconds": 60})
    await end(office, "a")
    assert "pause to end" in await waits_for(office, "c")
    await office.wait(59)
    assert running(office) == ""
    await office.wait(1)
    await end(office, "b")
    await office.wait(30)
    await end(office, "c")
    for seconds, expected in ((29, ""), (1, "d"), (29, "d"), (1, "de")):
        await office.wait(seconds)
        assert running(office) == expected


@pytest.mark.parametrize("state", ["failed", "timed_out", "lost", "killed"])
async def test_a_canary_that_does_not_succeed_stops_the_rollout(office, state):
    await begin(office, {"first": 1, "max_failures": 3})
    await end(office, "a", state)
    assert {member(office, it).reason for it in "bcde"} == {Reason.ROLLOUT_STOPPED}
    assert (states(office, "next"), states(office, "undo")) == (["skipped"], ["running"])
    assert len(kinds(office)) == (state != "killed")


async def test_the_threshold_counts_the_whole_group_and_notifies_once_at_the_stop(office):
    await begin(office, {"batch": 2, "max_failures": "20%"}, pause_after_failures=2)
    await end(office, "a", "failed")
    await end(office, "b")
    assert kinds(office) == []
    await end(office, "c", "failed")
    assert (running(office), member(office, "e").reason) == ("d", Reason.ROLLOUT_STOPPED)
    assert (kinds(office), states(office, "undo")) == (["failure"], [])
    await end(office, "d")
    assert (kinds(office), states(office, "undo")) == (["failure"], ["running"])
    job = office.state.job_named("roll")
    assert (job.failures, job.spec.paused) == (1, False)


async def test_without_a_threshold_all_run_and_one_failure_fails_the_group(office):
    await begin(office, {"batch": 1}, "abc", must_end_by="1m")
    await end(office, "ab", "failed")
    await end(office, "c")
    assert states(office, "next") == ["skipped"]
    assert "1 succeeded, 2 failed" in office.notifications("roll")[0].detail
    await office.wait(60)
    await office.raise_alarms()
    assert kinds(office) == ["failure", "too_long"]


async def test_tolerated_failures_warn_and_continuing_does_not_repeat_the_dependent(office):
    first = await begin(office, {"max_failures": 1}, "ab")
    await end(office, "a", "failed")
    await end(office, "b")
    await office.end("next")
    assert kinds(office) == ["warning"]
    await resume(office, first)
    await end(office, "a")
    assert states(office, "next") == ["succeeded"]
    assert (await office.outcome(first))[0] == "succeeded"


async def test_a_retry_keeps_its_place_and_only_the_last_attempt_counts(office):
    await begin(office, {"first": 1}, "ab", retries={"count": 1, "delay_seconds": 10})
    await end(office, "a", "failed")
    assert running(office) == ""
    await office.wait(10)
    await end(office, "ab")
    assert (states(office, "next"), kinds(office)) == (["running"], [])


async def test_a_reconnected_run_takes_its_place_back(office):
    await begin(office, {"batch": 1}, "ab")
    await reconnect(office, await lose(office, "a"))
    assert running(office) == "a"
    await end(office, "ab")
    assert (states(office, "next"), kinds(office)) == (["running"], [])


async def test_a_reconnected_run_does_not_raise_the_pace(office):
    await begin(office, {"batch": 1})
    lost = await lose(office, "a")
    await office.schedule()
    await reconnect(office, lost)
    await end(office, "b")
    assert running(office) == "a"
    await end(office, "a")
    assert running(office) == "c"


@pytest.mark.parametrize(("items", "sent"), [("a", ["lost", "recovery"]), ("ab", ["lost"])])
async def test_a_late_result_starts_no_second_dependent(office, items, sent):
    await begin(office, {"first": 1}, items)
    await reconnect(office, await lose(office, "a"))
    await end(office, "a")
    assert (states(office, "next"), len(states(office, "undo"))) == (["skipped"], 1)
    assert kinds(office) == sent
    assert not GROUPS.of(office.state)


async def test_continue_uses_the_fixed_script_with_a_new_canary(office):
    first = await begin(office, {"first": 1, "batch": 2, "max_failures": 0})
    await end(office, "a")
    await office.services.jobs.patch(ADMIN, "roll", {"script": "fixed"})
    await end(office, "b", "failed")
    with pytest.raises(Conflict, match="still active"):
        await resume(office, first)
    await end(office, "c")
    await office.end("undo")
    stopped = member(office, "e").id
    again = await resume(office, stopped)
    assert (await resume(office, stopped)).id == again.id
    assert running(office) == "b"
    await end(office, "bde")
    await office.end("next")
    assert [member(office, it).job_version for it in "abcde"] == [1, 2, 1, 2, 2]
    assert (states(office, "next"), kinds(office)) == (
        ["skipped", "succeeded"],
        ["failure", "recovery"],
    )
    assert (await office.outcome(first))[0] == "succeeded"
    assert office.state.last_state(again.job_id) == "succeeded"
    with pytest.raises(Conflict, match="nothing to continue"):
        await resume(office, first)


async def test_continue_waits_for_one_approval(office):
    first = await begin(office, {"batch": 1, "max_failures": 0}, "ab")
    await end(office, "a", "failed")
    await office.services.jobs.patch(ADMIN, "roll", {"approver": "operator"})
    again = await resume(office, first)
    assert (running(office), kinds(office)) == ("", ["failure", "approval"])
    now = office.clock.now()
    await office.do(DecideApproval(at=now, by="user:bob", run_id=again.id, is_approved=True))
    await office.schedule()
    assert running(office) == "a"
    await end(office, "ab")


async def test_reruns_start_the_dependent_only_when_the_whole_group_has_succeeded(office):
    await begin(office, {}, "ab")
    await end(office, "ab", "failed")
    for item, expected in (("a", ["skipped"]), ("b", ["skipped", "running"])):
        await office.services.reruns.rerun(ADMIN, member(office, item).id)
        await office.schedule()
        assert running(office) == item
        await end(office, item)
        assert states(office, "next") == expected


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_a_join_uses_the_verdict_of_the_group(office, is_forgotten):
    await office.job("root")
    await office.job("side", after=[{"job": "root"}])
    await define(office, {"max_failures": 1}, "ab", after=[{"job": "root"}])
    await office.job("join", after=[{"job": "roll"}, {"job": "side"}], after_mode="all")
    await office.start("root")
    await office.end("root")
    side = await office.end("side", "failed")
    await end(office, "a")
    assert states(office, "join") == []
    await end(office, "b", "failed")
    if is_forgotten:
        office.state.flows.clear()
    await resume(office, side.id)
    await office.end("side")
    assert states(office, "join") == ["skipped", "running"]


async def test_killing_the_group_from_a_finished_member_ends_all(office):
    first = await begin(office, {"batch": 1, "max_failures": "100%"}, "abc")
    await end(office, "a")
    request = RunKill(run=first, body=KillBody(group=True))
    await office.services.runs.kill(ADMIN, request)
    assert member(office, "b").kill is not None
    await end(office, "b", "killed")
    assert (member(office, "c").state, states(office, "next")) == ("killed", ["skipped"])
    with pytest.raises(Conflict, match="already finished"):
        await office.services.runs.kill(ADMIN, request)
    with pytest.raises(Conflict, match="not in a group"):
        await office.services.runs.kill(
            ADMIN, RunKill(run=office.runs("undo")[0].id, body=request.body)
        )


async def test_a_pause_skips_the_rest_of_a_scheduled_group_and_starts_no_dependent(office):
    await define(office, {"batch": 1}, "ab", schedule="* * * * *")
    await office.wait(60)
    await office.services.jobs.pause(ADMIN, "roll")
    await end(office, "a")
    assert member(office, "b").reason is Reason.PAUSED
    assert states(office, "next") == states(office, "undo") == kinds(office) == []


@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize(
    ("policy", "at_once", "order"),
    [("skip", "a", "ab"), ("queue_all", "a", "ababab"), ("allow", "aaa", "ababab")],
)
async def test_overlap_applies_between_groups(office, policy, at_once, order, is_scheduled):
    schedule = "1-3 * * * *" if is_scheduled else "@manual"
    await define(office, {"batch": 1}, "ab", overlap=policy, schedule=schedule)
    for _ in range(3):
        await (office.wait(60) if is_scheduled else office.start("roll"))
    assert running(office) == at_once
    assert "".join(run.item for run in await office.end_all()) == order
    assert len(states(office, "next")) == len(order) // 2


@pytest.mark.parametrize(("policy", "groups"), [("skip", 1), ("queue_one", 2)])
async def test_a_group_overlaps_during_its_pause_and_a_skip_is_one_record(office, policy, groups):
    rollout = {"batch": 1, "pause_seconds": 600}
    await define(office, rollout, "abc", overlap=policy, schedule="1-3 * * * *")
    await office.wait(60)
    await end(office, "a")
    for _ in range(2):
        await office.wait(60)
    assert running(office) == ""
    assert len({run.group for run in office.runs("roll") if run.is_open}) == groups
    assert states(office, "roll").count("skipped") == 3 - groups


async def test_replace_ends_the_whole_earlier_group(office):
    await begin(office, {"batch": 1}, "ab", overlap="replace")
    await office.start("roll")
    newest = await office.start("roll")
    assert "waiting for the group of run" in await waits_for(office, "a")
    await end(office, "a", "killed")
    assert states(office, "roll")[:4] == ["killed", "killed", "skipped", "skipped"]
    assert [run.id for run in office.running("roll")] == [newest]


async def test_the_parallel_limit_of_a_backfill_counts_groups(office):
    await define(office, {"batch": 2}, "abc", schedule="0 3 * * *")
    await office.services.get(BackfillService).start(
        ADMIN, "roll", since=NOON - timedelta(days=3), until=NOON, max_parallel=2
    )
    await office.schedule()
    assert running(office) == "aabb"
    while office.running():
        assert len({run.group for run in office.running()}) <= 2
        await office.end("roll")
    assert states(office, "roll") == ["succeeded"] * 9


async def test_a_success_on_one_node_does_not_clear_the_failure_of_a_group(office):
    await office.job("roll", target={"every_node": True}, rollout={"first": 1})
    await office.start("roll")
    canary = await office.end("roll", "failed")
    await office.start("roll", node="n3")
    await office.end("roll")
    job = office.state.job_named("roll")
    failures = office.state.result_of(job.id).failures(job, office.state)
    assert ([it.id for it in failures], kinds(office)) == ([canary.id], ["failure"])


@pytest.mark.parametrize(("drained", "dependents"), [("n1", 0), ("n3", 1)])
async def test_continuing_excuses_an_unavailable_node_unless_it_failed(office, drained, dependents):
    await office.job("roll", target={"every_node": True}, rollout={"first": 1, "batch": 1})
    await office.job("next", after=[{"job": "roll"}])
    run_id = await office.start("roll")
    await office.end("roll", "failed")
    await office.do(DrainNode(at=office.clock.now(), name=drained, draining=True))
    for _ in range(2):
        run_id = (await resume(office, run_id)).id
        await office.wait(1)
        while office.running("roll"):
            await office.end("roll")
        await office.wait(1)
        assert states(office, "roll").count("succeeded") == 2
        assert len(office.running("next")) == dependents


async def test_the_notification_names_the_failed_item(office):
    await begin(office, {"batch": 2}, "ab")
    await end(office, "a", "failed")
    await end(office, "b")
    assert 'failed item: "a"' in office.notifications("roll")[0].detail


async def test_rerunning_the_run_of_a_removed_node_starts_no_new_rollout(office):
    await office.job("roll", target={"every_node": True}, rollout={"first": 1})
    await office.start("roll")
    await office.end("roll", "failed")
    await office.do(RemoveNode(at=office.clock.now(), name="n3", force=True))
    (run,) = (it for it in office.runs("roll") if it.target == "n3")
    with pytest.raises(Conflict, match="n3 is no longer in the cluster"):
        await office.services.reruns.rerun(ADMIN, run.id)


async def test_a_stuck_rollout_raises_an_alert(office):
    await office.job("roll", target={"every_node": True}, rollout={"first": 1}, schedule="@hourly")
    for _ in range(3):
        await office.wait(3600)
    assert kinds(office) == ["missed"]


async def test_waiting_comes_before_the_turn_and_a_waiter_needs_the_whole_group(office):
    await office.job("load")
    first = await begin(office, {"first": 1}, "ab", wait_for=[{"job": "load"}])
    await office.job("report", wait_for=[{"job": "roll"}], for_each={"items": ["x"]})
    await office.start("report")
    await office.start("load")
    assert running(office) == ""
    await office.end("load")
    assert running(office) == "a"
    await end(office, "a", "failed")
    await office.wait(13 * 3600)
    await resume(office, first)
    await end(office, "a")
    assert states(office, "report") == ["pending"]
    await end(office, "b")
    assert states(office, "report") == ["running"]
    assert {run.business_date for run in office.runs("roll")} == {NOON.date()}


@pytest.mark.parametrize(("last_code", "dependents"), [(0, 1), (1, 0)])
async def test_nothing_to_do_passes_the_canary(office, last_code, dependents):
    await begin(office, {"first": 1}, "ab", exit_codes={"nothing": [1]})
    for code in (1, last_code):
        await office.end("roll", "failed" if code else "succeeded")
    assert (len(office.running()), states(office, "undo")) == (dependents, [])


async def test_after_end_counts_from_the_end_of_a_stopped_group(office):
    await define(office, {"first": 1}, "ab", schedule="@after-end 1m")
    await office.wait(60)
    await end(office, "a", "failed")
    for seconds, expected in ((58, ""), (3, "a")):
        await office.wait(seconds)
        assert running(office) == expected


@pytest.mark.parametrize(
    ("role", "tag", "error"), [("operator", "other", NotFound), ("viewer", "team", Forbidden)]
)
async def test_group_actions_need_permission_to_run_the_job(office, role, tag, error):
    first = await begin(office, {"first": 1}, tags=["team"])
    caller = Caller("user:tim", "viewer", "", grants=(Grant(role=role, tags=(tag,)),))
    with pytest.raises(error):
        await office.services.runs.kill(caller, RunKill(run=first, body=KillBody(group=True)))
    await end(office, "a", "failed")
    with pytest.raises(error):
        await office.services.reruns.resume(caller, first)
