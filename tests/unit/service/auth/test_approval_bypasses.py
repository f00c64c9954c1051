"""No caller gets a job with an approver to run without a second person, by any indirect way."""

from datetime import timedelta

import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN, ADMIN_TOKEN, OPERATOR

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
from croncord.state.webhooks import PutJobAddress

SECOND_ADMIN = Caller("user:cy", "admin", "")
DAILY = "10 12 * * *"
DUE = NOON + timedelta(minutes=10)
FILE = [{"file": "/srv/in/go"}]
AMOUNT = [{"name": "AMOUNT", "default": "1"}]


@pytest.fixture
async def office():
    async with planned_office() as office:
        for name, role in (("ada", "admin"), ("cy", "admin"), ("bob", "operator")):
            await office.add_user(name, role)
        yield office


@pytest.fixture
async def ci(office):
    return await token(office, ADMIN, "ci", scopes=["run"])


async def token(office, creator, name, **fields):
    made = await office.services.users.create_token(creator, {"name": name, **fields})
    return await office.services.access.authenticate_token(made.token, "")


async def revoke(office, caller):
    await office.services.users.revoke_token(ADMIN, TokenRef(id=caller.session.token))


def after(*names, on="success"):
    return [{"job": name, "on": on} for name in names]


def states(office, name):
    return ["waits" if run.awaits_approval else str(run.state) for run in office.runs(name)]


async def start(office, caller, name, **fields):
    await office.clock.advance(1)
    run = await office.services.jobs.run(caller, name, **fields)
    await office.schedule()
    return run.id


async def approve(office, name, by=SECOND_ADMIN):
    await office.services.approvals.approve(by, RunRef(run=office.runs(name)[-1].id))
    await office.schedule()


async def ping(office, job, key):
    async def read_body():
        return Body(b"", 0)

    job_id = office.state.job_named(job).id
    await office.pings.report(job_id, key, "", event="0", rid="", read_body=read_body)
    await office.schedule()


async def ping_url(office, caller, job):
    fields = {"name": "host", "purpose": "report"}
    made = await office.webhooks.create(caller, job, fields, "")
    return made.url.rpartition("/")[2]


# Pings


@pytest.mark.parametrize(("approver", "is_operator_allowed"), [("none", True), ("admin", False)])
async def test_creating_a_ping_url_requires_permission_to_edit(
    office, ci, approver, is_operator_allowed
):
    await office.job("gate", approver=approver)
    with pytest.raises(Forbidden, match="edit scope"):
        await ping_url(office, ci, "gate")
    if is_operator_allowed:
        await ping_url(office, OPERATOR, "gate")
    else:
        with pytest.raises(Forbidden, match="only an admin can create a ping URL"):
            await ping_url(office, OPERATOR, "gate")
    await office.webhooks.create(ci, "gate", {"name": "webhook"}, "")


async def test_an_old_ping_url_of_a_run_token_works_only_while_the_job_has_no_approver(office, ci):
    job, now = await office.job("gate"), office.clock.now()
    fields = {"id": "1", "name": "old", "sha256": sha256("key"), "purpose": "report"}
    made = JobAddress(**fields, created_at=now, created_by=ci.name)
    await office.do(PutJobAddress(at=now, job_id=job.id, made=made))
    await ping(office, "gate", "key")
    await office.services.jobs.patch(ADMIN, "gate", {"approver": "operator"})
    with pytest.raises(Forbidden, match="the job requires approval"):
        await ping(office, "gate", "key")
    assert states(office, "gate") == ["succeeded"]


async def test_a_ping_does_not_count_as_an_approval_for_the_next_step(office):
    await office.job("gate", approver="admin")
    await office.job("deploy", approver="admin", after=after("gate"))
    await ping(office, "gate", await ping_url(office, ADMIN, "gate"))
    assert states(office, "deploy") == ["waits"]
    with pytest.raises(Forbidden):
        await approve(office, "deploy", ADMIN)


