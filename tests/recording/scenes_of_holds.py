"""Held runs, and the evidence that a rollout needs."""

from croncord.domain.model import Container, Dependency, ExitCodes, Retries, Rollout, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import PauseJob
from croncord.state.runs.holds import Hold, HoldRuns
from tests.recording.scene import Scene, node, scene
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_rollouts import members

EVERY_NODE = Target(every_node=True)


@scene
def pauses_hold_retries_and_steps() -> Scene:
    """The job's pause outlasts the cluster's."""
    cluster = listened("chat")
    job = cluster.job("a", retries=Retries(count=1))
    cluster.job("next", after=(Dependency(job="a"),))
    run = cluster.claim(cluster.tick(job, "n2"))
    cluster.do(PauseCluster, paused=True)
    run = cluster.finish(run, RunState.FAILED)
    cluster.assign(run, "n2")
    cluster.do(PauseJob, job_id=job.id, paused=True)
    cluster.do(PauseCluster, paused=False)
    cluster.wait(600)
    cluster.do(PauseJob, job_id=job.id, paused=False)
    run = cluster.start(run)
    cluster.do(PauseCluster, paused=True)
    cluster.finish(run)
    return cluster


@scene
def a_held_run_follows_an_edit_or_ends() -> Scene:
    """The leader holds and releases it first."""
    cluster = listened("chat")
    run = cluster.tick(cluster.job("a"), "n2")
    cluster.wait(120)
    cluster.do(HoldRuns, holds=(Hold(run_id=run.id, reason=Reason.CALENDAR, detail="freeze"),))
    cluster.do(HoldRuns, holds=(Hold(run_id=run.id),))
    cluster.job("a", paused=True, timeout_seconds=5)
    cluster.do(HoldRuns, holds=(Hold(run_id=run.id),))
    cluster.job("a", paused=True, target=EVERY_NODE)
    return cluster


@scene
def a_rollout_needs_a_working_canary_and_its_nodes() -> Scene:
    """The first node has nothing to do. A removed node is excused, and one that is down is not."""
    cluster = Scene(*map(node, ("n1", "n2", "n3", "n4", "n5")))
    rollout = Rollout(first=1, batch=1, max_failures=0)
    job = cluster.job("a", target=EVERY_NODE, rollout=rollout, exit_codes=ExitCodes(nothing=(9,)))
    cluster.run(job)
    idle, canary, removed, down, _ = members(cluster, job)
    cluster.finish(cluster.start(idle, "n1"), RunState.FAILED, exit_code=9)
    cluster.finish(cluster.start(canary, "n2"))
    cluster.do(RemoveNode, name="n3")
    cluster.conclude(removed, RunState.MISSED, Reason.NO_TARGET)
    cluster.conclude(down, RunState.MISSED, Reason.NODE_DOWN)
    return cluster


@scene
def nodes_without_a_capability_miss_their_runs() -> Scene:
    """Only one node runs containers."""
    cluster = listened("chat")
    cluster.do(PutNode, node=node("n1", capabilities=("containers",)))
    cluster.run(cluster.job("a", target=EVERY_NODE, container=Container(image="busybox")))
    return cluster
