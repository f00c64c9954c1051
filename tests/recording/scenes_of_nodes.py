"""Node alerts, and nodes as the cause of late and missed runs."""

from datetime import timedelta

from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import DrainNode, MarkNodes, RemoveNode
from croncord.state.notifications.node_alerts import NODE_ALERTS, RaiseNodeAlert, RecoverNodes
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def nodes_that_stay_down_raise_one_alert() -> Scene:
    """One comes back, and the other is drained and then removed."""
    cluster = listened("chat")
    cluster.do(MarkNodes, down=("n2", "n3"))
    for _ in range(2):
        cluster.wait(60)
        cluster.do(RaiseNodeAlert, nodes=("n1", "n2", "n3"), jobs=("a",), more_jobs=1)
    (outage_id,) = NODE_ALERTS.of(cluster.state)
    cluster.do(MarkNodes, up=("n2",))
    cluster.do(DrainNode, name="n3", draining=True)
    cluster.do(RecoverNodes, outage_id=outage_id)
    cluster.do(RemoveNode, name="n3")
    cluster.do(RecoverNodes, outage_id=outage_id)
    return cluster


@scene
def a_node_that_was_down_is_no_cluster_delay() -> Scene:
    """The late start does not count, and the runs that it cost are missed."""
    cluster = Scene()
    job = cluster.job("a")
    first = cluster.tick(job, "n2")
    cluster.do(MarkNodes, down=("n2",))
    cluster.run(cluster.job("everywhere", target=Target(every_node=True)))
    cluster.tick(job, is_deferred=True, reason=Reason.NODE_DOWN, detail="n2 is down")
    cluster.wait(5)
    cluster.do(MarkNodes, up=("n2",))
    first = cluster.claim(first)
    cluster.wait(61)
    cluster.finish(first, finished_at=first.claimed_at + timedelta(seconds=61))
    return cluster


@scene
def runs_that_are_missed_in_a_row_raise_one_alert() -> Scene:
    """Another reason raises another."""
    cluster = listened("chat")
    job = cluster.job("a")
    for reason in (Reason.NODE_DOWN, Reason.NODE_DOWN, Reason.NO_TARGET):
        cluster.tick(job, state=RunState.MISSED, reason=reason)
    return cluster