# Kills


@pytest.mark.parametrize("ending", ["cancel", "reject", "expire", "no node"])
async def test_a_run_that_was_never_approved_is_skipped_and_starts_nothing(office, ci, ending):
    target = {"every_node": True, "labels": {"none": "such"}} if ending == "no node" else {}
    await office.job("gate", approver="admin", target=target)
    for on in ("success", "failure", "always"):
        await office.job(on, after=after("gate", on=on))
    await office.job("join", after=after("gate", on="always"), after_mode="all")
    run = await start(office, ci, "gate")
    if ending == "cancel":
        await office.services.runs.kill(ci, RunKill(run=run))
    elif ending == "reject":
        await office.services.approvals.reject(SECOND_ADMIN, RunRejection(run=run))
    await office.wait(86400)
    assert states(office, "gate") == ["skipped"]
    assert not any(office.runs(name) for name in ("success", "failure", "always", "join"))


@pytest.mark.parametrize("ending", ["failure", "kill", "replacement"])
async def test_the_failure_handler_of_a_scheduled_run_waits_only_after_a_kill(office, ci, ending):
    await office.job("work", schedule=DAILY, overlap="replace")
    await office.job("rollback", approver="admin", after=after("work", on="failure"))
    await office.wait(600)
    if ending == "kill":
        await office.services.runs.kill(ci, RunKill(run=office.running("work")[0].id))
    elif ending == "replacement":
        await start(office, ci, "work")
    await office.end("work", "failed" if ending == "failure" else "killed")
    assert states(office, "rollback") == ["running" if ending == "failure" else "waits"]


# Upstream jobs


@pytest.mark.parametrize("way", ["manual", "webhook", "backfill", "rerun", "resume", "schedule"])
async def test_a_step_waits_unless_a_schedule_started_its_workflow(office, ci, way):
    services = office.services
    await office.job("build", schedule=DAILY)
    await office.job("test", after=after("build"))
    if way in ("rerun", "resume"):
        await office.wait(600)
        earlier = await office.end("build", "failed")
    await office.job("deploy", approver="admin", after=after("test"))
    if way == "manual":
        await start(office, ci, "build")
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
    await office.wait(600 if way == "schedule" else 0)
    await office.end_all()
    assert states(office, "deploy") == ["succeeded" if way == "schedule" else "waits"]
    if way != "schedule":
        with pytest.raises(Forbidden, match="same person"):
            await approve(office, "deploy", ADMIN)
        await approve(office, "deploy")
        assert states(office, "deploy") == ["running"]


async def test_a_step_that_is_added_during_a_manual_run_waits(office, ci):
    await office.job("build")
    await start(office, ci, "build")
    await office.job("deploy", approver="admin", after=after("build"))
    await office.end_all()
    assert states(office, "deploy") == ["waits"]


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
    office, ci, gate, deploy, state
):
    await office.job("build", parameters=AMOUNT)
    await office.job("gate", after=after("build"), **gate)
    await office.job("deploy", after=after("gate"), **deploy)
    await start(office, ci, "build", parameters={"AMOUNT": "99999"})
    await office.end_all()
    await approve(office, "gate")
    await office.end_all()
    assert states(office, "deploy") == [state]


async def test_an_approval_does_not_cover_the_job_of_another_team(office, ci):
    grants = (Grant(role="operator", tags=("a",)),)
    await office.add_user("tim", "viewer", grants=grants)
    await office.job("gate", approver="operator", tags=["a"])
    for team in "ab":
        await office.job(team, approver="operator", tags=[team], after=after("gate"))
    await start(office, ci, "gate")
    await approve(office, "gate", Caller("user:tim", "viewer", "", grants=grants))
    await office.end_all()
    assert (states(office, "a"), states(office, "b")) == (["succeeded"], ["waits"])


