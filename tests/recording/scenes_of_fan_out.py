"""Fan-out over the items of an upstream job."""

from croncord.domain.model import Dependency, ForEach
from croncord.domain.runs.record import Messages
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def valid_empty_and_invalid_item_lists() -> Scene:
    """The members pass their outputs to a join."""
    cluster = listened("chat")
    source, after = cluster.job("list"), (Dependency(job="list"),)
    each = cluster.job("each", after=after, for_each=ForEach(from_job="list"))
    cluster.job("merge", after=(*after, Dependency(job="each")), after_mode="all")
    for messages in Messages(items=("a", "b")), Messages(), Messages(items_error="item 1 is empty"):
        cluster.wait(1)
        cluster.finish(cluster.start(cluster.run(source)), messages=messages)
        for run in cluster.state.in_order(cluster.state.runs_of_job(each.id)):
            cluster.finish(cluster.start(run), messages=Messages(outputs={"name": run.item}))
    return cluster
