"""Approvals: workflows, kills, delayed runs and the owners of tokens."""

from croncord.domain.auth.credentials import Grant, JobAddress, Token, User
from croncord.domain.model import Dependency, Parameter, Target, WaitCondition
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.auth.tokens import PutToken, RevokeToken, RotateToken
from croncord.state.auth.users import PutUser
from croncord.state.heartbeats import RecordPing
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.webhooks import PutJobAddress
from tests.recording.scene import MINUTE, Scene, scene
from tests.recording.scenes_of_edge_cases import add_requester
from tests.recording.scenes_of_notifications import listened


def _active(cluster: Scene, name: str) -> Run:
    return cluster.state.runs_of_job(f"id-{name}")[0]


def _token(cluster: Scene, name: str, by: str) -> None:
    token = Token(
        id=name, name=name, role="admin", sha256=name, created_at=cluster.now, created_by=by
    )
    cluster.do(PutToken, token=token, by=by)


@scene
def an_approval_covers_some_later_steps() -> Scene:
    """Not those with a higher role, another team's tag, or an input that the approver did not see."""
    cluster = Scene()
    grants = (Grant(role="operator", tags=("a",)),)
    user = User(name="tim", role="viewer", password="", created_at=cluster.now, grants=grants)
    cluster.do(PutUser, user=user)
    amount = (Parameter(name="AMOUNT"),)
    build = cluster.job("build", parameters=amount)
    cluster.job("gate", approver="operator", tags=("a",), after=(Dependency(job="build"),))
    covered = {"approver": "operator", "tags": ("a",), "after": (Dependency(job="gate"),)}
    for name, fields in {
        "covered": {},
        "join": {"after_mode": "all"},
        "role": {"approver": "admin"},
        "team": {"tags": ("b",)},
        "input": {"parameters": amount},
    }.items():
        cluster.job(name, **covered | fields)
    cluster.finish(cluster.start(cluster.run(build, environment={"AMOUNT": "9"})))
    cluster.do(DecideApproval, by="user:tim", run_id=_active(cluster, "gate").id, is_approved=True)
    cluster.finish(cluster.start(_active(cluster, "gate")))
    return cluster


@scene
def kills_and_pings_start_no_step_without_approval() -> Scene:
    """A canceled request is skipped; after a ping or the kill of a scheduled run, the next step waits."""
    cluster = Scene()
    gate = cluster.job("gate", approver="admin")
    cluster.job("deploy", approver="admin", after=(Dependency(job="gate", on="always"),))
    cluster.do(RequestKill, run_id=cluster.run(gate).id)
    scheduled = cluster.claim(cluster.tick(gate, "n2"))
    cluster.do(RequestKill, run_id=scheduled.id)
    cluster.finish(scheduled, RunState.KILLED)
    made = JobAddress(
        id="1", name="a", sha256="", created_at=cluster.now, created_by="user:ada", purpose="report"
    )
    cluster.do(PutJobAddress, job_id=gate.id, made=made)
    cluster.do(RecordPing, job_id=gate.id, address_id="1", by="address:a", event="success")
    nowhere = Target(every_node=True, labels={"no": "such"})
    cluster.run(cluster.job("nowhere", approver="admin", target=nowhere))
    return cluster


@scene
def delayed_runs_are_checked_when_due() -> Scene:
    """One waits for an approver that was set since, and one has lost its token."""
    cluster = Scene()
    job, runs = cluster.job("deploy"), []
    for name in ("kept", "revoked"):
        _token(cluster, name, "user:ada")
        runs.append(cluster.run(job, name, by=f"token:{name}", run_at=cluster.now + MINUTE))
    cluster.do(RevokeToken, token_id="revoked")
    cluster.job("deploy", approver="admin")
    cluster.wait(60)
    cluster.do(BeginLaterRuns, run_ids=tuple(run.id for run in runs))
    return cluster


@scene
def the_variables_of_delayed_runs_are_checked_when_due() -> Scene:
    """After the job got a user outside the requester's grant, only the run without variables starts."""
    cluster = Scene()
    grants = (Grant(role="operator", tags=("a",), run_as=("web",)),)
    user = User(name="tim", role="viewer", password="", created_at=cluster.now, grants=grants)
    cluster.do(PutUser, user=user)
    job, due = cluster.job("deploy", tags=("a",), user="web"), cluster.now + MINUTE
    runs = [
        cluster.run(job, key, by="user:tim", run_at=due, environment=variables)
        for key, variables in (("plain", {}), ("code", {"BASH_ENV": "$(id)"}))
    ]
    cluster.job("deploy", tags=("a",), user="root")
    cluster.wait(60)
    cluster.do(BeginLaterRuns, run_ids=tuple(run.id for run in runs))
    return cluster


@scene
def a_token_counts_as_its_owners() -> Scene:
    """Neither the creator at the end of a chain nor the admin who rotated the token can approve."""
    cluster = Scene()
    _token(cluster, "first", "user:ada")
    _token(cluster, "second", "token:first")
    cluster.do(RevokeToken, token_id="first")
    cluster.do(RotateToken, by="user:bob", token_id="second", sha256="new", prefix="")
    run = cluster.run(cluster.job("deploy", approver="admin"), by="token:second")
    for name in ("ada", "bob", "cy"):
        cluster.do(DecideApproval, by=f"user:{name}", run_id=run.id, is_approved=True)
    return cluster


@scene
def a_delayed_run_with_a_removed_parameter_asks_for_no_approval() -> Scene:
    cluster = Scene()
    add_requester(cluster)
    job = cluster.job("deploy", parameters=(Parameter(name="AMOUNT"),))
    run = cluster.run(job, run_at=cluster.now + MINUTE, environment={"AMOUNT": "9"})
    cluster.job("deploy", approver="admin")
    cluster.wait(60)
    [row] = cluster.do(BeginLaterRuns, run_ids=(run.id,)).rows
    assert (row.state, row.reason) == (RunState.SKIPPED, Reason.START_FAILED)
    return cluster


@scene
def an_approval_request_lists_its_options_and_its_first_inputs() -> Scene:
    cluster = listened("chat")
    job = cluster.job("deploy", approver="admin", wait_for=(WaitCondition(file="/in/a"),))
    variables = {f"V{number}": "1" for number in range(42)}
    cluster.run(job, environment=variables, business_date=cluster.now.date(), is_released=True)
    [delivery] = cluster.state.deliveries.values()
    assert delivery.notice.detail.endswith("and 2 more; see the run's page")
    return cluster
