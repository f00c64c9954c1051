"""The upgrade to feature level 6."""

from msgspec.structs import replace

from croncord.domain.notifications.model import Notify, NotifySettings
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.node_alerts import RaiseNodeAlert
from croncord.state.notifications.outbox import INCIDENTS
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, node, scene
from tests.recording.scenes_of_jobs import webhook


@scene
def open_alerts_become_incidents() -> Scene:
    """Only an incident tool gets one for a muted job. A channel that does not exist gets none."""
    cluster = Scene(*(node(name, version="0.6.0", level=6) for name in ("n1", "n2", "n3")))
    cluster.state.level = 5
    settings = NotifySettings(channels=("chat", "pager", "gone"))
    cluster.begin_with(notify_settings={"cluster": settings})
    cluster.do(PutChannel, channel=webhook("chat"))
    cluster.do(PutChannel, channel=replace(webhook("pager"), kind="pagerduty"))
    for name, notify in (
        ("failed", Notify(on=("failure", "recovery"))),
        ("muted", Notify(muted=True)),
    ):
        job = cluster.job(name, notify=notify)
        cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    late = cluster.job("late", expect_within_seconds=10)
    cluster.do(MarkNodes, down=("n3",))
    cluster.wait(120)
    cluster.do(RaiseAlarms, late=(late.id,))
    cluster.do(RaiseNodeAlert, nodes=("n3",))
    cluster.do(RaiseLevel, level=6)
    channels = [key.partition("/")[0] for key in INCIDENTS.of(cluster.state)]
    assert (channels.count("chat"), channels.count("pager")) == (3, 4)
    return cluster
