"""The loop on the leader that decides."""

import asyncio

import msgspec
import pytest

from croncord.clock import SystemClock
from croncord.clock.cluster import UNCONFIRMED_STEP_SECONDS, ClusterClock
from croncord.domain.model import Dependency, JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.node.peers.node_reports import NodeReports
from croncord.scheduler.dispatcher import Dispatcher
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.runs.scheduling import AssignRuns
from tests.support.backend.solo_replica import SoloReplica
from tests.support.builders import NOON, Cluster, at, node, vitals
from tests.support.manual_clock import ManualClock
from tests.support.waiting import HANG_SECONDS, eventually


async def test_a_dispatcher_that_is_stopped_at_the_moment_of_news_stops():
    replica, clock = SoloReplica("n1"), ClusterClock(SystemClock())
    await replica.start()
    dispatcher = Dispatcher(
        name="n1", replica=replica, clock=clock, node_reports=NodeReports(clock)
    )
    deciding = asyncio.create_task(dispatcher.run())
    await eventually(lambda: dispatcher._wakeup._waiters, "the dispatcher to be idle")
    dispatcher._wakeup.set()
    deciding.cancel()
    done, _ = await asyncio.wait([deciding], timeout=HANG_SECONDS)
    assert done == {deciding}
    await replica.stop()


class AskingReplica(SoloReplica):
    """Lets a test ask what the leader would have agreed along with a request."""

    def set_follow_up_planner(self, what_follows):
        self.what_follows = what_follows

    def answering(self):
        return frozenset({"n1"})


async def test_a_dispatcher_assigns_along_with_a_request_until_it_is_stopped():
    replica, clock = AskingReplica("n1"), ClusterClock(SystemClock())
    await replica.start()
    dispatcher = Dispatcher(
        name="n1", replica=replica, clock=clock, node_reports=NodeReports(clock)
    )
    now, spec = clock.now(), JobSpec(name="job", script="true")
    await replica.propose(PutNode(at=now, node=node("n1")))
    await replica.propose(PutJob(at=now, job_id="job", spec=spec, next_due=None))
    asked = TriggerRun(at=now, job_id="job", run_id="run")
    deciding = asyncio.create_task(dispatcher.run())
    await asyncio.sleep(0)  # it registers with the replica in its first step
    during = await eventually(lambda: replica.what_follows(asked))
    deciding.cancel()
    await asyncio.wait([deciding])
    (assigned,) = during  # no claim, because the node has not reported
    assert isinstance(assigned, AssignRuns)
    assert assigned.term == replica.status().term
    assert replica.what_follows(asked) == ()
    await replica.stop()


@pytest.mark.parametrize("is_caught_up", [False, True])
async def test_the_leader_claims_for_a_node_only_after_the_node_has_caught_up(is_caught_up):
    """A starting node would mark such a run as lost: it may have started it before a reboot."""
    replica, clock = AskingReplica("n1"), ClusterClock(SystemClock())
    await replica.start()
    reports = NodeReports(clock)
    dispatcher = Dispatcher(name="n1", replica=replica, clock=clock, node_reports=reports)
    now, spec = clock.now(), JobSpec(name="job", script="true")
    await replica.propose(PutNode(at=now, node=node("n1")))
    await replica.propose(PutJob(at=now, job_id="job", spec=spec, next_due=None))
    asked = TriggerRun(at=now, job_id="job", run_id="run")
    deciding = asyncio.create_task(dispatcher.run())
    await asyncio.sleep(0)
    await eventually(lambda: replica.what_follows(asked))
    reports.record(msgspec.structs.replace(vitals("n1", now), is_caught_up=is_caught_up))
    kinds = [type(command) for command in replica.what_follows(asked)]
    deciding.cancel()
    await asyncio.wait([deciding])
    assert kinds == ([AssignRuns, ClaimRuns] if is_caught_up else [AssignRuns])
    await replica.stop()


