"""What the cluster keeps of a removed node for its replacement."""

from msgspec.structs import replace

from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.workers import ReserveNode
from tests.recording.scene import Scene, scene


@scene
def a_removed_node_leaves_its_role_user_and_reservation() -> Scene:
    cluster = Scene()
    node = replace(cluster.state.nodes["n3"], role="observer", service_user="root")
    cluster.do(PutNode, node=node)
    cluster.do(ReserveNode, name="n3", only_for=("team-a",))
    cluster.do(RemoveNode, name="n3", force=True)
    return cluster