async def test_a_rerun_of_one_branch_does_not_reuse_the_approval_of_another(office, ci):
    await office.job("start")
    await office.job("build", after=after("start"))
    await office.job("gate", after=after("start"), approver="admin")
    await office.job("deploy", after=after("gate", "build"), after_mode="all", approver="admin")
    await start(office, ci, "start")
    await office.end_all()
    await approve(office, "gate")
    await office.end_all()
    await office.services.reruns.rerun(ci, office.runs("build")[0].id)
    await office.schedule()
    await office.end_all()
    assert states(office, "deploy") == ["succeeded", "waits"]


# Delayed runs


async def test_a_delayed_run_waits_for_an_approver_that_was_set_since(office, ci):
    await office.job("deploy")
    await start(office, ci, "deploy", at=DUE.isoformat())
    await office.services.jobs.patch(ADMIN, "deploy", {"approver": "admin", "script": "new\n"})
    await office.wait(600)
    await office.wait(7200)
    assert states(office, "deploy") == ["waits"]
    assert [it.kind for it in office.notifications("deploy")] == ["approval"]
    await approve(office, "deploy")
    assert [run.job_version for run in office.running("deploy")] == [2]


@pytest.mark.parametrize(("approver", "state"), [("operator", "running"), ("admin", "waits")])
async def test_an_approved_delayed_run_waits_again_only_for_a_higher_role(
    office, ci, approver, state
):
    await office.job("deploy", approver="operator")
    await start(office, ci, "deploy", at=DUE.isoformat())
    await approve(office, "deploy", OPERATOR)
    await office.services.jobs.patch(ADMIN, "deploy", {"approver": approver, "script": "new\n"})
    await office.wait(600)
    assert states(office, "deploy") == [state]


@pytest.mark.parametrize(
    "cause",
    [
        "token:ci was revoked",
        "user:bob was removed",
        "user:bob is no longer an operator of the job",
    ],
)
async def test_a_delayed_run_is_skipped_if_its_requester_lost_access(office, ci, cause):
    users = office.services.users
    await office.job("deploy")
    await office.job("cleanup", after=after("deploy", on="always"))
    await start(office, ci if "ci" in cause else OPERATOR, "deploy", at=DUE.isoformat())
    await office.wait(1)
    if "revoked" in cause:
        await revoke(office, ci)
        await token(office, ADMIN, "ci", scopes=["run"])
    elif "removed" in cause:
        await users.remove_user(ADMIN, UserRef(name="bob"))
    else:
        await users.change_user(
            ADMIN, UserUpdate(name="bob", body={"grants": [{"role": "operator", "tags": ["b"]}]})
        )
    await office.wait(600)
    (run,) = office.runs("deploy")
    assert (run.state, run.reason) == (RunState.SKIPPED, Reason.PERMISSION_REVOKED)
    assert run.detail == cause
    assert [it.kind for it in office.notifications("deploy")] == ["missed"]
    assert not office.runs("cleanup")


@pytest.mark.parametrize("change", ["none", "job", "grant"])
async def test_the_variables_of_a_delayed_run_need_an_editor_when_it_is_due(office, change):
    grant = Grant(role="operator", tags=("a",), run_as=("web",))
    await office.add_user("tim", "viewer", grants=(grant,))
    tim = Caller("user:tim", "viewer", "", grants=(grant,))
    await office.job("deploy", tags=["a"], user="web", parameters=AMOUNT, overlap="allow")
    for variables in ({"BASH_ENV": "$(id)"}, {"AMOUNT": "2", "WEBHOOK_EVENT": "push"}):
        await start(office, tim, "deploy", environment=variables, at=DUE.isoformat())
    if change == "job":
        await office.services.jobs.patch(ADMIN, "deploy", {"user": "root"})
    elif change == "grant":
        grants = [{"role": "operator", "tags": ["a"], "run_as": ["other"]}]
        await office.services.users.change_user(
            ADMIN, UserUpdate(name="tim", body={"grants": grants})
        )
    await office.wait(600)
    plain, with_code = sorted(office.runs("deploy"), key=lambda it: "BASH_ENV" in it.environment)
    assert plain.state is RunState.RUNNING
    assert with_code.reason is (None if change == "none" else Reason.PERMISSION_REVOKED)
    assert change == "none" or with_code.detail == "user:tim is no longer allowed to set BASH_ENV"


