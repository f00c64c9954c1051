"""Records of container runs: the image, its digest, and the confirmation of a kill."""

from croncord.domain.model import Container, Retries
from croncord.domain.runs.lifecycle import RunState
from croncord.state.runs.kills import RequestKill
from tests.recording.scene import Scene, node, scene


@scene
def container_runs_record_digests_and_kills() -> Scene:
    """Each attempt has its own digest, and only some results confirm a kill."""
    cluster = Scene(*(node(name, capabilities=("containers",)) for name in ("n1", "n2", "n3")))
    container = Container(image="registry.example.com/report:1")
    job = cluster.job("report", container=container, retries=Retries(count=1, delay_seconds=1))
    for state, proof in (
        (RunState.KILLED, "runtime"),
        (RunState.KILLED, "none"),
        (RunState.LOST, "tree"),
    ):
        run = cluster.start(cluster.run(job))
        run = cluster.finish(run, RunState.FAILED, image_digest="sha256:" + "a" * 64)
        cluster.wait(5)
        run = cluster.start(run)
        cluster.do(RequestKill, run_id=run.id)
        cluster.finish(run, state, image_digest="sha256:" + "b" * 64, kill_proof=proof)
    return cluster
