"""Machines, people, tokens, secrets and saved views: who may come in, and with what."""

from datetime import timedelta

from croncord.domain.auth.credentials import Account, Grant, Link, Token, User
from croncord.domain.model import SavedView, Target
from croncord.domain.node_model import JoinToken, RemovedNode
from croncord.domain.notifications.model import Heartbeat, NotifySettings, Smtp
from croncord.state.auth.sessions import EndSession, EndSessions, PutLink, UseLink
from croncord.state.auth.tokens import PutToken, RevokeToken, RotateToken
from croncord.state.auth.users import AdmitUser, ChangePassword, PutUser, RemoveUser
from croncord.state.cluster.join_tokens import AdmitNode, PutJoinToken
from croncord.state.cluster.nodes import (
    DrainNode,
    FreezeNode,
    MarkNodes,
    PutNode,
    RemoveNode,
    SetLogLevel,
)
from croncord.state.cluster.settings import InitCluster, PauseCluster
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.saved_views import DeleteView, PutView
from croncord.state.secrets import DeleteSecret, PutSecret, Reseal, Resealed
from tests.recording.scene import NOON, Scene, at, node, scene
from tests.recording.scenes_of_jobs import secret, webhook


@scene
def what_is_said_of_nodes() -> Scene:
    """Up and down, drained, frozen, more or less talkative; by itself and by others."""
    told = Scene()
    told.do(MarkNodes, down=("n1", "n9"), up=("n2",))
    told.do(MarkNodes, up=("n1",))
    for name in ("n1", "n9"):
        told.do(DrainNode, name=name, draining=True)
        told.do(FreezeNode, name=name, seconds=5)
        told.do(SetLogLevel, name=name, level="debug", until=at(900))
    told.do(PutNode, node=node("n1", version="2", max_runs=4, labels={"zone": "a"}))
    told.do(SetLogLevel, name="n1", level="", until=at(900))
    told.term = 2
    told.do(MarkNodes, down=("n2",))
    told.term = 1
    told.do(MarkNodes, up=("n2",))
    return told


@scene
def nodes_that_go_and_come() -> Scene:
    """Removed with and without force, replaced by another disk, never taken back."""
    told = Scene(node("n1"), node("n2"), node("n3", disk=""))
    told.job("new", target=Target(on_join=True, labels={"zone": "a"}))
    told.job("paused", target=Target(on_join=True), paused=True)
    job = told.job("a", overlap="allow")
    told.start(told.run(job))
    for name, force in (("n9", False), ("n2", False), ("n2", True), ("n3", False)):
        told.do(RemoveNode, name=name, force=force)
    told.do(PutNode, node=node("n2"))
    told.do(PutNode, node=node("n2", disk="another", labels={"zone": "a"}))
    told.do(PutNode, node=node("n1", disk="a third", labels={"zone": "a"}))
    told.do(PauseCluster, paused=True)
    told.do(PutNode, node=node("n4", labels={"zone": "a"}))
    told.do(PauseCluster, paused=False)
    told.do(PutNode, node=node("n5", labels={"zone": "a"}))
    told.do(RemoveNode, name="n5")
    told.do(PutNode, node=node("n6"))
    told.do(PutNode, node=node("n5", disk="a fifth", labels={"zone": "a"}))  # at the same moment
    return told


@scene
def more_removed_disks_than_are_kept() -> Scene:
    told = Scene()
    gone = RemovedNode(name="old", at=NOON)
    told.begin_with(removed={f"disk {number}": gone for number in range(1000)})
    told.do(RemoveNode, name="n1")
    return told


def join_token(name: str, **fields) -> JoinToken:
    usual = {"key": "k", "expires_at": at(900), "created_at": NOON}
    return JoinToken(**{"id": name, **usual, **fields})


@scene
def machines_that_are_let_in() -> Scene:
    """With a token, once for each use; with the cluster secret; not under a name that answers."""
    told = Scene(node("n1"), node("n2", up=False), node("n3"))
    told.do(PutJoinToken, token=join_token("short", expires_at=at(1)))
    told.do(PutJoinToken, token=join_token("one", uses_left=2, role="observer"))
    told.do(PutJoinToken, token=join_token("spent", uses_left=0))

    def admit(name: str, ticket: str = "one", request: str = "", **fields) -> None:
        where = {"http": f"http://{name}", "raft": f"{name}:1"}
        digest = request or f"request of {name}"
        told.do(AdmitNode, name=name, token_id=ticket, request_sha256=digest, **where, **fields)

    admit("n4", "unknown")
    admit("n4", "spent")
    admit("n4")
    admit("n4")
    admit("n1")
    admit("n2", role="voter")
    admit("n5")
    told.wait(2)
    admit("n5", "short")
    admit("n5", "", role="voter")
    told.do(MarkNodes, up=("n5",))
    told.do(PutNode, node=node("n5"))
    told.do(PutJoinToken, token=join_token("next"))
    return told


