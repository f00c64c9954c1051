"""Rolling runs through the services: pace, stopping, results, overlap, continuing and killing."""

from datetime import timedelta

import pytest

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
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

pytestmark = pytest.mark.heavy


@pytest.fixture
async def backend():
    async with planner_backend() as opened:
        yield opened


async def define(backend, rollout, items="abcde", **fields):
    await backend.job("roll", for_each={"items": list(items)}, rollout=rollout, **fields)
    await backend.job("next", after=[{"job": "roll"}])
    await backend.job("undo", after=[{"job": "roll", "on": "failure"}])


async def begin(backend, rollout, items="abcde", **fields):
    await define(backend, rollout, items, **fields)
    return await backend.start("roll")


def running(backend):
    return "".join(sorted(run.item for run in backend.running("roll")))


def member(backend, item):
    return [run for run in backend.runs("roll") if run.item == item][-1]


async def end(backend, items, state="succeeded"):
    for item in items:
        run = next(it for it in backend.running("roll") if it.item == item)
        await backend.finish(run.id, state, attempt=run.attempt, node=run.node)
        await backend.wait(0.25)


async def lose(backend, item):
    run = member(backend, item)
    lost = Conclusion(run_id=run.id, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    now, term = backend.clock.now(), backend.state.term
    await backend.do(ConcludeRuns(at=now, term=term, conclusions=(lost,)))
    return run


async def reconnect(backend, run):
    claims = (Claim(run_id=run.id, attempt=1),)
    await backend.do(ReconnectRuns(at=backend.clock.now(), node=run.node, claims=claims))
    await backend.schedule()


async def resume(backend, run_id):
    run = await backend.services.reruns.resume(ADMIN, run_id)
    await backend.schedule()
    return run


def states(backend, name):
    return [str(run.state) for run in backend.runs(name)]


def kinds(backend):
    return [notice.kind for notice in backend.notifications("roll")]


async def waits_for(backend, item):
    return (await backend.services.runs.get(ADMIN, member(backend, item).id)).waits_for


async def test_canary_runs_alone_then_batches_follow_and_the_dependent_starts_once(backend):
    first = await begin(backend, {"first": 1, "batch": "59%"})
    assert running(backend) == "a"
    assert "waiting for 1 canary run to succeed" in await waits_for(backend, "e")
    await end(backend, "a")
    assert running(backend) == "bc"
    assert "number 2 in line" in await waits_for(backend, "e")
    await backend.wait(86400)
    await end(backend, "c")
    assert running(backend) == "bd"
    await end(backend, "de")
    assert states(backend, "next") == []
    await end(backend, "b")
    await backend.end("next")
    assert (states(backend, "next"), states(backend, "undo")) == (["succeeded"], [])
    assert (await backend.outcome(first))[0] == "succeeded"
    assert not GROUPS.of(backend.state)


async def test_a_leader_cannot_assign_a_member_before_its_turn(backend):
    await begin(backend, {"batch": 1})
    early = (Assignment(run_id=member(backend, "b").id, attempt=1, node="n2"),)
    await backend.do(AssignRuns(at=backend.clock.now(), term=backend.state.term, assignments=early))
    assert member(backend, "b").node is None


async def test_each_place_pauses_and_all_pause_after_the_canary(backend):
    await begin(backend, {"first": 1, "batch": 2, "pause_seconds": 60})
    await end(backend, "a")
    assert "pause to end" in await waits_for(backend, "c")
    await backend.wait(59)
    assert running(backend) == ""
    await backend.wait(1)
    await end(backend, "b")
    await backend.wait(30)
    await end(backend, "c")
    for seconds, expected in ((29, ""), (1, "d"), (29, "d"), (1, "de")):
        await backend.wait(seconds)
        assert running(backend) == expected


@pytest.mark.parametrize("state", ["failed", "timed_out", "lost", "killed"])
async def test_a_canary_that_does_not_succeed_stops_the_rollout(backend, state):
    await begin(backend, {"first": 1, "max_failures": 3})
    await end(backend, "a", state)
    assert {member(backend, it).reason for it in "bcde"} == {Reason.ROLLOUT_STOPPED}
    assert (states(backend, "next"), states(backend, "undo")) == (["skipped"], ["running"])
    assert len(kinds(backend)) == (state != "killed")


async def test_the_threshold_counts_the_whole_group_and_notifies_once_at_the_stop(backend):
    await begin(backend, {"batch": 2, "max_failures": "20%"}, pause_after_failures=2)
    await end(backend, "a", "failed")
    await end(backend, "b")
    assert kinds(backend) == []
    await end(backend, "c", "failed")
    assert (running(backend), member(backend, "e").reason) == ("d", Reason.ROLLOUT_STOPPED)
    assert (kinds(backend), states(backend, "undo")) == (["failure"], [])
    await end(backend, "d")
    assert (kinds(backend), states(backend, "undo")) == (["failure"], ["running"])
    job = backend.state.job_named("roll")
    assert (job.failures, job.spec.paused) == (1, False)


async def test_without_a_threshold_all_run_and_one_failure_fails_the_group(backend):
    await begin(backend, {"batch": 1}, "abc", must_end_by="1m")
    await end(backend, "ab", "failed")
    await end(backend, "c")
    assert states(backend, "next") == ["skipped"]
    assert "1 succeeded, 2 failed" in backend.notifications("roll")[0].detail
    await backend.wait(60)
    await backend.raise_alarms()
    assert kinds(backend) == ["failure", "too_long"]


async def test_tolerated_failures_warn_and_continuing_repeats_the_dependent(backend):
    first = await begin(backend, {"max_failures": 1}, "ab")
    await end(backend, "a", "failed")
    await end(backend, "b")
    await backend.end("next")
    assert kinds(backend) == ["warning"]
    await resume(backend, first)
    await end(backend, "a")
    await backend.end("next")
    assert states(backend, "next") == ["succeeded"] * 2
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_a_retry_keeps_its_place_and_only_the_last_attempt_counts(backend):
    await begin(backend, {"first": 1}, "ab", retries={"count": 1, "delay_seconds": 10})
    await end(backend, "a", "failed")
    assert running(backend) == ""
    await backend.wait(10)
    await end(backend, "ab")
    assert (states(backend, "next"), kinds(backend)) == (["running"], [])


async def test_a_reconnected_run_takes_its_place_back(backend):
    await begin(backend, {"batch": 1}, "ab")
    await reconnect(backend, await lose(backend, "a"))
    assert running(backend) == "a"
    await end(backend, "ab")
    assert (states(backend, "next"), kinds(backend)) == (["running"], [])


async def test_a_reconnected_run_does_not_raise_the_pace(backend):
    await begin(backend, {"batch": 1})
    lost = await lose(backend, "a")
    await backend.schedule()
    await reconnect(backend, lost)
    await end(backend, "b")
    assert running(backend) == "a"
    await end(backend, "a")
    assert running(backend) == "c"


@pytest.mark.parametrize(("items", "sent"), [("a", ["lost", "recovery"]), ("ab", ["lost"])])
async def test_a_late_result_starts_no_second_dependent(backend, items, sent):
    await begin(backend, {"first": 1}, items)
    await reconnect(backend, await lose(backend, "a"))
    await end(backend, "a")
    assert (states(backend, "next"), len(states(backend, "undo"))) == (["skipped"], 1)
    assert kinds(backend) == sent
    assert not GROUPS.of(backend.state)


async def test_continue_uses_the_fixed_script_with_a_new_canary(backend):
    first = await begin(backend, {"first": 1, "batch": 2, "max_failures": 0})
    await end(backend, "a")
    await backend.services.jobs.patch(ADMIN, "roll", {"script": "fixed"})
    await end(backend, "b", "failed")
    with pytest.raises(Conflict, match="still active"):
        await resume(backend, first)
    await end(backend, "c")
    await backend.end("undo")
    stopped = member(backend, "e").id
    again = await resume(backend, stopped)
    assert (await resume(backend, stopped)).id == again.id
    assert running(backend) == "b"
    await end(backend, "bde")
    await backend.end("next")
    assert [member(backend, it).job_version for it in "abcde"] == [1, 2, 1, 2, 2]
    assert (states(backend, "next"), kinds(backend)) == (
        ["skipped", "succeeded"],
        ["failure", "recovery"],
    )
    assert (await backend.outcome(first))[0] == "succeeded"
    assert backend.state.last_state(again.job_id) == "succeeded"
    with pytest.raises(Conflict, match="nothing left to rerun"):
        await resume(backend, first)


async def test_continue_waits_for_one_approval(backend):
    first = await begin(backend, {"batch": 1, "max_failures": 0}, "ab")
    await end(backend, "a", "failed")
    await backend.services.jobs.patch(ADMIN, "roll", {"approver": "operator"})
    again = await resume(backend, first)
    assert (running(backend), kinds(backend)) == ("", ["failure", "approval"])
    now = backend.clock.now()
    await backend.do(DecideApproval(at=now, by="user:bob", run_id=again.id, is_approved=True))
    await backend.schedule()
    assert running(backend) == "a"
    await end(backend, "ab")


async def test_reruns_start_the_dependent_only_when_the_whole_group_has_succeeded(backend):
    await begin(backend, {}, "ab")
    await end(backend, "ab", "failed")
    for item, expected in (("a", ["skipped"]), ("b", ["skipped", "running"])):
        await backend.services.reruns.rerun(ADMIN, member(backend, item).id)
        await backend.schedule()
        assert running(backend) == item
        await end(backend, item)
        assert states(backend, "next") == expected


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_a_join_uses_the_verdict_of_the_group(backend, is_forgotten):
    await backend.job("root")
    await backend.job("side", after=[{"job": "root"}])
    await define(backend, {"max_failures": 1}, "ab", after=[{"job": "root"}])
    await backend.job("join", after=[{"job": "roll"}, {"job": "side"}], after_mode="all")
    await backend.start("root")
    await backend.end("root")
    side = await backend.end("side", "failed")
    await end(backend, "a")
    assert states(backend, "join") == []
    await end(backend, "b", "failed")
    if is_forgotten:
        backend.state.flows.clear()
    await resume(backend, side.id)
    await backend.end("side")
    assert states(backend, "join") == ["skipped", "running"]


async def test_killing_the_group_from_a_finished_member_ends_all(backend):
    first = await begin(backend, {"batch": 1, "max_failures": "100%"}, "abc")
    await end(backend, "a")
    request = RunKill(run=first, body=KillBody(group=True))
    await backend.services.runs.kill(ADMIN, request)
    assert member(backend, "b").kill is not None
    await end(backend, "b", "killed")
    assert (member(backend, "c").state, states(backend, "next")) == ("killed", ["skipped"])
    with pytest.raises(Conflict, match="already finished"):
        await backend.services.runs.kill(ADMIN, request)
    with pytest.raises(Conflict, match="not in a group"):
        await backend.services.runs.kill(
            ADMIN, RunKill(run=backend.runs("undo")[0].id, body=request.body)
        )


async def test_a_pause_skips_the_rest_of_a_scheduled_group_and_starts_no_dependent(backend):
    await define(backend, {"batch": 1}, "ab", schedule="* * * * *")
    await backend.wait(60)
    await backend.services.jobs.pause(ADMIN, "roll")
    await end(backend, "a")
    assert member(backend, "b").reason is Reason.PAUSED
    assert states(backend, "next") == states(backend, "undo") == kinds(backend) == []


@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize(
    ("policy", "at_once", "order"),
    [("skip", "a", "ab"), ("queue_all", "a", "ababab"), ("allow", "aaa", "ababab")],
)
async def test_overlap_applies_between_groups(backend, policy, at_once, order, is_scheduled):
    schedule = "1-3 * * * *" if is_scheduled else "@manual"
    await define(backend, {"batch": 1}, "ab", overlap=policy, schedule=schedule)
    for _ in range(3):
        await (backend.wait(60) if is_scheduled else backend.start("roll"))
    assert running(backend) == at_once
    assert "".join(run.item for run in await backend.end_all()) == order
    assert len(states(backend, "next")) == len(order) // 2


@pytest.mark.parametrize(("policy", "groups"), [("skip", 1), ("queue_one", 2)])
async def test_a_group_overlaps_during_its_pause_and_a_skip_is_one_record(backend, policy, groups):
    rollout = {"batch": 1, "pause_seconds": 600}
    await define(backend, rollout, "abc", overlap=policy, schedule="1-3 * * * *")
    await backend.wait(60)
    await end(backend, "a")
    for _ in range(2):
        await backend.wait(60)
    assert running(backend) == ""
    assert len({run.group for run in backend.runs("roll") if run.is_open}) == groups
    assert states(backend, "roll").count("skipped") == 3 - groups


async def test_replace_ends_the_whole_earlier_group(backend):
    await begin(backend, {"batch": 1}, "ab", overlap="replace")
    await backend.start("roll")
    newest = await backend.start("roll")
    assert "waiting for the group of run" in await waits_for(backend, "a")
    await end(backend, "a", "killed")
    assert states(backend, "roll")[:4] == ["killed", "killed", "skipped", "skipped"]
    assert [run.id for run in backend.running("roll")] == [newest]


async def test_the_parallel_limit_of_a_backfill_counts_groups(backend):
    await define(backend, {"batch": 2}, "abc", schedule="0 3 * * *")
    await backend.services.get(BackfillService).start(
        ADMIN, "roll", since=NOON - timedelta(days=3), until=NOON, max_parallel=2
    )
    await backend.schedule()
    assert running(backend) == "aabb"
    while backend.running():
        assert len({run.group for run in backend.running()}) <= 2
        await backend.end("roll")
    assert states(backend, "roll") == ["succeeded"] * 9


async def test_a_success_on_one_node_does_not_clear_the_failure_of_a_group(backend):
    await backend.job("roll", target={"every_node": True}, rollout={"first": 1})
    await backend.start("roll")
    canary = await backend.end("roll", "failed")
    await backend.start("roll", node="n3")
    await backend.end("roll")
    job = backend.state.job_named("roll")
    failures = backend.state.result_of(job.id).failures(job, backend.state)
    assert ([it.id for it in failures], kinds(backend)) == ([canary.id], ["failure"])


@pytest.mark.parametrize(("drained", "dependents"), [("n1", 0), ("n3", 1)])
async def test_continuing_tolerates_an_unavailable_node_unless_it_failed(
    backend, drained, dependents
):
    await backend.job(
        "roll", target={"every_node": True}, rollout={"first": 1, "batch": 1, "max_failures": 1}
    )
    await backend.job("next", after=[{"job": "roll"}])
    run_id = await backend.start("roll")
    await backend.end("roll", "failed")
    await backend.do(DrainNode(at=backend.clock.now(), name=drained, draining=True))
    for _ in range(2):
        run_id = (await resume(backend, run_id)).id
        await backend.wait(1)
        while backend.running("roll"):
            await backend.end("roll")
        await backend.wait(1)
        assert states(backend, "roll").count("succeeded") == 2
        assert len(backend.running("next")) == dependents


async def test_the_notification_names_the_failed_item(backend):
    await begin(backend, {"batch": 2}, "ab")
    await end(backend, "a", "failed")
    await end(backend, "b")
    assert 'failed item: "a"' in backend.notifications("roll")[0].detail


async def test_rerunning_the_run_of_a_removed_node_starts_no_new_rollout(backend):
    await backend.job("roll", target={"every_node": True}, rollout={"first": 1})
    await backend.start("roll")
    await backend.end("roll", "failed")
    await backend.do(RemoveNode(at=backend.clock.now(), name="n3", force=True))
    (run,) = (it for it in backend.runs("roll") if it.target == "n3")
    with pytest.raises(Conflict, match="n3 is no longer in the cluster"):
        await backend.services.reruns.rerun(ADMIN, run.id)


async def test_a_stuck_rollout_raises_an_alert(backend):
    await backend.job("roll", target={"every_node": True}, rollout={"first": 1}, schedule="@hourly")
    for _ in range(3):
        await backend.wait(3600)
    assert kinds(backend) == ["missed"]


async def test_waiting_comes_before_the_turn_and_a_waiter_needs_the_whole_group(backend):
    await backend.job("load")
    first = await begin(backend, {"first": 1}, "ab", wait_for=[{"job": "load"}])
    await backend.job("report", wait_for=[{"job": "roll"}], for_each={"items": ["x"]})
    await backend.start("report")
    await backend.start("load")
    assert running(backend) == ""
    await backend.end("load")
    assert running(backend) == "a"
    await end(backend, "a", "failed")
    await backend.wait(13 * 3600)
    await resume(backend, first)
    await end(backend, "a")
    assert states(backend, "report") == ["pending"]
    await end(backend, "b")
    assert states(backend, "report") == ["running"]
    assert {run.business_date for run in backend.runs("roll")} == {NOON.date()}


@pytest.mark.parametrize(("last_code", "dependents"), [(0, 1), (1, 0)])
async def test_nothing_to_do_passes_the_canary(backend, last_code, dependents):
    await begin(backend, {"first": 1}, "ab", exit_codes={"nothing": [1]})
    for code in (1, last_code):
        await backend.end("roll", "failed" if code else "succeeded")
    assert (len(backend.running()), states(backend, "undo")) == (dependents, [])


async def test_after_end_counts_from_the_end_of_a_stopped_group(backend):
    await define(backend, {"first": 1}, "ab", schedule="@after-end 1m")
    await backend.wait(60)
    await end(backend, "a", "failed")
    for seconds, expected in ((58, ""), (3, "a")):
        await backend.wait(seconds)
        assert running(backend) == expected


@pytest.mark.parametrize(
    ("role", "tag", "error"), [("operator", "other", NotFound), ("viewer", "team", Forbidden)]
)
async def test_group_actions_need_permission_to_run_the_job(backend, role, tag, error):
    first = await begin(backend, {"first": 1}, tags=["team"])
    caller = Caller("user:tim", "viewer", "", grants=(Grant(role=role, tags=(tag,)),))
    with pytest.raises(error):
        await backend.services.runs.kill(caller, RunKill(run=first, body=KillBody(group=True)))
    await end(backend, "a", "failed")
    with pytest.raises(error):
        await backend.services.reruns.resume(caller, first)


async def test_percentage_that_rounds_down_to_zero_runs_one_at_a_time(backend):
    await begin(backend, {"batch": "10%"})
    for item in "abcde":
        assert running(backend) == item
        await end(backend, item)
    assert states(backend, "roll") == ["succeeded"] * 5
