"""Node capabilities."""

from croncord.domain.auth.credentials import Secret
from croncord.domain.model import Container, Target
from croncord.state.cluster.nodes import PutNode
from croncord.state.secrets import PutSecret
from tests.recording.scene import Scene, node, scene


@scene
def nodes_without_a_capability_lose_unclaimed_runs() -> Scene:
    """By a secret that moves to Vault, and by a restart; they get no new ones."""
    capable = node("n1", capabilities=("containers", "vault"))
    cluster = Scene(capable, node("n2"))
    stored = {"name": "DB", "updated_at": capable.joined_at, "updated_by": "user:ada"}
    cluster.do(PutSecret, secret=Secret(sealed=b"x", key_id="k", **stored))
    run = cluster.assign(cluster.run(cluster.job("a", secrets=("DB",))), "n2")
    cluster.do(PutSecret, secret=Secret(sealed=b"", key_id="", reference="vault:kv/a#b", **stored))
    cluster.assign(run, "n2")
    cluster.assign(run, "n1")
    target = Target(every_node=True, on_join=True)
    boxed = cluster.job("b", target=target, container=Container(image="busybox"))
    cluster.run(boxed)
    cluster.do(PutNode, node=node("n1"))
    cluster.do(PutNode, node=node("n3"))
    cluster.run(boxed, "again")
    return cluster


@scene
def an_unapproved_run_misses_no_node_for_a_capability() -> Scene:
    """The node may get the capability before the approval."""
    cluster = Scene(node("n1", capabilities=("containers",)), node("n2"))
    fields = {"target": Target(every_node=True), "container": Container(image="busybox")}
    job = cluster.job("a", approver="admin", **fields)
    cluster.run(job)
    assert all(it.awaits_approval for it in cluster.state.runs_of_job(job.id))
    assert not cluster.state.recent
    return cluster