async def test_a_token_cannot_request_a_run_for_after_its_expiry(office):
    await office.job("deploy")
    brief = await token(office, ADMIN, "brief", scopes=["run"], expires_at=DUE.isoformat())
    with pytest.raises(Conflict, match="expires before the run is due"):
        await start(office, brief, "deploy", at=DUE.isoformat())


# The second person


@pytest.mark.parametrize("way", ["own token", "two tokens", "revoked chain", "rotated", "local"])
async def test_a_token_counts_as_its_creator(office, way):
    access = office.services.access
    await office.job("deploy", approver="admin")
    requester, approver = ADMIN, await token(office, ADMIN, "second", role="admin")
    if way == "two tokens":
        requester = await token(office, ADMIN, "ci", scopes=["run"])
    elif way == "revoked chain":
        middle = await token(office, approver, "middle", role="admin")
        requester, approver = await token(office, middle, "ci", scopes=["run"]), ADMIN
        await revoke(office, middle)
    elif way == "rotated":
        theirs = await token(office, SECOND_ADMIN, "theirs", role="admin")
        rotated = await office.services.users.rotate_token(ADMIN, TokenRef(id=theirs.session.token))
        approver = await access.authenticate_token(rotated.token, "")
    elif way == "local":
        requester = await access.authenticate_token(ADMIN_TOKEN, "")
        approver = await token(office, requester, "third", role="admin")
    run = await start(office, requester, "deploy")
    if way == "revoked chain":
        await revoke(office, requester)
    assert not office.services.approvals.may_approve(approver, run)
    with pytest.raises(Forbidden, match="same person"):
        await approve(office, "deploy", approver)
    await approve(office, "deploy")
    assert states(office, "deploy") == ["running"]


async def test_tokens_from_before_the_upgrade_count_as_their_creators(office):
    await office.job("deploy", approver="operator")
    for name, creator in (("first", ADMIN.name), ("second", "token:first")):
        office.state.tokens[name] = Token(
            id=name, name=name, role="admin", sha256="", created_at=NOON, created_by=creator
        )
    await start(office, Caller("token:second", "admin", ""), "deploy")
    with pytest.raises(Forbidden, match="same person"):
        await approve(office, "deploy", ADMIN)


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
    office, approver, fields, is_allowed
):
    await office.job("deploy", approver=approver)
    run = await start(office, OPERATOR, "deploy")
    caller = await token(office, ADMIN, "bot", **fields)
    assert office.services.approvals.may_approve(caller, run) == is_allowed
    if is_allowed:
        await approve(office, "deploy", caller)
    else:
        with pytest.raises(Forbidden):
            await approve(office, "deploy", caller)
    assert states(office, "deploy") == ["running" if is_allowed else "waits"]


async def test_a_waiting_run_needs_an_admin_once_the_job_does(office, ci):
    await office.job("deploy", approver="operator")
    await start(office, ci, "deploy")
    await office.services.jobs.patch(ADMIN, "deploy", {"approver": "admin"})
    with pytest.raises(Forbidden, match="only an admin"):
        await approve(office, "deploy", OPERATOR)


# Edits and test runs


@pytest.mark.parametrize(
    "change",
    [{"approver": None}, {"approver": "operator"}, {"script": "id\n"}, {"schedule": "* * * * *"}],
)
async def test_only_admins_change_a_job_that_admins_approve(office, change):
    jobs = office.services.jobs
    await office.job("deploy", approver="admin")
    with pytest.raises(Forbidden, match=f"only an admin can change its {next(iter(change))}"):
        await jobs.patch(OPERATOR, "deploy", change)
    pipeline = await token(office, ADMIN, "pipeline", role="admin", scopes=["edit"])
    await jobs.patch(pipeline, "deploy", change)


