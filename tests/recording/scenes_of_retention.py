"""The default retention."""

from croncord.domain.model import Retention
from croncord.state.cluster.retention import SetDefaultRetention
from tests.recording.scene import Scene, scene


@scene
def default_retention_is_set_and_unset() -> Scene:
    """Each command replaces all limits."""
    cluster = Scene()
    for retention in (Retention(days=400, failures=0), Retention(), Retention(runs=9, bytes=2048)):
        cluster.do(SetDefaultRetention, retention=retention)
    return cluster
