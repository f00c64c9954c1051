"""The further fields of a container job."""

from croncord.domain.model import Container
from tests.recording.scene import Scene, node, scene


@scene
def image_runs_alone_with_a_named_network_and_volume() -> Scene:
    """The audit log describes each field, and the node accepts only the job with the tag."""
    offered = ("containers", "container-network:db@shop", "container-volume:uploads")
    cluster = Scene(node("n1", capabilities=offered), node("n2"))
    cluster.job("report", container=Container(image="a:1", use_entrypoint=True))
    full = Container(
        image="a:1",
        pull="newer",
        args=("-v",),
        user="app",
        volumes=("uploads:/in:ro",),
        network_name="db",
        shm_size=2**30,
    )
    for name, tags in (("report", ("shop",)), ("other", ())):
        cluster.assign(cluster.run(cluster.job(name, script="", container=full, tags=tags)), "n1")
    return cluster
