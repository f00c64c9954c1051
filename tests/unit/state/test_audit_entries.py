"""Every change leaves an entry that says who did what, and never a script or a secret."""

import msgspec
import pytest

from croncord.domain.auth.credentials import Account, Grant, Link, Secret, Token, User
from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.model import JobSpec, Retention, SavedView
from croncord.domain.node_model import JoinToken
from croncord.domain.runs.lifecycle import RunState
from croncord.state.audit import audit_entry
from croncord.state.auth.sessions import EndAllSessions, EndSession, EndSessions, PutLink, UseLink
from croncord.state.auth.tokens import PutToken, RevokeToken, RotateToken
from croncord.state.auth.users import AdmitUser, ChangePassword, PutUser, RemoveUser
from croncord.state.calendars import DeleteCalendar, PutCalendar
from croncord.state.cluster.feature_level import hold_level, release_level
from croncord.state.cluster.join_tokens import AdmitNode, PutJoinToken
from croncord.state.cluster.nodes import DrainNode, FreezeNode, MarkNodes, RemoveNode, SetLogLevel
from croncord.state.cluster.retention import SetDefaultRetention
from croncord.state.cluster.settings import InitCluster, PauseCluster, SetLabelLimits
from croncord.state.command import Command
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.notifications.channels import SetPublicUrl
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.logs import CloseLogs
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.runs.scheduling import DecideTicks
from croncord.state.saved_views import DeleteView, PutView
from croncord.state.secrets import DeleteSecret, PutSecret, Reseal, Resealed
from tests.support.builders import NOON, Cluster, at

SECRET = "s3cr3t-value"


def tell(cluster, command):
    """Apply a command; returns its entry."""
    outcome = cluster.do(command)
    return audit_entry(cluster.state, 7, command, outcome)


def put_job(cluster, *, name="backup", expect=None, **fields):
    spec = JobSpec(name=name, **{"script": "true\n", **fields})
    job = cluster.state.job_named(name)
    job_id = job.id if job else f"id-{name}"
    return PutJob(
        at=NOON,
        by="user:ada",
        address="10.0.0.9",
        job_id=job_id,
        spec=spec,
        next_due=None,
        expect_version=expect,
    )


def token(**fields):
    made = {"id": "t1", "name": "ci", "role": "operator", "sha256": SECRET, "created_at": NOON}
    return Token(**made, created_by="user:ada", **fields)


def user(**fields):
    return User(
        **{"name": "eve", "role": "viewer", "password": SECRET, "created_at": NOON, **fields}
    )


def test_an_entry_has_the_time_user_source_action_and_result():
    entry = tell(Cluster(), put_job(Cluster()))
    assert msgspec.structs.asdict(entry) | {"detail": ""} == {
        "index": 7,
        "at": NOON,
        "by": "user:ada",
        "address": "10.0.0.9",
        "action": "job.create",
        "subject": "job:backup",
        "job_id": "id-backup",
        "detail": "",
        "outcome": "",
        "chain": msgspec.UNSET,
        "step": msgspec.UNSET,
    }


@pytest.mark.parametrize(
    ("fields", "told"),
    [
        ({"schedule": ("5 * * * *",)}, "schedule @manual → 5 * * * *"),
        ({"tags": ("a", "b")}, "tags (none) → a, b"),
        ({"description": SECRET}, "description"),
        ({"environment": {"KEY": SECRET}}, "environment"),
        ({"script": f"echo {SECRET}\n"}, "script a0e5dc8e9f42"),
        ({"timeout_seconds": 60}, "timeout_seconds (none) → 60"),
    ],
)
def test_an_edit_names_fields_and_digests(fields, told):
    cluster = Cluster()
    tell(cluster, put_job(cluster))
    entry = tell(cluster, put_job(cluster, **fields))
    assert entry.action == "job.edit"
    assert entry.detail.startswith("version 2: ")
    assert told.split(" ", 1)[0] in entry.detail
    if "script" not in fields:
        assert told in entry.detail
    assert SECRET not in str(entry)


def test_a_rejected_change_is_logged_with_the_reason():
    cluster = Cluster()
    tell(cluster, put_job(cluster))
    entry = tell(cluster, put_job(cluster, expect=9))
    assert (entry.action, entry.subject) == ("job.edit", "job:backup")
    assert "version 1" in entry.outcome
    entry = tell(cluster, RemoveUser(at=NOON, name="nobody"))
    assert (entry.action, entry.subject, entry.outcome) == (
        "user.remove",
        "user:nobody",
        "no such user",
    )


