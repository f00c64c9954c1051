"""A run that cannot start never blocks one that can."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.features.backfills.service import BackfillService
from croncord.operations.failures import FailuresQuery
from croncord.scheduler.planner import plan
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.state.runs.requeue import Requeue, RequeueRuns
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

POLICIES = ["skip", "queue_one", "queue_all", "replace", "allow"]
EVERY_MINUTE = "* * * * *"
N2, N3 = {"nodes": ["n2"]}, {"nodes": ["n3"]}


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        yield backend


async def lose_n2(backend):
    """Let n2 die after the due runs were assigned, and before it has claimed them."""
    await backend.decide()
    backend.down = frozenset({"n2"})
    await backend.decide()


async def strand(backend, **fields):
    await backend.job("sync", **{"schedule": EVERY_MINUTE, "target": N2, **fields})
    await backend.clock.advance(60)
    await lose_n2(backend)


async def edit(backend, **fields):
    await backend.services.jobs.patch(ADMIN, "sync", fields)
    await backend.schedule()


def nodes(backend, name="sync"):
    return [run.node for run in backend.running(name)]


def results(backend):
    return [(run.state, run.node) for run in backend.runs("sync")]


@pytest.mark.parametrize("overlap", POLICIES)
@pytest.mark.parametrize("target", [N2, {"labels": {"role": "typo"}}, {"nodes": ["gone"]}])
async def test_a_run_follows_its_job_to_the_new_target(backend, overlap, target):
    await strand(backend, overlap=overlap, target=target)
    await edit(backend, target={**N3, "labels": {"role": None}})
    await backend.end_all()
    await backend.start("sync")
    await backend.end_all()
    await backend.wait(60)
    await backend.end_all()
    assert results(backend) == [(RunState.SUCCEEDED, "n3")] * 3
    assert {run.job_version for run in backend.runs("sync")} == {2}


async def test_a_run_keeps_its_version_and_jitter_until_its_node_is_down(backend):
    await backend.job("sync", schedule="1 12 1-31 * *", target=N2, jitter_seconds=80_000)
    await backend.clock.advance(60)
    await backend.decide()
    (before,) = backend.runs("sync")
    await backend.services.jobs.patch(ADMIN, "sync", {"target": N3})
    await backend.decide()
    assert backend.runs("sync") == [before]
    await lose_n2(backend)
    await backend.wait((before.due_at - backend.clock.now()).total_seconds())
    assert [(it.id, it.node, it.due_at) for it in backend.running()] == [
        (before.id, "n3", before.due_at)
    ]


async def test_a_run_that_has_lost_its_node_and_its_turn_waits_in_the_queue(backend):
    target = {"nodes": ["n2", "n3"]}
    await backend.job("sync", schedule="@manual", overlap="queue_all", target=target)
    first = (await backend.run("sync")).id
    await backend.decide()
    await backend.services.jobs.patch(ADMIN, "sync", {"overlap": "allow"})
    second = (await backend.run("sync")).id
    await backend.decide()
    runs = backend.state.open_runs
    backend.down = frozenset({runs[first].node})
    (command,) = (
        it
        for it in plan(backend.state, backend.facts(), PlannerTimeouts()).commands
        if first in it.affected_run_ids()
    )
    assert isinstance(command, RequeueRuns)
    await backend.schedule()
    assert [it.id for it in await backend.end_all()] == [second, first]


async def test_an_edit_that_finds_no_node_leaves_the_run_alone(backend):
    await strand(backend)
    before = backend.runs("sync")
    await backend.services.jobs.patch(ADMIN, "sync", {"script": "date", "user": "etl"})
    await backend.decide()
    assert backend.runs("sync") == before


async def test_later_runs_name_the_new_target_if_it_has_no_node_either(backend):
    await strand(backend, overlap="queue_one", target={"nodes": ["n8"]})
    await edit(backend, target={"nodes": ["n9"]})
    await backend.wait(60)
    assert [it.detail for it in backend.runs("sync")] == [
        "before the job was edited: n8 is not in the cluster",
        "n9 is not in the cluster",
    ]


@pytest.mark.parametrize(
    ("fields", "repair"),
    [
        ({"limits": {"cpu_percent": 50}}, {"limits": {"cpu_percent": None}}),
        ({"container": {"image": "alpine"}}, {"container": None}),
    ],
)
async def test_a_run_follows_any_edit_that_gives_it_a_node(backend, fields, repair):
    await strand(backend, target=N3, **fields)
    await edit(backend, **repair)
    assert nodes(backend) == ["n3"]


@pytest.mark.parametrize("change", [{"draining": True}, {"max_runs": 1}])
async def test_a_run_leaves_a_drained_or_full_node(backend, change):
    await backend.job("other", target=N2)
    await backend.start("other")
    backend.state.nodes["n2"] = replace(backend.state.nodes["n2"], **change)
    await backend.job("sync", target=N2)
    await backend.start("sync")
    await edit(backend, target=N3)
    assert nodes(backend) == ["n3"]


async def wait_for_retry(backend):
    await backend.job("sync", target=N2, retries={"count": 1, "delay_seconds": 10})
    await backend.start("sync")
    await backend.end("sync", "failed")
    await lose_n2(backend)


async def test_a_retry_follows(backend):
    await wait_for_retry(backend)
    await edit(backend, target=N3)
    await backend.wait(10)
    assert [(it.attempt, it.node) for it in backend.running()] == [(2, "n3")]


async def test_a_retry_does_not_get_another_script(backend):
    await wait_for_retry(backend)
    await edit(backend, target=N3, script="date", pause_after_failures=1)
    assert not backend.state.job_named("sync").spec.paused
    (run,) = backend.runs("sync")
    assert run.state is RunState.FAILED
    assert "n2, the only node for version 1 of this job, has been down" in run.detail
    assert run.detail.endswith("because script changed")


async def test_a_backfill_follows(backend):
    await backend.job("sync", schedule="@daily", target=N2)
    backfills = backend.services.get(BackfillService)
    await backfills.start(ADMIN, "sync", since=NOON - timedelta(days=3), until=NOON)
    await lose_n2(backend)
    await edit(backend, target=N3)
    assert [it.node for it in await backend.end_all()] == ["n3"] * 3


async def test_a_step_and_its_items_follow(backend):
    await backend.job("first", target=N3)
    group = {"for_each": {"items": ["a", "b", "c"]}, "rollout": {"batch": 1}}
    await backend.job("sync", target=N2, after=[{"job": "first"}], **group)
    await lose_n2(backend)
    run_id = await backend.start("first")
    await backend.end("first")
    await edit(backend, target=N3)
    assert [it.node for it in await backend.end_all()] == ["n3"] * 3
    assert (await backend.outcome(run_id))[0] == "succeeded"


async def test_a_delayed_run_follows(backend):
    await backend.add_user("ada", "admin")
    await backend.job("sync", target=N2)
    await backend.run("sync", at=NOON + timedelta(minutes=5))
    await lose_n2(backend)
    await edit(backend, target=N3)
    await backend.wait(300)
    assert nodes(backend) == ["n3"]


async def test_the_new_node_looks_for_the_files_of_a_waiting_run(backend):
    await strand(backend, wait_for=[{"file": "/data/in.csv"}])
    await edit(backend, target=N3)
    assert [(it.is_waiting, it.job_version) for it in backend.runs("sync")] == [(True, 2)]


@pytest.mark.parametrize("overlap", POLICIES)
@pytest.mark.parametrize("every_node", [True, False])
async def test_a_run_ends_if_the_job_changes_between_one_and_every_node(
    backend, overlap, every_node
):
    await strand(backend, overlap=overlap, target={**N2, "every_node": not every_node})
    await edit(backend, target={**N3, "every_node": every_node})
    (run,) = backend.runs("sync")
    assert (run.state, run.reason) == (RunState.MISSED, Reason.NODE_DOWN)
    assert "the run cannot use the edited job" in run.detail
    await backend.wait(60)
    assert nodes(backend) == ["n3"]


async def test_a_run_for_one_node_ends_when_that_node_leaves_the_target(backend):
    await backend.job("sync", target=N2)
    await backend.run("sync", node="n2")
    await lose_n2(backend)
    await edit(backend, target=N3)
    (run,) = backend.runs("sync")
    assert run.state is RunState.MISSED
    assert run.detail.endswith("it must run on n2, which is no longer in the target")
    failures = await backend.services.failures.list(ADMIN, FailuresQuery())
    assert [it.job for it in failures.items] == ["sync"]


async def test_a_run_that_a_calendar_holds_follows_and_stays_held(backend):
    await strand(backend, schedule="1 12 * * *")
    await backend.put_calendar("lunch", {"times": ["12:00-12:30"]})
    await edit(backend, calendars=["lunch"])
    await edit(backend, target=N3)
    assert [it.is_held for it in backend.runs("sync")] == [True]
    await backend.wait(1800)
    assert nodes(backend) == ["n3"]


async def test_an_approval_does_not_extend_to_the_new_target(backend):
    await backend.job("sync", target=N2, approver="operator")
    run = backend.state.run(await backend.start("sync"))
    backend.state.put_run(replace(run, approval=replace(run.approval, by="user:bob", at=NOON)))
    await lose_n2(backend)
    await edit(backend, target=N3)
    assert backend.runs("sync")[0].detail.endswith("it was approved for version 1")


async def test_a_run_on_a_dead_node_frees_its_place_in_a_label_limit(backend):
    for name in ("n2", "n3"):
        backend.state.nodes[name] = replace(backend.state.nodes[name], labels={"gpu": "yes"})
    backend.state.label_limits["gpu=yes"] = 1
    await strand(backend)
    await backend.job("other", target=N3)
    await backend.start("other")
    assert nodes(backend, "other") == ["n3"]


@pytest.mark.parametrize("overlap", POLICIES)
async def test_a_run_for_a_dead_node_does_not_block_the_schedule(backend, overlap):
    await backend.job("sync", schedule=EVERY_MINUTE, overlap=overlap)
    await backend.run("sync", node="n2")
    await lose_n2(backend)
    await backend.wait(60)
    assert nodes(backend) == ["n3"]
    assert backend.runs("sync")[0].reason is not Reason.OVERLAP


async def test_a_run_on_a_dead_node_does_not_block_a_retry_of_an_earlier_version(backend):
    await backend.job("sync", target=N3, retries={"count": 1, "delay_seconds": 10})
    await backend.start("sync")
    await backend.end("sync", "failed")
    await edit(backend, target={**N2, "every_node": True})
    await backend.run("sync")
    await lose_n2(backend)
    await backend.wait(10)
    assert nodes(backend) == ["n3"]


async def test_a_run_on_a_dead_node_frees_its_lock(backend):
    await strand(backend, locks=["db"])
    await backend.job("other", locks=["db"])
    await backend.start("other")
    await backend.end("other")
    backend.down = frozenset()
    await backend.schedule()
    assert nodes(backend) == ["n2"]


async def test_a_run_without_a_node_keeps_no_place_in_the_queue_of_a_lock(backend):
    await backend.job("holder", locks=["db"], target=N3)
    await backend.start("holder")
    await strand(backend, locks=["db", "cache"])
    await backend.job("other", locks=["cache"])
    await backend.start("other")
    assert nodes(backend, "other") == ["n3"]


async def test_a_claim_wins_against_a_later_requeue(backend):
    await backend.job("sync", target=N2)
    entry = Requeue(run_id=await backend.start("sync"), attempt=1, job_version=2)
    await edit(backend, target=N3)
    await backend.do(RequeueRuns(at=backend.clock.now(), term=backend.state.term, runs=(entry,)))
    assert nodes(backend) == ["n2"]
