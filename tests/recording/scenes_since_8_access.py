"""Variables of delayed runs since feature level 8."""

from croncord.domain.auth.credentials import Grant, User
from croncord.state.auth.users import PutUser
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