def test_a_deleted_job_is_logged_by_its_name():
    cluster = Cluster()
    tell(cluster, put_job(cluster))
    entry = tell(cluster, DeleteJob(at=NOON, job_id="id-backup", kill=True))
    assert (entry.action, entry.subject, entry.detail) == ("job.delete", "job:backup", "also kills")


def test_a_manual_run_names_variables_and_not_their_values():
    cluster = Cluster()
    job = cluster.add_job()
    command = TriggerRun(
        at=NOON, by="user:ada", job_id=job.id, run_id="r1", environment={"PASSWORD": SECRET}
    )
    entry = tell(cluster, command)
    assert (entry.action, entry.subject) == ("job.run", "job:job")
    assert "PASSWORD" in entry.detail
    assert SECRET not in str(entry)
    entry = tell(cluster, RequestKill(at=NOON, by="user:ada", run_id="r1"))
    assert (entry.action, entry.subject, entry.job_id) == ("run.kill", "run:r1", job.id)


ACCOUNT = Account(issuer="https://sso.example", subject="007")
ACCESS = [
    (PutToken(at=NOON, token=token(scopes=("run",))), "token.create", "token:ci", "scopes run"),
    (RotateToken(at=NOON, token_id="t1", sha256=SECRET), "token.rotate", "token:ci", "operator"),
    (RevokeToken(at=NOON, token_id="t1"), "token.revoke", "token:ci", ""),
    (
        PutUser(at=NOON, user=user(grants=(Grant(role="operator", tags=("a",)),)), expect_new=True),
        "user.create",
        "user:eve",
        "operator of a",
    ),
    (PutUser(at=NOON, user=user(role="operator")), "user.edit", "user:eve", "role operator"),
    (
        AdmitUser(at=NOON, name="zoe", account=ACCOUNT, role="viewer"),
        "user.admit",
        "user:zoe",
        "identity provider https://sso.example; role viewer",
    ),
    (
        ChangePassword(at=NOON, name="eve", known=user().password, password=SECRET),
        "user.password",
        "user:eve",
        "",
    ),
    (
        Reseal(at=NOON, key_id="k2", values=(Resealed(name="S", old=b"old", new=b"new"),)),
        "secret.reseal",
        "cluster",
        "1 values",
    ),
    (EndSessions(at=NOON, name="eve"), "session.end-all", "user:eve", ""),
    (EndAllSessions(at=NOON, session_key=b"k" * 32), "session.end-all", "cluster", ""),
    (RemoveUser(at=NOON, name="eve"), "user.remove", "user:eve", ""),
    (
        PutLink(at=NOON, link=Link(sha256=SECRET, purpose="signin", expires_at=at(60))),
        "link.create",
        "link:signin",
        "",
    ),
    (UseLink(at=NOON, sha256=SECRET), "link.use", "link", ""),
    (EndSession(at=NOON, session=SECRET, until=at(9)), "session.end", "session", ""),
    (PauseCluster(at=NOON, paused=True), "cluster.pause", "cluster", ""),
    (PauseCluster(at=NOON, paused=False), "cluster.resume", "cluster", ""),
    (FreezeNode(at=NOON, name="n1", seconds=7), "node.freeze", "node:n1", "7 s"),
    (DrainNode(at=NOON, name="n1", draining=True), "node.drain", "node:n1", ""),
    (
        SetLogLevel(at=NOON, name="n1", level="debug", until=at(9)),
        "node.log_level",
        "node:n1",
        "debug until 2026",
    ),
    (
        SetLogLevel(at=NOON, name="n1", level=""),
        "node.log_level",
        "node:n1",
        "reset to the configured log level",
    ),
    (
        SetDefaultRetention(at=NOON, retention=Retention(days=9)),
        "cluster.retention",
        "cluster",
        "days 9",
    ),
    (SetLabelLimits(at=NOON, limits={"gpu=a": 2}), "cluster.label-limits", "cluster", "gpu=a 2"),
    (PutCalendar(at=NOON, calendar=CalendarSpec(name="h")), "calendar.put", "calendar:h", ""),
    (
        PutView(at=NOON, view=SavedView(listing="jobs", name="v", query="state=failed")),
        "view.put",
        "view:jobs/v",
        "state=failed",
    ),
    (DeleteView(at=NOON, listing="jobs", name="v"), "view.delete", "view:jobs/v", ""),
    (DeleteCalendar(at=NOON, name="h"), "calendar.delete", "calendar:h", ""),
    (
        SetPublicUrl(at=NOON, url="https://x.example"),
        "cluster.public-url",
        "cluster",
        "https://x.example",
    ),
    (InitCluster(at=NOON, cluster_id="x", session_key=b"key"), "cluster.found", "cluster", "x"),
    (
        PutJoinToken(
            at=NOON,
            token=JoinToken(id="j1", key=SECRET, expires_at=at(60), created_at=NOON),
        ),
        "node.invite",
        "join-token:j1",
        "allowed uses 1; role auto",
    ),
    (
        AdmitNode(
            at=NOON, name="n9", http="http://n9:1", raft="n9:2", token_id="j1", request_sha256="x"
        ),
        "node.admit",
        "node:n9",
        "http://n9:1; by token j1",
    ),
    (
        PutSecret(
            at=NOON,
            secret=Secret(
                name="KEY", sealed=SECRET.encode(), key_id="k", updated_at=NOON, updated_by=""
            ),
        ),
        "secret.put",
        "secret:KEY",
        "for all jobs",
    ),
    (DeleteSecret(at=NOON, name="KEY", force=True), "secret.delete", "secret:KEY", "forced"),
    (RemoveNode(at=NOON, name="n3"), "node.remove", "node:n3", ""),
]