async def test_an_operator_can_describe_but_not_restore_or_delete_such_a_job(office):
    jobs = office.services.jobs
    await office.job("deploy")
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


async def test_a_job_that_requires_approval_has_no_test_runs(office):
    job = await office.job("deploy", approver="operator")
    for fields in ({"name": "deploy"}, {"id": job.id, "name": "other"}):
        with pytest.raises(Conflict, match="its runs require approval"):
            await office.services.trials.start(ADMIN, {"script": "true\n", **fields})


async def release(office, name, by):
    await office.services.get(ReleaseService).release(by, RunRef(run=office.runs(name)[-1].id))
    await office.schedule()


@pytest.mark.parametrize("role", ["operator", "admin"])
async def test_only_an_approver_releases_a_waiting_run(office, ci, role):
    await office.job("pay", schedule=DAILY, approver=role, wait_for=FILE)
    await office.wait(600)
    denied, allowed = (ci, OPERATOR) if role == "operator" else (OPERATOR, ADMIN)
    with pytest.raises(Forbidden, match="approve"):
        await release(office, "pay", denied)
    await release(office, "pay", allowed)
    assert states(office, "pay") == ["running"]


async def test_a_requester_cannot_drop_the_conditions_of_an_approved_run(office):
    await office.job("pay", approver="operator", wait_for=FILE)
    await start(office, OPERATOR, "pay")
    await approve(office, "pay")
    with pytest.raises(Forbidden):
        await release(office, "pay", OPERATOR)
    await release(office, "pay", ADMIN)
    assert states(office, "pay") == ["running"]


@pytest.mark.parametrize("items", [[], ["eu", "us"]])
async def test_a_step_waits_after_the_release_of_a_scheduled_run(office, ci, items):
    await office.job("load", schedule=DAILY, wait_for=FILE, for_each={"items": items})
    await office.job("pay", approver="admin", after=after("load"))
    await office.wait(600)
    await release(office, "load", ci)
    await office.end_all()
    assert states(office, "pay") == ["waits"]


@pytest.mark.parametrize("is_whole_group", [True, False])
async def test_a_failure_handler_waits_after_a_kill_in_a_group(office, ci, is_whole_group):
    rollout = {"batch": 1, "max_failures": 1}
    await office.job("load", schedule=DAILY, for_each={"items": [*"abc"]}, rollout=rollout)
    await office.job("undo", approver="admin", after=after("load", on="failure"))
    await office.wait(600)
    await office.end("load", "failed")
    last = next(it for it in office.runs("load") if it.item == "c")
    await office.services.runs.kill(ci, RunKill(run=last.id, body=KillBody(group=is_whole_group)))
    await office.end_all()
    assert states(office, "undo") == ["waits"]


async def test_resuming_an_after_end_job_does_not_start_it_early(office, ci):
    await office.job("pay", schedule="@after-end 1h", approver="admin")
    await office.wait(1)
    await office.end("pay")
    await office.services.jobs.pause(ci, "pay")
    await office.services.jobs.resume(ci, "pay")
    await office.wait(1)
    assert states(office, "pay") == ["succeeded"]
    await office.wait(3600)
    assert states(office, "pay") == ["succeeded", "running"]


async def test_the_approver_is_told_the_business_date_and_that_the_run_does_not_wait(office, ci):
    await office.job("pay", approver="admin", wait_for=FILE)
    await start(office, ci, "pay", business_date="2026-01-30", wait_for=False)
    assert office.notifications("pay")[0].detail.splitlines()[1:] == [
        "Its business date is 2026-01-30.",
        "It does not wait for the job's wait_for conditions.",
    ]
