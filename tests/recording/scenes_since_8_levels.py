"""The command that begins a cluster or ends a conversion, since feature level 8."""

from croncord.state.cluster.feature_level import EnterLevel, held_by, hold_level
from croncord.state.commands import encode_command
from tests.recording.scene import Scene, scene


@scene
def entering_a_level_ends_the_hold_and_asks_no_node() -> Scene:
    cluster = Scene()
    cluster.apply(encode_command(hold_level(cluster.now, "user:ada")))
    assert cluster.do(EnterLevel, level=cluster.LEVEL).is_unchanged
    cluster.do(EnterLevel, level=99)
    assert (cluster.state.level, held_by(cluster.state)) == (99, "")
    return cluster
