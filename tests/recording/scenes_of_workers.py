"""Worker identities: join tokens, keys, labels and removal."""

from croncord.domain.auth.credentials import Secret, User
from croncord.domain.node_model import JoinToken
from croncord.domain.runs.record import GivenSecret
from croncord.domain.workers import WorkerKey, seal_name
from croncord.state.auth.users import PutUser
from croncord.state.cluster.join_tokens import AdmitNode, PutJoinToken, RevokeJoinToken
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.state.cluster.workers import (
    AcceptLabels,
    ConfirmWorkerKey,
    IssueWorkerKey,
    NoteClusterSecret,
    ReportRetiredKey,
    RequireWorkerKeys,
    ReserveNode,
    TakeIdentity,
)
from croncord.state.secrets import PutSecret, Reseal, Resealed
from tests.recording.scene import NOON, Scene, at, node, scene


def key(key_id: str) -> WorkerKey:
    return WorkerKey(
        id=key_id, sealed=b"encrypted", key_id="s1", revocation=key_id.encode(), issued_at=NOON
    )


def token(cluster: Scene, token_id: str, **fields) -> None:
    usual = {"key": "00", "role": "worker", "expires_at": at(3600), "created_at": NOON}
    cluster.do(PutJoinToken, token=JoinToken(id=token_id, **usual | fields))


def admit(cluster: Scene, name: str, token_id: str) -> None:
    request = f"request {len(cluster.steps)}"
    fields = {"name": name, "http": "", "raft": "", "role": "worker", "token_id": token_id}
    cluster.do(AdmitNode, **fields, request_sha256=request, key=key(f"key for {request}"))


def introduce(cluster: Scene, name: str, **fields) -> None:
    cluster.do(PutNode, by=f"node:{name}", node=node(name, **{"role": "worker"} | fields))


@scene
def a_join_token_decides_name_labels_and_reservation() -> Scene:
    """Other names are refused, and other labels wait for an admin."""
    cluster = Scene()
    token(cluster, "t", name="w*", labels={"team": "a"}, only_for=("a",), is_reusable=True)
    for name in ("db1", "w1", "w2"):
        admit(cluster, name, "t")
    introduce(cluster, "w1")
    introduce(cluster, "w1", labels={"team": "a"})
    introduce(cluster, "w1", labels={"team": "b"}, joining=True)
    introduce(cluster, "w1", disk="another")
    introduce(cluster, "w2", disk="disk of n1")
    for team in "cbb":
        cluster.do(AcceptLabels, name="w1", labels={"team": team})
    cluster.do(ReserveNode, name="w1", only_for=("b",))
    for _ in range(2):
        cluster.do(RevokeJoinToken, token_id="t")
    return cluster


@scene
def a_replacement_needs_a_token_for_its_name() -> Scene:
    """It keeps the reservation, and is charged with the secrets of the runs that it takes over."""
    cluster = Scene()
    token(cluster, "first", only_for=("a",))
    admit(cluster, "w1", "first")
    introduce(cluster, "w1")
    secret = Secret(name="DB", sealed=b"x", key_id="s1", updated_at=NOON, updated_by="")
    cluster.do(PutSecret, secret=secret)
    job = cluster.job("a", tags=("a",), secrets=("DB",))
    cluster.assign(cluster.run(job, secrets=(GivenSecret(name="PIN", sealed=b"x"),)), "w1")
    cluster.do(MarkNodes, down=("w1",))
    token(cluster, "any", created_by="user:bob")
    token(cluster, "exact", name="w1", uses_left=2)
    admit(cluster, "w1", "any")
    admit(cluster, "w1", "exact")
    cluster.do(PutUser, user=User(name="bob", role="viewer", password="", created_at=NOON))
    cluster.do(RemoveNode, name="w1", revokes_token=True)
    return cluster


@scene
def a_worker_exchanges_the_cluster_secret_for_keys() -> Scene:
    """Keys are required only when every worker has one, and end when it becomes a member."""
    cluster = Scene()
    introduce(cluster, "w1")
    cluster.do(RequireWorkerKeys, is_required=True)
    for key_id, replaces in (("k1", ""), ("unused", ""), ("k2", "k1")):
        cluster.do(IssueWorkerKey, name="w1", key=key(key_id), replaces=replaces)
        cluster.do(ConfirmWorkerKey, name="w1", key=key_id)
    resealed = Resealed(name=seal_name("w1", "k2"), old=b"encrypted", new=b"again")
    cluster.do(Reseal, key_id="s2", values=(resealed,))
    cluster.do(NoteClusterSecret, name="w1", key_id="s2")
    cluster.do(ReportRetiredKey, name="w1", key="k1")
    cluster.do(RequireWorkerKeys, is_required=True)
    admit(cluster, "w2", "")
    cluster.do(RequireWorkerKeys, is_required=False)
    admit(cluster, "w2", "")
    introduce(cluster, "w1", role="observer", disk="journal of w1")
    return cluster


@scene
def one_process_holds_an_ephemeral_worker() -> Scene:
    """A second process gets the identity once the first is down, without its claimed attempt."""
    cluster = Scene()
    token(cluster, "t", is_reusable=True, ephemeral_seconds=60)
    admit(cluster, "w1", "t")
    introduce(cluster, "w1")
    cluster.do(TakeIdentity, name="w1", instance="first")
    cluster.start(cluster.run(cluster.job("a")), "w1")
    cluster.do(TakeIdentity, name="w1", instance="second")
    cluster.wait(20)
    cluster.do(MarkNodes, down=("w1",))
    cluster.do(TakeIdentity, name="w1", instance="second")
    for name in ("n2", "w1"):
        cluster.do(RemoveNode, by=f"node:{name}", name=name, deregisters=True)
    return cluster


@scene
def a_node_that_is_still_joining_may_use_its_token_again() -> Scene:
    cluster = Scene()
    token(cluster, "t", is_reusable=True)
    for _ in range(2):
        admit(cluster, "w1", "t")
    assert not cluster.steps[-1].refused
    return cluster
