"""Reserved nodes, members without jobs and ephemeral workers."""

from croncord.domain.model import Dependency, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.state.cluster.workers import ReserveNode
from tests.recording.scene import Scene, node, scene

EVERY_NODE = Target(every_node=True)


def with_ephemeral_worker() -> Scene:
    return Scene(node("n1"), node("w1", role="worker", ephemeral_seconds=60))


def runs_by_target(cluster: Scene, job) -> dict:
    return {run.target: run for run in cluster.state.runs_of_job(job.id)}


@scene
def closed_nodes_lose_unclaimed_runs() -> Scene:
    """By a reservation, a change of tags and `run_jobs = false`; they get no new ones."""
    cluster = Scene()
    job = cluster.job("a", tags=("ours",), overlap="allow")
    run = cluster.assign(cluster.run(job), "n2")
    cluster.do(ReserveNode, name="n2", only_for=("theirs",))
    cluster.assign(run, "n2")
    cluster.tick(job, "n2")
    cluster.do(ReserveNode, name="n3", only_for=("ours",))
    cluster.assign(run, "n3")
    cluster.job("a", overlap="allow")
    cluster.assign(run, "n1")
    cluster.do(PutNode, node=node("n1", runs_jobs=False))
    cluster.run(cluster.job("b", target=EVERY_NODE))
    cluster.job("c", target=Target(on_join=True))
    cluster.do(PutNode, node=node("n4", runs_jobs=False))
    return cluster


@scene
def a_workflow_succeeds_without_a_worker_that_left() -> Scene:
    """Its step on that worker is recorded as `node_left` too, and the join starts."""
    cluster = with_ephemeral_worker()
    first = cluster.job("a", target=EVERY_NODE)
    step = cluster.job("b", target=EVERY_NODE, after=(Dependency(job="a"),))
    cluster.job("c", after=(Dependency(job="b"),), after_mode="all")
    cluster.run(first)
    runs = runs_by_target(cluster, first)
    cluster.assign(runs["w1"], "w1")
    cluster.do(RemoveNode, by="node:n1", name="w1", deregisters=True)
    cluster.do(RemoveNode, by="node:w1", name="w1", deregisters=True)
    cluster.conclude(runs["w1"], RunState.SKIPPED, Reason.NODE_LEFT)
    cluster.finish(cluster.start(runs["n1"], "n1"))
    cluster.finish(cluster.start(runs_by_target(cluster, step)["n1"], "n1"))
    return cluster


@scene
def the_alert_for_a_removed_node_ends_on_another_node() -> Scene:
    """The worker gets no run while it is down."""
    cluster = with_ephemeral_worker()
    job = cluster.job("a", target=EVERY_NODE)
    cluster.finish(cluster.start(cluster.run(job, node="w1"), "w1"), RunState.FAILED)
    cluster.do(MarkNodes, up=(), down=("w1",))
    run = cluster.run(job, "again")
    cluster.do(RemoveNode, by="node:n1", name="w1", deregisters=True)
    cluster.finish(cluster.start(run, "n1"))
    return cluster