@scene
def what_is_agreed_once() -> Scene:
    told = Scene()
    for name in ("first", "second"):
        told.do(InitCluster, cluster_id=name, session_key=name.encode())
    return told


def user(name: str, **fields) -> User:
    return User(**{"name": name, "role": "operator", "password": "p", "created_at": NOON, **fields})


@scene
def people() -> Scene:
    """Made, replaced, removed; with a password or with an account at a provider."""
    told = Scene()
    grants = (Grant(role="operator", tags=("night",)), Grant())
    told.do(PutUser, user=user("ada"), expect_new=True)
    told.do(PutUser, user=user("ada", role="admin"), expect_new=True)
    told.do(PutUser, user=user("ada", role="viewer", grants=grants), must_exist=True)
    told.do(PutUser, user=user("bob"), must_exist=True)
    for name, known in (("bob", "p"), ("ada", "x"), ("ada", "p")):
        told.do(ChangePassword, name=name, known=known, password="q")
    account = Account(issuer="https://id.example", subject="1")
    told.do(AdmitUser, name="ada", account=account, role="viewer")
    told.do(AdmitUser, name="eve", account=account, role="viewer", grants=grants)
    told.do(AdmitUser, name="renamed", account=account, role="operator")
    for name in ("ada", "bob"):
        told.do(EndSessions, name=name)
    told.do(PutView, view=SavedView(listing="jobs", name="mine"))
    for _ in range(2):
        told.do(RemoveUser, name="ada")
    return told


@scene
def tokens_sessions_and_links() -> Scene:
    """Until they expire, are used or taken back."""
    told = Scene()
    token = Token(id="t", name="ci", role="operator", sha256="x", created_at=NOON, created_by="ada")
    told.do(PutToken, token=token)
    for token_id in ("t", "unknown"):
        told.do(RotateToken, token_id=token_id, sha256="y", prefix="cct_")
    for token_id in ("t", "t"):
        told.do(RevokeToken, token_id=token_id)
    for name in ("a", "b", "c"):
        told.do(EndSession, session=name, until=told.now + timedelta(seconds=30))
        link = Link(sha256=name, purpose="signin", expires_at=told.now + timedelta(seconds=30))
        told.do(PutLink, link=link)
        told.wait(20)
    for name in ("c", "c", "b"):
        told.do(UseLink, sha256=name)
        told.wait(30)
    return told


@scene
def secrets() -> Scene:
    """Made, replaced, removed, sealed anew with everything else that is sealed."""
    told = Scene()
    told.do(PutSecret, secret=secret("A"))
    told.do(PutSecret, secret=secret("A", "night"))
    told.do(PutSecret, secret=secret("B"))
    told.job("uses", secrets=("B",))
    for name, force in (("C", False), ("B", False), ("B", True)):
        told.do(DeleteSecret, name=name, force=force)
    chat = webhook("chat")
    told.do(PutChannel, channel=chat)
    told.do(PutChannel, channel=type(chat)(**{**_fields(chat), "name": "sealed", "sealed": b"s"}))
    told.do(Reseal, key_id="another", values=())
    sealed = {"sealed": b"s", "key_id": "key"}
    rule = NotifySettings(smtp=Smtp(host="mail", **sealed), heartbeat=Heartbeat(**sealed))
    told.do(SetNotifySettings, settings=rule)
    names = ("A", "channel:sealed", "notify:smtp", "notify:heartbeat", "gone")
    values = [Resealed(name=name, old=b"s", new=b"t") for name in names]
    values.append(Resealed(name="A", old=b"sealed", new=b"u"))
    told.do(Reseal, key_id="another", values=tuple(values))
    return told


def _fields(value) -> dict:
    return {name: getattr(value, name) for name in value.__struct_fields__}


@scene
def as_many_secrets_as_there_may_be() -> Scene:
    told = Scene()
    told.begin_with(secrets={f"S{number}": secret(f"S{number}") for number in range(1000)})
    told.do(PutSecret, secret=secret("S1", "night"))
    told.do(PutSecret, secret=secret("ONE_MORE"))
    return told


@scene
def saved_views() -> Scene:
    """Of two people, replaced, removed, and as many as there may be."""
    told = Scene()
    for by in ("user:ada", "user:bob"):
        for listing, name in (("runs", "b"), ("jobs", "a"), ("runs", "b")):
            told.do(
                PutView, by=by, view=SavedView(listing=listing, name=name, query="state=failed")
            )
    for name in ("a", "a"):
        told.do(DeleteView, listing="jobs", name=name)
    told.do(DeleteView, listing="runs", name="b")
    full = tuple(SavedView(listing="jobs", name=f"{number:02}") for number in range(50))
    others = dict.fromkeys((f"user:{number}" for number in range(9999)), full[:1])
    told.begin_with(views={"user:ada": full, **others})
    told.do(PutView, view=full[7])
    told.do(PutView, view=SavedView(listing="runs", name="one more"))
    told.do(PutView, by="user:eve", view=full[0])
    return told
