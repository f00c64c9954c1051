"""The definition of container jobs."""

from croncord.domain.model import Container
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def container_is_changed_and_removed() -> Scene:
    """The audit log describes each change."""
    cluster = listened("chat")
    cluster.job("report", container=Container(image="a:1", pull="never", network="host"))
    full = Container(image="a:2", pull="always", volumes=("/a:/b",), network="none", command=("a",))
    cluster.job("report", script="", container=full)
    cluster.job("report")
    return cluster
