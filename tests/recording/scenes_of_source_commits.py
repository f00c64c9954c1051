"""Git sources: the content of commits, warnings and excluded files."""

from croncord.domain.source_model import PendingCommit, SourceSpec, SyncWarning, SyncWarnings
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import PutSource, RecordSource
from croncord.state.sources.table import SOURCES
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def source_compares_content_and_keeps_warnings() -> Scene:
    """The same content is notified once, and other tags drop the warnings."""
    cluster, url = listened("chat"), "https://git.example.com/shop.git"
    shop = {"name": "shop", "new_id": "s1"}
    cluster.do(PutSource, **shop, spec=SourceSpec(repository=url, exclude=("*.json",)))

    def sync(kind, **fields):
        seen = SOURCES.of(cluster.state)["shop"].stamp
        cluster.do(kind, by="source:shop", name="shop", seen=seen, **fields)

    for commit, content in ("a1", "b1", "b1", "c2"):
        held = PendingCommit(commit=commit, content=content, state="held", message="m", plan=b"{}")
        sync(RecordSource, pending=held)
    warnings = SyncWarnings(changes=(SyncWarning(job="a", text="t"),), job_ids=("j1",), omitted=1)
    sync(ApplySource, commit="c", warnings=warnings, notification="An override was discarded.")
    pin = {"instead_of": "c", "skipped_content": "2"}
    sync(ApplySource, commit="0", **pin, warnings=warnings, requested_by="user:ada", take_over=True)
    cluster.do(PutSource, **shop, spec=SourceSpec(repository=url, tags=("shop",)))
    return cluster
