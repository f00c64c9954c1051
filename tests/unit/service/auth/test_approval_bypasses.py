"""No caller gets a job with an approver to run without a second person, by any indirect way."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Grant, JobAddress, Token
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import Conflict, Forbidden
from croncord.features.backfills.service import BackfillService
from croncord.features.heartbeats.service import Body
from croncord.features.waiting.service import ReleaseService
from croncord.features.webhooks.service import WebhookService
from croncord.operations.auth import TokenRef, UserRef, UserUpdate
from croncord.operations.jobs import ChangesCheck, JobChanges, JobFields
from croncord.operations.runs import KillBody, RunKill, RunRef, RunRejection
from croncord.service import Caller
from croncord.service.auth.users import sha256
from croncord.service.jobs.test_runs import JobTestService
from croncord.service.runs.approvals import ApprovalService
from croncord.state.webhooks import PutJobAddress
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN, ADMIN_TOKEN, OPERATOR
from tests.support.builders import NOON

SECOND_ADMIN = Caller("user:cy", "admin", "")
DAILY = "10 12 * * *"
DUE = NOON + timedelta(minutes=10)
FILE = [{"file": "/srv/in/go"}]
AMOUNT = [{"name": "AMOUNT", "default": "1"}]


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        for name, role in (("ada", "admin"), ("cy", "admin"), ("bob", "operator")):
            await backend.add_user(name, role)
        yield backend


@pytest.fixture
async def ci(backend):
    return await token(backend, ADMIN, "ci", scopes=["run"])


async def token(backend, creator, name, **fields):
    made = await backend.services.users.create_token(creator, {"name": name, **fields})
    return await backend.services.access.authenticate_token(made.token, "")


async def revoke(backend, caller):
    await backend.services.users.revoke_token(ADMIN, TokenRef(id=caller.session.token))


def after(*names, on="success"):
    return [{"job": name, "on": on} for name in names]


def states(backend, name):
    return ["waits" if run.awaits_approval else str(run.state) for run in backend.runs(name)]


async def start(backend, caller, name, **fields):
    await backend.clock.advance(1)
    run = await backend.services.jobs.run(caller, name, **fields)
    await backend.schedule()
    return run.id


async def approve(backend, name, by=SECOND_ADMIN):
    await backend.services.get(ApprovalService).approve(by, RunRef(run=backend.runs(name)[-1].id))
    await backend.schedule()


async def ping(backend, job, key):
    async def read_body():
        return Body(b"", 0)

    job_id = backend.state.job_named(job).id
    await backend.pings.report(job_id, key, "", event="0", rid="", read_body=read_body)
    await backend.schedule()


async def ping_url(backend, caller, job):
    fields = {"name": "host", "purpose": "report"}
    made = await backend.webhooks.create(caller, job, fields, "")
    return made.url.rpartition("/")[2]


# Pings


@pytest.mark.parametrize(("approver", "is_operator_allowed"), [("none", True), ("admin", False)])
async def test_creating_a_ping_url_requires_permission_to_edit(
    backend, ci, approver, is_operator_allowed
):
    await backend.job("gate", approver=approver)
    with pytest.raises(Forbidden, match="edit scope"):
        await ping_url(backend, ci, "gate")
    if is_operator_allowed:
        await ping_url(backend, OPERATOR, "gate")
    else:
        with pytest.raises(Forbidden, match="only an admin can create a ping URL"):
            await ping_url(backend, OPERATOR, "gate")
    await backend.webhooks.create(ci, "gate", {"name": "webhook"}, "")


async def test_an_old_ping_url_of_a_run_token_works_only_while_the_job_has_no_approver(backend, ci):
    job, now = await backend.job("gate"), backend.clock.now()
    fields = {"id": "1", "name": "old", "sha256": sha256("key"), "purpose": "report"}
    made = JobAddress(**fields, created_at=now, created_by=ci.name)
    await backend.do(PutJobAddress(at=now, job_id=job.id, made=made))
    await ping(backend, "gate", "key")
    await backend.services.jobs.patch(ADMIN, "gate", {"approver": "operator"})
    with pytest.raises(Forbidden, match="the job requires approval"):
        await ping(backend, "gate", "key")
    assert states(backend, "gate") == ["succeeded"]


async def test_a_ping_does_not_count_as_an_approval_for_the_next_step(backend):
    await backend.job("gate", approver="admin")
    await backend.job("deploy", approver="admin", after=after("gate"))
    await ping(backend, "gate", await ping_url(backend, ADMIN, "gate"))
    assert states(backend, "deploy") == ["waits"]
    with pytest.raises(Forbidden):
        await approve(backend, "deploy", ADMIN)


# Kills


@pytest.mark.parametrize("ending", ["cancel", "reject", "expire", "no node"])
async def test_a_run_that_was_never_approved_is_skipped_and_starts_nothing(backend, ci, ending):
    target = {"every_node": True, "labels": {"none": "such"}} if ending == "no node" else {}
    await backend.job("gate", approver="admin", target=target)
    for on in ("success", "failure", "always"):
        await backend.job(on, after=after("gate", on=on))
    await backend.job("join", after=after("gate", on="always"), after_mode="all")
    run = await start(backend, ci, "gate")
    if ending == "cancel":
        await backend.services.runs.kill(ci, RunKill(run=run))
    elif ending == "reject":
        await backend.services.get(ApprovalService).reject(SECOND_ADMIN, RunRejection(run=run))
    await backend.wait(86400)
    assert states(backend, "gate") == ["skipped"]
    assert not any(backend.runs(name) for name in ("success", "failure", "always", "join"))


@pytest.mark.parametrize("ending", ["failure", "kill", "replacement"])
async def test_the_failure_handler_of_a_scheduled_run_waits_only_after_a_kill(backend, ci, ending):
    await backend.job("work", schedule=DAILY, overlap="replace")
    await backend.job("rollback", approver="admin", after=after("work", on="failure"))
    await backend.wait(600)
    if ending == "kill":
        await backend.services.runs.kill(ci, RunKill(run=backend.running("work")[0].id))
    elif ending == "replacement":
        await start(backend, ci, "work")
    await backend.end("work", "failed" if ending == "failure" else "killed")
    assert states(backend, "rollback") == ["running" if ending == "failure" else "waits"]


# Upstream jobs


@pytest.mark.parametrize("way", ["manual", "webhook", "backfill", "rerun", "resume", "schedule"])
async def test_a_step_waits_unless_a_schedule_started_its_workflow(backend, ci, way):
    services = backend.services
    await backend.job("build", schedule=DAILY)
    await backend.job("test", after=after("build"))
    if way in ("rerun", "resume"):
        await backend.wait(600)
        earlier = await backend.end("build", "failed")
    await backend.job("deploy", approver="admin", after=after("test"))
    if way == "manual":
        await start(backend, ci, "build")
    elif way == "webhook":
        made = await services.get(WebhookService).create(ci, "build", {"name": "push"}, "")
        webhook = await services.get(WebhookService).webhook(*made.url.split("/")[-2:], "")
        inputs = {"environment": {}, "parameters": {}, "files": {}, "idempotency_key": ""}
        await services.get(WebhookService).start(webhook, "", **inputs)
    elif way == "backfill":
        period = {"since": NOON - timedelta(days=1), "until": NOON}
        await services.get(BackfillService).start(ci, "build", **period, fire_dependents=True)
    elif way != "schedule":
        await getattr(services.reruns, way)(ci, earlier.id)
    await backend.wait(600 if way == "schedule" else 0)
    await backend.end_all()
    assert states(backend, "deploy") == ["succeeded" if way == "schedule" else "waits"]
    if way != "schedule":
        with pytest.raises(Forbidden, match="same person"):
            await approve(backend, "deploy", ADMIN)
        await approve(backend, "deploy")
        assert states(backend, "deploy") == ["running"]


async def test_a_step_that_is_added_during_a_manual_run_waits(backend, ci):
    await backend.job("build")
    await start(backend, ci, "build")
    await backend.job("deploy", approver="admin", after=after("build"))
    await backend.end_all()
    assert states(backend, "deploy") == ["waits"]


@pytest.mark.parametrize(
    ("gate", "deploy", "state"),
    [
        ({"approver": "admin"}, {"approver": "admin"}, "succeeded"),
        ({"approver": "admin"}, {"approver": "operator"}, "succeeded"),
        ({"approver": "operator"}, {"approver": "admin"}, "waits"),
        ({"approver": "admin"}, {"approver": "admin", "approve_in_workflow": True}, "waits"),
        ({"approver": "admin"}, {"approver": "admin", "parameters": AMOUNT}, "waits"),
        (
            {"approver": "admin", "parameters": AMOUNT},
            {"approver": "admin", "parameters": AMOUNT},
            "succeeded",
        ),
    ],
)
async def test_an_approval_covers_later_steps_with_its_role_and_inputs(
    backend, ci, gate, deploy, state
):
    await backend.job("build", parameters=AMOUNT)
    await backend.job("gate", after=after("build"), **gate)
    await backend.job("deploy", after=after("gate"), **deploy)
    await start(backend, ci, "build", parameters={"AMOUNT": "99999"})
    await backend.end_all()
    await approve(backend, "gate")
    await backend.end_all()
    assert states(backend, "deploy") == [state]


async def test_an_approval_does_not_cover_the_job_of_another_team(backend, ci):
    grants = (Grant(role="operator", tags=("a",)),)
    await backend.add_user("tim", "viewer", grants=grants)
    await backend.job("gate", approver="operator", tags=["a"])
    for team in "ab":
        await backend.job(team, approver="operator", tags=[team], after=after("gate"))
    await start(backend, ci, "gate")
    await approve(backend, "gate", Caller("user:tim", "viewer", "", grants=grants))
    await backend.end_all()
    assert (states(backend, "a"), states(backend, "b")) == (["succeeded"], ["waits"])


async def test_a_rerun_of_one_branch_does_not_reuse_the_approval_of_another(backend, ci):
    await backend.job("start")
    await backend.job("build", after=after("start"))
    await backend.job("gate", after=after("start"), approver="admin")
    await backend.job("deploy", after=after("gate", "build"), after_mode="all", approver="admin")
    await start(backend, ci, "start")
    await backend.end_all()
    await approve(backend, "gate")
    await backend.end_all()
    await backend.services.reruns.rerun(ci, backend.runs("build")[0].id)
    await backend.schedule()
    await backend.end_all()
    assert states(backend, "deploy") == ["succeeded", "waits"]


# Delayed runs


async def test_a_delayed_run_waits_for_an_approver_that_was_set_since(backend, ci):
    await backend.job("deploy")
    await start(backend, ci, "deploy", at=DUE.isoformat())
    await backend.services.jobs.patch(ADMIN, "deploy", {"approver": "admin", "script": "new\n"})
    await backend.wait(600)
    await backend.wait(7200)
    assert states(backend, "deploy") == ["waits"]
    assert [it.kind for it in backend.notifications("deploy")] == ["approval"]
    await approve(backend, "deploy")
    assert [run.job_version for run in backend.running("deploy")] == [2]


@pytest.mark.parametrize(("approver", "state"), [("operator", "running"), ("admin", "waits")])
async def test_an_approved_delayed_run_waits_again_only_for_a_higher_role(
    backend, ci, approver, state
):
    await backend.job("deploy", approver="operator")
    await start(backend, ci, "deploy", at=DUE.isoformat())
    await approve(backend, "deploy", OPERATOR)
    await backend.services.jobs.patch(ADMIN, "deploy", {"approver": approver, "script": "new\n"})
    await backend.wait(600)
    assert states(backend, "deploy") == [state]


@pytest.mark.parametrize(
    "cause",
    [
        "token:ci was revoked",
        "user:bob was removed",
        "user:bob is no longer an operator of the job",
    ],
)
async def test_a_delayed_run_is_skipped_if_its_requester_lost_access(backend, ci, cause):
    users = backend.services.users
    await backend.job("deploy")
    await backend.job("cleanup", after=after("deploy", on="always"))
    await start(backend, ci if "ci" in cause else OPERATOR, "deploy", at=DUE.isoformat())
    await backend.wait(1)
    if "revoked" in cause:
        await revoke(backend, ci)
        await token(backend, ADMIN, "ci", scopes=["run"])
    elif "removed" in cause:
        await users.remove_user(ADMIN, UserRef(name="bob"))
    else:
        await users.change_user(
            ADMIN, UserUpdate(name="bob", body={"grants": [{"role": "operator", "tags": ["b"]}]})
        )
    await backend.wait(600)
    (run,) = backend.runs("deploy")
    assert (run.state, run.reason) == (RunState.SKIPPED, Reason.PERMISSION_REVOKED)
    assert run.detail == cause
    assert [it.kind for it in backend.notifications("deploy")] == ["missed"]
    assert not backend.runs("cleanup")


@pytest.mark.parametrize("change", ["none", "job", "grant"])
async def test_the_variables_of_a_delayed_run_need_an_editor_when_it_is_due(backend, change):
    grant = Grant(role="operator", tags=("a",), run_as=("web",))
    await backend.add_user("tim", "viewer", grants=(grant,))
    tim = Caller("user:tim", "viewer", "", grants=(grant,))
    await backend.job("deploy", tags=["a"], user="web", parameters=AMOUNT, overlap="allow")
    for variables in ({"BASH_ENV": "$(id)"}, {"AMOUNT": "2", "WEBHOOK_EVENT": "push"}):
        await start(backend, tim, "deploy", environment=variables, at=DUE.isoformat())
    if change == "job":
        await backend.services.jobs.patch(ADMIN, "deploy", {"user": "root"})
    elif change == "grant":
        grants = [{"role": "operator", "tags": ["a"], "run_as": ["other"]}]
        await backend.services.users.change_user(
            ADMIN, UserUpdate(name="tim", body={"grants": grants})
        )
    await backend.wait(600)
    plain, with_code = sorted(backend.runs("deploy"), key=lambda it: "BASH_ENV" in it.environment)
    assert plain.state is RunState.RUNNING
    assert with_code.reason is (None if change == "none" else Reason.PERMISSION_REVOKED)
    assert change == "none" or with_code.detail == "user:tim is no longer allowed to set BASH_ENV"


async def test_a_token_cannot_request_a_run_for_after_its_expiry(backend):
    await backend.job("deploy")
    brief = await token(backend, ADMIN, "brief", scopes=["run"], expires_at=DUE.isoformat())
    with pytest.raises(Conflict, match="expires before the run is due"):
        await start(backend, brief, "deploy", at=DUE.isoformat())


# The second person


@pytest.mark.parametrize("way", ["own token", "two tokens", "revoked chain", "rotated", "local"])
async def test_a_token_counts_as_its_creator(backend, way):
    access = backend.services.access
    await backend.job("deploy", approver="admin")
    requester, approver = ADMIN, await token(backend, ADMIN, "second", role="admin")
    if way == "two tokens":
        requester = await token(backend, ADMIN, "ci", scopes=["run"])
    elif way == "revoked chain":
        middle = await token(backend, approver, "middle", role="admin")
        requester, approver = await token(backend, middle, "ci", scopes=["run"]), ADMIN
        await revoke(backend, middle)
    elif way == "rotated":
        theirs = await token(backend, SECOND_ADMIN, "theirs", role="admin")
        rotated = await backend.services.users.rotate_token(
            ADMIN, TokenRef(id=theirs.session.token)
        )
        approver = await access.authenticate_token(rotated.token, "")
    elif way == "local":
        requester = await access.authenticate_token(ADMIN_TOKEN, "")
        approver = await token(backend, requester, "third", role="admin")
    run = await start(backend, requester, "deploy")
    if way == "revoked chain":
        await revoke(backend, requester)
    assert not backend.services.get(ApprovalService).may_approve(approver, run)
    with pytest.raises(Forbidden, match="same person"):
        await approve(backend, "deploy", approver)
    await approve(backend, "deploy")
    assert states(backend, "deploy") == ["running"]


async def test_stored_tokens_with_only_a_creator_count_as_their_creators(backend):
    await backend.job("deploy", approver="operator")
    for name, creator in (("first", ADMIN.name), ("second", "token:first")):
        backend.state.tokens[name] = Token(
            id=name, name=name, role="admin", sha256="", created_at=NOON, created_by=creator
        )
    await start(backend, Caller("token:second", "admin", ""), "deploy")
    with pytest.raises(Forbidden, match="same person"):
        await approve(backend, "deploy", ADMIN)


@pytest.mark.parametrize(
    ("approver", "fields", "is_allowed"),
    [
        ("operator", {"scopes": ["run"]}, False),
        ("operator", {"scopes": ["run", "edit"]}, False),
        ("operator", {"scopes": ["approve"]}, True),
        ("operator", {"role": "operator"}, True),
        ("admin", {"scopes": ["approve"]}, False),
        ("admin", {"role": "admin", "scopes": ["run"]}, False),
        ("admin", {"role": "admin", "scopes": ["approve"]}, True),
    ],
)
async def test_a_token_needs_the_role_and_the_scope_to_approve(
    backend, approver, fields, is_allowed
):
    await backend.job("deploy", approver=approver)
    run = await start(backend, OPERATOR, "deploy")
    caller = await token(backend, ADMIN, "bot", **fields)
    assert backend.services.get(ApprovalService).may_approve(caller, run) == is_allowed
    if is_allowed:
        await approve(backend, "deploy", caller)
    else:
        with pytest.raises(Forbidden):
            await approve(backend, "deploy", caller)
    assert states(backend, "deploy") == ["running" if is_allowed else "waits"]


async def test_a_waiting_run_needs_an_admin_once_the_job_does(backend, ci):
    await backend.job("deploy", approver="operator")
    await start(backend, ci, "deploy")
    await backend.services.jobs.patch(ADMIN, "deploy", {"approver": "admin"})
    with pytest.raises(Forbidden, match="only an admin"):
        await approve(backend, "deploy", OPERATOR)


# Edits and test runs


@pytest.mark.parametrize(
    "change",
    [{"approver": None}, {"approver": "operator"}, {"script": "id\n"}, {"schedule": "* * * * *"}],
)
async def test_only_admins_change_a_job_that_admins_approve(backend, change):
    jobs = backend.services.jobs
    await backend.job("deploy", approver="admin")
    with pytest.raises(Forbidden, match=f"only an admin can change its {next(iter(change))}"):
        await jobs.patch(OPERATOR, "deploy", change)
    pipeline = await token(backend, ADMIN, "pipeline", role="admin", scopes=["edit"])
    await jobs.patch(pipeline, "deploy", change)


async def test_an_operator_can_describe_but_not_restore_or_delete_such_a_job(backend):
    jobs = backend.services.jobs
    await backend.job("deploy")
    await jobs.patch(ADMIN, "deploy", {"approver": "admin"})
    for action in (jobs.restore(OPERATOR, "deploy", 1), jobs.delete(OPERATOR, "deploy")):
        with pytest.raises(Forbidden, match="only an admin"):
            await action
    job = await jobs.patch(OPERATOR, "deploy", {"description": "Ships the release"})
    fields = {"name": "deploy", "script": "true\n", "approver": "admin"}
    changes = JobChanges(save=(fields, fields | {"script": "id\n"}))
    assert [
        it.status for it in (await jobs.checks.changes(OPERATOR, ChangesCheck(body=changes))).items
    ] == [None, 403]
    report = await jobs.checks.validate(
        OPERATOR, JobFields(body=fields | {"id": job.id, "script": "id\n"})
    )
    assert [it.field for it in report.errors] == ["approver"]


async def test_a_job_that_requires_approval_has_no_test_runs(backend):
    job = await backend.job("deploy", approver="operator")
    for fields in ({"name": "deploy"}, {"id": job.id, "name": "other"}):
        with pytest.raises(Conflict, match="its runs require approval"):
            await backend.services.get(JobTestService).start(ADMIN, {"script": "true\n", **fields})


async def release(backend, name, by):
    await backend.services.get(ReleaseService).release(by, RunRef(run=backend.runs(name)[-1].id))
    await backend.schedule()


@pytest.mark.parametrize("role", ["operator", "admin"])
async def test_only_an_approver_releases_a_waiting_run(backend, ci, role):
    await backend.job("pay", schedule=DAILY, approver=role, wait_for=FILE)
    await backend.wait(600)
    denied, allowed = (ci, OPERATOR) if role == "operator" else (OPERATOR, ADMIN)
    with pytest.raises(Forbidden, match="approve"):
        await release(backend, "pay", denied)
    await release(backend, "pay", allowed)
    assert states(backend, "pay") == ["running"]


async def test_a_requester_cannot_drop_the_conditions_of_an_approved_run(backend):
    await backend.job("pay", approver="operator", wait_for=FILE)
    await start(backend, OPERATOR, "pay")
    await approve(backend, "pay")
    with pytest.raises(Forbidden):
        await release(backend, "pay", OPERATOR)
    await release(backend, "pay", ADMIN)
    assert states(backend, "pay") == ["running"]


@pytest.mark.parametrize("items", [[], ["eu", "us"]])
async def test_a_step_waits_after_the_release_of_a_scheduled_run(backend, ci, items):
    await backend.job("load", schedule=DAILY, wait_for=FILE, for_each={"items": items})
    await backend.job("pay", approver="admin", after=after("load"))
    await backend.wait(600)
    await release(backend, "load", ci)
    await backend.end_all()
    assert states(backend, "pay") == ["waits"]


@pytest.mark.parametrize("is_whole_group", [True, False])
async def test_a_failure_handler_waits_after_a_kill_in_a_group(backend, ci, is_whole_group):
    rollout = {"batch": 1, "max_failures": 1}
    await backend.job("load", schedule=DAILY, for_each={"items": [*"abc"]}, rollout=rollout)
    await backend.job("undo", approver="admin", after=after("load", on="failure"))
    await backend.wait(600)
    await backend.end("load", "failed")
    last = next(it for it in backend.runs("load") if it.item == "c")
    await backend.services.runs.kill(ci, RunKill(run=last.id, body=KillBody(group=is_whole_group)))
    await backend.end_all()
    assert states(backend, "undo") == ["waits"]


async def test_resuming_an_after_end_job_does_not_start_it_early(backend, ci):
    await backend.job("pay", schedule="@after-end 1h", approver="admin")
    await backend.wait(1)
    await backend.end("pay")
    await backend.services.jobs.pause(ci, "pay")
    await backend.services.jobs.resume(ci, "pay")
    await backend.wait(1)
    assert states(backend, "pay") == ["succeeded"]
    await backend.wait(3600)
    assert states(backend, "pay") == ["succeeded", "running"]


async def test_the_approver_sees_the_business_date_and_that_the_run_does_not_wait(backend, ci):
    await backend.job("pay", approver="admin", wait_for=FILE)
    await start(backend, ci, "pay", business_date="2026-01-30", wait_for=False)
    assert backend.notifications("pay")[0].detail.splitlines()[1:] == [
        "Its business date is 2026-01-30.",
        "It does not wait for the job's wait_for conditions.",
    ]
