"""Git sources: settings, status, notifications and applied commits."""

from croncord.domain.source_model import ManagedJob, PendingCommit, SourceCredential, SourceSpec
from croncord.state.secrets import Reseal, Resealed
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import DeleteSource, PutSource, RecordSource
from croncord.state.sources.managed_jobs import RecordChange
from croncord.state.sources.table import SOURCES
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def source_fails_recovers_and_is_deleted() -> Scene:
    """Each problem is notified once, and a sync of an earlier revision is rejected."""
    cluster, url = listened("chat"), "https://git.example.com/shop.git"
    credential = SourceCredential(kind="password", sealed=b"old", key_id="k1")
    shop = {"name": "shop", "new_id": "s1"}
    cluster.do(PutSource, **shop, spec=SourceSpec(repository=url), credential=credential)
    pruning = SourceSpec(repository=url, prune=True)
    for seen in ("file:///other", url, url):
        cluster.do(PutSource, **shop, spec=pruning, keep_credential_of=seen)
    cluster.do(Reseal, key_id="k2", values=(Resealed(name="source:shop", old=b"old", new=b"new"),))

    def sync(kind, **fields):
        seen = SOURCES.of(cluster.state)["shop"].stamp
        cluster.do(kind, **{"by": "source:shop", "name": "shop", "seen": seen} | fields)

    for state in ("behind", "failed", "failed", "held"):
        sync(
            RecordSource, pending=PendingCommit(commit="a", state=state, message=state, plan=b"{}")
        )
    job = cluster.job("report")
    record = ManagedJob(source="shop", file="report.toml", commit="b")
    sync(ApplySource, commit="b", records=(RecordChange.of(job.id, None, record),))
    sync(ApplySource, commit="b", records=(RecordChange.of(job.id, job, record),))
    sync(ApplySource, commit="a", seen="s1/0")
    sync(ApplySource, commit="a", instead_of="b", requested_by="user:ada", reset=True)
    sync(RecordSource, fetch_error="timeout", seen="s1/0")
    for _ in range(3):
        sync(RecordSource, fetch_error="timeout")
    for _ in range(2):
        cluster.do(DeleteSource, name="shop")
    return cluster
