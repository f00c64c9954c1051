"""The removal of nodes that have not returned."""

from croncord.state.cluster.awaited import BY_RECOVER
from croncord.state.cluster.nodes import RemoveNode
from tests.recording.scene import Scene, scene


@scene
def a_member_that_a_recovery_has_dropped_can_be_removed_once() -> Scene:
    cluster = Scene()
    cluster.do(RemoveNode, by=BY_RECOVER, name="n3", force=True)
    for _ in range(2):
        cluster.wait(60)
        cluster.do(RemoveNode, name="n3")
    return cluster
