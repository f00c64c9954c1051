"""The event `output`."""

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def runs_that_print_send_their_output() -> Scene:
    """A success and a failure send it, and a silent run does not."""
    cluster = listened("chat")
    job = cluster.job("a", notify=Notify(on=("failure", "output")))
    for state in (RunState.SUCCEEDED, RunState.FAILED):
        run = cluster.start(cluster.run(job, str(state)))
        cluster.finish(run, state, excerpt="hello", log=LogInfo(bytes=6, lines=1))
    cluster.finish(cluster.start(cluster.run(job, "silent")))
    return cluster
