"""The threshold for failures, and lateness, since feature level 7."""

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def the_threshold_counts_failures_of_the_same_work() -> Scene:
    cluster = listened("program")
    job = cluster.job("export", notify=Notify(after_failures=2))
    for key in "ab":
        cluster.finish(cluster.start(cluster.run(job, key)), RunState.FAILED)
        cluster.finish(cluster.start(cluster.run(job, key * 2, environment={"CUSTOMER": "acme"})))
    assert [it.notice.unsuccessful_runs for it in cluster.state.deliveries.values()] == [2]
    return cluster
