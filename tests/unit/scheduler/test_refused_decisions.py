"""A decision that cannot be made or is refused does not hold up the others."""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from croncord.clock.cluster import ClusterClock
from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.model import JobSpec, Parameter
from croncord.node.peers.node_reports import NodeReports
from croncord.scheduler.dispatcher import POSTPONE_SECONDS, Dispatcher
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.service.cluster.backlog import backlog
from croncord.state.apply import apply
from croncord.state.cluster.feature_level import NeedsUpgrade
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import PutJob
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import AssignRuns
from tests.support.backend.solo_replica import SoloReplica
from tests.support.builders import NOON, node
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

HOURLY = "0 * * * *"
NEEDS_NEW_LEVEL = {"parameters": (Parameter(name="MODE", by_schedule={HOURLY: "full"}),)}
UNKNOWN_ZONE = {"timezone": "Mars/Olympus"}


@pytest.fixture
def replica(monkeypatch):
    """A cluster at the old feature level, at which a decision with parameters is too new."""

    def needed_level(value):
        return LEVEL if "'MODE'" in repr(value) else OLDEST_LEVEL

    for module in ("croncord.scheduler.dispatcher", "croncord.state.cluster.feature_level"):
        monkeypatch.setattr(f"{module}.needed_level", needed_level)
    replica = SoloReplica("n1")
    replica.state.level = OLDEST_LEVEL
    return replica


def add_job(replica, name, due=NOON, **fields):
    """Store a job without the checks, as a node with other code or zone data could have."""
    spec = JobSpec(name=name, script="true", schedule=(HOURLY,), **fields)
    assert (
        apply(replica.state, PutJob(at=NOON, job_id=name, spec=spec, next_due=due)).refusal is None
    )


@asynccontextmanager
async def leading(replica, clock):
    await replica.start()
    await replica.propose(PutNode(at=NOON, node=node("n1")))
    cluster_clock = ClusterClock(clock)
    cluster_clock.compare(())
    dispatcher = Dispatcher(
        name="n1",
        replica=replica,
        clock=cluster_clock,
        node_reports=NodeReports(cluster_clock),
        limits=PlannerTimeouts(batch=2),
    )
    deciding = asyncio.create_task(dispatcher.run())
    try:
        yield dispatcher
    finally:
        deciding.cancel()
        await asyncio.wait([deciding])
        await replica.stop()


@pytest.mark.parametrize("fault", [NEEDS_NEW_LEVEL, UNKNOWN_ZONE], ids=["level", "zone"])
@pytest.mark.parametrize("faulty", [1, 5], ids=["in the same batch", "more than a batch"])
async def test_jobs_that_cannot_be_decided_do_not_hold_up_the_others(
    replica, fault, faulty, caplog
):
    for number in range(faulty):
        add_job(replica, f"faulty-{number}", **fault)
    add_job(replica, "plain")
    async with leading(replica, ManualClock(NOON)):
        await eventually(lambda: replica.state.runs_of_job("plain"), "the plain job's run")
    assert [run.job for run in replica.state.open_runs.values()] == ["plain"]
    assert "could not schedule the runs of job faulty-0" in caplog.text
    overdue = backlog(replica.state, NOON + timedelta(minutes=1))
    assert [job.undecided for job in overdue] == [1] * faulty


async def test_a_postponed_job_is_decided_once_the_cluster_accepts_it(replica, caplog):
    clock = ManualClock(NOON)
    add_job(replica, "newer", **NEEDS_NEW_LEVEL)
    async with leading(replica, clock) as dispatcher:
        await eventually(lambda: "could not " in caplog.text, "the refusal")
        replica.state.level = LEVEL
        await clock.advance(POSTPONE_SECONDS)
        dispatcher._wakeup.set()
        (run,) = await eventually(lambda: replica.state.runs_of_job("newer"), "its run")
    assert run.environment == {"MODE": "full"}


class RefusingAssignments(SoloReplica):
    async def propose(self, command, **options):
        if isinstance(command, AssignRuns):
            raise NeedsUpgrade("This needs a newer release")
        return await super().propose(command, **options)


async def test_a_refused_command_does_not_hold_up_the_commands_after_it():
    replica = RefusingAssignments("n1")
    add_job(replica, "manual", due=None)
    apply(replica.state, TriggerRun(at=NOON, job_id="manual", run_id="queued"))
    add_job(replica, "plain")
    async with leading(replica, ManualClock(NOON)):
        await eventually(lambda: replica.state.runs_of_job("plain"), "the scheduled run")
    assert replica.state.open_runs["queued"].node is None
