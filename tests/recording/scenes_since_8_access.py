"""Users' tokens, the last admin and the variables of delayed runs since feature level 8."""

from croncord.domain.auth.credentials import Account, Grant, Token, User
from croncord.state.auth.sessions import EndSessions
from croncord.state.auth.tokens import PutToken, RevokeToken
from croncord.state.auth.users import AdmitUser, PutUser, RemoveUser
from croncord.state.runs.delayed import BeginLaterRuns
from tests.recording.scene import NOON, Scene, at, scene


def user(name: str, role: str, **fields) -> User:
    return User(name=name, role=role, password="digest", created_at=NOON, **fields)


@scene
def a_delayed_run_overrides_a_variable_only_for_an_editor() -> Scene:
    cluster = Scene()
    grant = Grant(role="operator", tags=("a",), run_as=("other",))
    cluster.do(PutUser, user=user("tim", "viewer", grants=(grant,)))
    job = cluster.job("a", tags=("a",), user="web", environment={"HOST": "db1"}, overlap="allow")
    same, other = (
        cluster.run(job, it, by="user:tim", environment={"HOST": it}, run_at=at(30))
        for it in ("db1", "db2")
    )
    cluster.wait(30)
    cluster.do(BeginLaterRuns, run_ids=(same.id, other.id))
    assert set(cluster.state.open_runs) == {same.id}
    return cluster


def put_token(cluster: Scene, name: str, by: str) -> str:
    """Create a token such as `bob/laptop`, and return the code of the rejection, if any."""
    owner = name.partition("/")[0]
    token = Token(
        id=name, name=name, role="admin", sha256=name, created_at=NOON, created_by=by, user=owner
    )
    refusal = cluster.do(PutToken, by=by, token=token).refusal
    return refusal.code if refusal else ""


@scene
def tokens_follow_their_user() -> Scene:
    cluster = Scene()
    tokens = cluster.state.tokens
    cluster.do(PutUser, user=user("bob", "operator"))
    assert put_token(cluster, "nobody/laptop", "user:ada") == "not_found"
    put_token(cluster, "bob/laptop", "user:ada")
    put_token(cluster, "bob/desk", "user:bob")
    put_token(cluster, "bob/script", "token:bob/desk")
    assert tokens["bob/laptop"].role == "operator"
    cluster.do(PutUser, user=user("bob", "viewer"))
    cluster.do(RevokeToken, token_id="bob/desk")
    assert put_token(cluster, "bob/late", "token:bob/desk") == "forbidden"
    assert [(it.name, it.role) for it in tokens.values()] == [("bob/laptop", "viewer")]
    cluster.do(RemoveUser, name="bob")
    cluster.do(AdmitUser, name="eve", account=Account(issuer="sso", subject="1"), role="viewer")
    put_token(cluster, "eve/laptop", "user:eve")
    cluster.do(EndSessions, name="eve")
    assert not tokens
    return cluster


@scene
def the_last_admin_stays() -> Scene:
    cluster = Scene()
    for name in ("ada", "bob"):
        cluster.do(PutUser, user=user(name, "admin"))
    assert cluster.do(RemoveUser, name="ada").refusal is None
    assert cluster.do(RemoveUser, name="bob").refusal.code == "last_admin"
    assert cluster.do(PutUser, user=user("bob", "operator")).refusal.code == "last_admin"
    assert cluster.do(PutUser, user=user("bob", "admin", epoch=1)).refusal is None
    return cluster
