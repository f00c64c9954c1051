"""Raising the level to 8 keeps each job's Unix user, and gives no grant another."""

import pytest

from croncord.domain.auth.credentials import Account, Grant, User
from croncord.domain.auth.user_rights import UserRight, user_right
from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.domain.model import Container, Target
from croncord.domain.source_model import ManagedJob, Source, SourceSpec
from croncord.state.auth.users import AdmitUser, PutUser
from croncord.state.cluster.feature_level import EnterLevel, RaiseLevel
from croncord.state.cluster.job_users import launch_level, user_on
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import DeleteJob
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from tests.recording.scene import NOON, Scene, node


class OldScene(Scene):
    LEVEL = OLDEST_LEVEL


def host(name, user, **fields):
    return node(name, service_user=user, **{"version": "0.8.0", "level": LEVEL, **fields})


@pytest.fixture
def cluster():
    return OldScene(host("old", "root"), host("deb", "croncord"))


def users(cluster, name):
    job = cluster.state.job_named(name)
    return job.spec.user, {it: user_on(cluster.state, job, it) for it in cluster.state.nodes}


def test_each_job_keeps_its_user_on_each_node(cluster):
    cluster.job("anywhere")
    cluster.job("unprivileged", target=Target(nodes=("deb",)))
    cluster.job("named", user="www-data")
    assert users(cluster, "anywhere") == ("", {"old": "root", "deb": ""})
    cluster.do(RaiseLevel, level=LEVEL)
    cluster.job("new")
    cluster.do(PutNode, node=host("deb", "root"))  # its owner allows other users
    assert users(cluster, "anywhere") == ("root", {"old": "root", "deb": ""})
    assert users(cluster, "unprivileged") == users(cluster, "new") == ("", {"old": "", "deb": ""})
    assert users(cluster, "named") == ("www-data", {"old": "www-data", "deb": "www-data"})


def test_waiting_runs_and_deleted_jobs_stay_root_too(cluster):
    run = cluster.run(cluster.job("waits"))
    deleted = cluster.job("deleted")
    cluster.do(DeleteJob, job_id=deleted.id)
    cluster.do(RaiseLevel, level=LEVEL)
    assert cluster.state.job_version(run.job_id, run.job_version).spec.user == "root"
    assert cluster.state.deleted_jobs[deleted.id].job.spec.user == "root"


def test_only_a_container_that_reaches_its_host_needs_root(cluster):
    cluster.job("closed", container=Container(image="a", volumes=("named:/a",)))
    cluster.job("open", container=Container(image="a", volumes=("/srv:/a",)))
    cluster.do(RaiseLevel, level=LEVEL)
    assert [users(cluster, it)[0] for it in ("closed", "open")] == ["", "root"]


def test_another_user_ends_the_inherited_root(cluster):
    cluster.job("a")
    cluster.do(RaiseLevel, level=LEVEL)
    assert cluster.job("a", user="root", script="false\n").rights.kept_root
    cluster.job("a", user="croncord")
    assert not cluster.job("a", user="root").rights.kept_root


def test_a_node_of_an_older_release_names_its_user_after_the_level_has_risen():
    cluster = OldScene(*(host(it, "", version="0.6.0", level=6) for it in ("n1", "n2")))
    cluster.job("a")
    cluster.do(EnterLevel, level=LEVEL)
    assert launch_level(cluster.state, "n1") == OLDEST_LEVEL
    cluster.do(PutNode, node=host("n1", "root"))
    assert launch_level(cluster.state, "n1") == LEVEL
    assert users(cluster, "a") == ("root", {"n1": "root", "n2": ""})
    cluster.do(PutNode, node=host("n2", "root"))
    assert users(cluster, "a") == ("root", {"n1": "root", "n2": "root"})


def test_a_new_node_that_allows_other_users_changes_no_job():
    cluster = Scene(host("n1", "croncord"), node("n2", joining=True))
    cluster.job("a")
    cluster.do(PutNode, node=host("n2", "root"))
    assert users(cluster, "a")[0] == ""