async def test_a_node_that_has_just_registered_gets_the_node_timeout_for_its_first_report():
    replica, machine = AskingReplica("n1"), ManualClock(NOON)
    clock = ClusterClock(machine)
    await replica.start()
    dispatcher = Dispatcher(
        name="n1", replica=replica, clock=clock, node_reports=NodeReports(clock)
    )
    await replica.propose(PutNode(at=NOON, node=node("n1")))
    spec = JobSpec(name="job", script="true")
    await replica.propose(PutJob(at=NOON, job_id="job", spec=spec, next_due=None))
    await replica.propose(PutNode(at=NOON, node=node("old")))
    deciding = asyncio.create_task(dispatcher.run())
    await asyncio.sleep(0)
    await eventually(lambda: replica.what_follows(TriggerRun(at=NOON, job_id="job", run_id="run")))
    nodes = replica.state.nodes

    await machine.advance(60)
    await replica.propose(PutNode(at=clock.now(), node=node("new")))
    await eventually(lambda: not nodes["old"].up, "a plan")
    assert nodes["new"].up

    await machine.advance(6)
    dispatcher._wakeup.set()
    await eventually(lambda: not nodes["new"].up, "the timeout")
    deciding.cancel()
    await asyncio.wait([deciding])
    await replica.stop()


async def test_a_report_causes_a_plan_only_if_a_run_or_a_node_waits_for_it():
    replica, clock = SoloReplica("n1"), ClusterClock(ManualClock(NOON))
    await replica.start()
    dispatcher = Dispatcher(
        name="n1", replica=replica, clock=clock, node_reports=NodeReports(clock)
    )

    def wakes():
        dispatcher._wakeup.clear()
        dispatcher.report_arrived()
        return dispatcher._wakeup.is_set()

    await replica.propose(PutNode(at=NOON, node=node("n1")))
    assert wakes()  # a new leader waits for the first reports
    await dispatcher._decide(replica.status())
    assert not wakes()
    term = replica.status().term
    await replica.propose(MarkNodes(at=NOON, term=term, up=(), down=("n1",)))
    assert wakes()
    await replica.propose(MarkNodes(at=NOON, term=term, up=("n1",), down=()))
    assert not wakes()
    spec = JobSpec(name="job", script="true")
    await replica.propose(PutJob(at=NOON, job_id="job", spec=spec, next_due=None))
    await replica.propose(TriggerRun(at=NOON, job_id="job", run_id="run"))
    assert wakes()
    await replica.stop()


async def test_a_command_of_a_node_that_sets_its_clock_back_after_the_leader_is_corrected():
    replica, machine = AskingReplica("n1"), ManualClock(at(600))
    clock = ClusterClock(machine)
    await replica.start()
    machine.step(-600)
    clock.compare(())
    await machine.advance(UNCONFIRMED_STEP_SECONDS)
    assert clock.is_settled
    dispatcher = Dispatcher(
        name="n1", replica=replica, clock=clock, node_reports=NodeReports(clock)
    )
    deciding = asyncio.create_task(dispatcher.run())
    await eventually(lambda: dispatcher._wakeup._waiters, "the dispatcher to be idle")
    spec = JobSpec(name="job", script="true", schedule=("* * * * *",))
    await replica.propose(PutJob(at=at(620), job_id="job", spec=spec, next_due=at(660)))
    await eventually(lambda: replica.state.jobs["job"].next_due == at(60), "the correction")
    deciding.cancel()
    await asyncio.wait([deciding])
    await replica.stop()


@pytest.mark.parametrize(("layers", "warnings"), [("bcd", 0), ("bcde", 1)])
def test_a_workflow_that_reaches_the_limit_of_one_result_is_logged(caplog, layers, warnings):
    cluster = Cluster()
    first = cluster.add_job("a", "@manual")
    upstream = ["a"]
    for layer in layers:  # 258 paths in three layers, and 1,554 in four
        after = tuple(Dependency(job=it) for it in upstream)
        upstream = [cluster.add_job(f"{layer}{n}", "@manual", after=after).name for n in range(6)]
    cluster.trigger(first)
    cluster.decide()
    (run,) = cluster.claim_all()
    result = RunResult(run_id=run.id, attempt=1, state=RunState.FAILED, finished_at=cluster.now)
    command = FinishRuns(at=cluster.now, node=run.node, results=(result,))
    clock = ClusterClock(ManualClock(NOON))
    dispatcher = Dispatcher(
        name="n1", replica=AskingReplica("n1"), clock=clock, node_reports=NodeReports(clock)
    )

    dispatcher._on_applied(1, command, cluster.do(command))

    assert caplog.text.count(f"1000 steps of workflow run {run.id}") == warnings