def test_access_and_cluster_commands_are_logged_without_their_secrets():
    cluster = Cluster()
    for command, action, subject, detail in ACCESS:
        entry = tell(cluster, command)
        assert (entry.action, entry.subject, entry.outcome) == (action, subject, "")
        assert detail in entry.detail
        assert SECRET not in str(entry)


def test_a_rejected_attempt_to_take_the_name_of_another_user_is_logged():
    cluster = Cluster()
    tell(cluster, PutUser(at=NOON, user=user()))
    entry = tell(cluster, AdmitUser(at=NOON, name="eve", account=ACCOUNT, role="admin"))
    assert (entry.subject, entry.detail) == ("user:eve", "identity provider https://sso.example")
    assert entry.outcome == "the user name 'eve' belongs to another account"


def test_what_the_machinery_decides_has_no_entry():
    cluster = Cluster()
    cluster.add_job()
    for command in (
        DecideTicks(at=NOON, term=1, jobs=()),
        MarkNodes(at=NOON, term=1, down=("n2",)),
        ClaimRuns(at=NOON, by="node:n1", node="n1", claims=()),
        FinishRuns(at=NOON, by="node:n1", node="n1", results=()),
        CloseLogs(at=NOON, by="node:n1", closures=()),
    ):
        assert tell(cluster, command) is None


def test_a_manually_resolved_lost_run_has_an_entry():
    result = RunResult(run_id="r1", attempt=1, state=RunState.FAILED, finished_at=NOON)
    command = FinishRuns(at=NOON, by="user:ada", node="n1", results=(result,))
    entry = tell(Cluster(), command)
    assert (entry.action, entry.subject, entry.detail) == ("run.resolve", "run:r1", "failed")


def test_a_command_without_its_own_text_is_still_logged():
    class CreateJoinToken(Command, frozen=True, kw_only=True, tag="CreateJoinToken"):
        name: str

    cluster = Cluster()
    command = CreateJoinToken(at=NOON, by="user:ada", name="n9")
    entry = audit_entry(cluster.state, 1, command, cluster.do(PauseCluster(at=NOON, paused=True)))
    assert (entry.action, entry.subject) == ("create-join-token", "n9")


def test_the_user_who_held_or_released_the_level_is_logged_though_the_command_is_the_clusters():
    cluster = Cluster()
    entries = [tell(cluster, ask(NOON, "user:ada")) for ask in (hold_level, release_level)]
    told = [(entry.by, entry.action, entry.subject) for entry in entries]
    assert told == [
        ("user:ada", "cluster.hold-level", "cluster"),
        ("user:ada", "cluster.release-level", "cluster"),
    ]