def test_a_restricted_grant_gets_the_users_of_its_jobs_and_never_the_job_user(cluster):
    cluster.job("a", tags=("a",), user="deploy")
    cluster.job("b", tags=("a", "b"), user="croncord")
    grants = tuple(Grant(role="operator", tags=(it,)) for it in "ab")
    user = User(name="eve", role="viewer", password="x", created_at=NOON, grants=grants)
    cluster.do(PutUser, user=user)
    cluster.do(RaiseLevel, level=LEVEL)
    assert [it.run_as for it in cluster.state.users["eve"].grants] == [("deploy",), ("nobody",)]


def sign_in(cluster, name, *tags, run_as=()):
    account = Account(issuer="https://sso.example.com", subject=name)
    grants = (Grant(role="operator", tags=tags, run_as=run_as),)
    cluster.do(AdmitUser, name=name, account=account, role="viewer", grants=grants)
    return [(it.tags, it.run_as) for it in cluster.state.users[name].grants]


def test_a_rule_of_single_sign_on_does_not_gain_the_job_user(cluster):
    cluster.job("a", tags=("a",), user="deploy")
    cluster.job("b", tags=("b",), user="croncord")
    assert sign_in(cluster, "eve", "a", "unused") == [(("a", "unused"), ())]
    cluster.do(RaiseLevel, level=LEVEL)
    cluster.job("later", tags=("a",), user="postgres")
    assert sign_in(cluster, "eve", "a", "unused") == [(("a", "unused"), ("deploy",))]
    assert sign_in(cluster, "bob", "b", "new") == [(("b",), ("nobody",)), (("new",), ())]
    assert sign_in(cluster, "bob", "b", run_as=("croncord",)) == [(("b",), ("croncord",))]


def test_single_sign_on_that_begins_after_the_upgrade_allows_the_job_user(cluster):
    cluster.job("a", tags=("a",))
    cluster.do(RaiseLevel, level=LEVEL)
    assert sign_in(cluster, "eve", "a") == [(("a",), ())]


def test_a_source_can_still_sync_its_jobs(cluster):
    spec = SourceSpec(repository="https://git.example.com/a")
    source = Source(id="1", name="git", spec=spec, updated_at=NOON, updated_by="user:ada")
    SOURCES.of(cluster.state)["git"] = source
    job = cluster.job("a")
    MANAGED_JOBS.of(cluster.state)[job.id] = ManagedJob(source="git", file="a.toml", commit="c")
    cluster.do(RaiseLevel, level=LEVEL)
    assert SOURCES.of(cluster.state)["git"].spec.run_as == ("croncord", "root")


@pytest.mark.parametrize(
    ("role", "run_as", "user", "expected"),
    [
        ("admin", None, "root", UserRight.PRIVILEGED),
        ("operator", None, "", UserRight.UNPRIVILEGED),
        ("operator", None, "croncord", UserRight.UNPRIVILEGED),
        ("operator", None, "deploy", UserRight.NONE),
        ("operator", None, "root", UserRight.NONE),
        ("viewer", (), "", UserRight.UNPRIVILEGED),
        ("viewer", (), "deploy", UserRight.NONE),
        ("viewer", ("deploy",), "", UserRight.NONE),
        ("viewer", ("deploy", "croncord"), "", UserRight.UNPRIVILEGED),
        ("viewer", ("deploy", "root"), "deploy", UserRight.UNPRIVILEGED),
        ("viewer", ("deploy", "root"), "root", UserRight.PRIVILEGED),
        ("viewer", ("*",), "", UserRight.PRIVILEGED),
    ],
)
def test_only_an_admin_or_run_as_chooses_another_user(role, run_as, user, expected):
    grants = () if run_as is None else (Grant(role="operator", tags=("a",), run_as=run_as),)
    assert user_right(role, grants, tags=("a",), user=user, labels={}) is expected
