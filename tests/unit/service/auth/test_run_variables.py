"""A caller who can start a job but not edit it sets only the job's parameters."""

import pytest

from croncord.errors import Forbidden
from croncord.operations.jobs import JobFields, JobQuery
from croncord.service import Caller
from tests.support.backend.services import ADMIN, OPERATOR

STARTER = Caller("token:ci", "operator", "", scopes=("run",))
CODE = "$(id >&2)"


@pytest.mark.parametrize(
    "name", ["BASH_ENV", "PATH", "SHELL", "LD_PRELOAD", "PYTHONPATH", "PERL5OPT", "NODE_OPTIONS"]
)
async def test_code_variable_is_rejected_although_the_job_defines_it(backend, name):
    jobs = backend.services.jobs
    await backend.job(environment={name: "/etc/profile", "ENV": "test"}, overlap="allow")
    for at in ("", "2999-01-01T00:00"):
        with pytest.raises(Forbidden, match=f"cannot set {name}: such a variable can run other"):
            await jobs.run(STARTER, "backup", environment={name: CODE}, at=at)
    await jobs.run(STARTER, "backup", environment={name: "/etc/profile", "ENV": "test"})
    await jobs.run(OPERATOR, "backup", environment={name: CODE})


@pytest.mark.parametrize("name", ["DB_HOST", "WEBHOOK_BRANCH", "UNKNOWN"])
async def test_variable_must_be_declared_as_a_parameter(backend, name):
    jobs = backend.services.jobs
    job = await backend.job(environment={"DB_HOST": "db1", "WEBHOOK_BRANCH": "main"})
    await backend.add_user("ada", "admin")
    url = (await backend.webhooks.create(ADMIN, "backup", {"name": "ci"}, "")).url
    webhook = await backend.webhooks.webhook(job.id, url.rpartition("/")[2], "")
    given = {"environment": {name: "other"}, "parameters": {}, "files": {}, "idempotency_key": ""}
    for request in (
        jobs.run(STARTER, "backup", **given),
        backend.webhooks.start(webhook, "", **given),
    ):
        with pytest.raises(Forbidden, match=f"cannot set {name}: .* only the param") as rejected:
            await request
        assert "declare" in rejected.value.hint
    assert not backend.replica.state.open_runs
    assert not jobs.checks.may_set_variables(STARTER, job.id)
    await backend.job("declared", parameters=[{"name": name}])
    run = await jobs.run(STARTER, "declared", **given)
    assert run.environment == {name: "other"}


async def test_repetition_keeps_its_repository_event_but_cannot_change_it(backend):
    reruns = backend.services.reruns
    await backend.job()
    run = await backend.run(event={"WEBHOOK_BRANCH": "main"})
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    with pytest.raises(Forbidden, match="cannot set WEBHOOK_BRANCH"):
        await reruns.resume(STARTER, run.id, environment={"WEBHOOK_BRANCH": "other"})
    assert (await reruns.resume(STARTER, run.id)).environment == {"WEBHOOK_BRANCH": "main"}
    assert (await reruns.rerun(STARTER, run.id)).environment == {"WEBHOOK_BRANCH": "main"}


async def test_webhook_of_an_admin_sets_parameters_only(backend):
    job = await backend.job(environment={"BASH_ENV": "/etc/profile"}, parameters=[{"name": "V"}])
    webhooks = backend.webhooks
    await backend.add_user("ada", "admin")
    url = (await webhooks.create(ADMIN, "backup", {"name": "ci"}, "")).url
    webhook = await webhooks.webhook(job.id, url.rpartition("/")[2], "")
    rest = {"parameters": {}, "files": {}, "idempotency_key": ""}
    with pytest.raises(Forbidden, match="cannot set BASH_ENV"):
        await webhooks.start(webhook, "", environment={"BASH_ENV": CODE}, **rest)
    await webhooks.start(webhook, "", environment={"V": "1"}, **rest)


async def test_rerun_and_resume_follow_the_same_rule(backend):
    reruns = backend.services.reruns
    await backend.job(environment={"BASH_ENV": "/etc/profile"})
    run = await backend.run(environment={"BASH_ENV": "/tmp/debug"})  # noqa: S108  # never read
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    for attempt in (
        reruns.rerun(STARTER, run.id),
        reruns.resume(STARTER, run.id, environment={"BASH_ENV": CODE}),
    ):
        with pytest.raises(Forbidden, match="cannot set BASH_ENV"):
            await attempt
    await reruns.resume(STARTER, run.id, environment={})


@pytest.mark.parametrize("name", ["PATH", "BASH_ENV", "LD_PRELOAD"])
async def test_parameter_that_accepts_code_gets_a_warning_and_needs_an_editor(backend, name):
    jobs = backend.services.jobs
    fields = {"name": "backup", "script": "true\n", "parameters": [{"name": name}]}
    (warning,) = (await jobs.checks.validate(ADMIN, JobFields(body=fields))).warnings
    assert f"the parameter {name} can make the script run other code" in warning
    await jobs.create(ADMIN, fields)
    for given in ("parameters", "environment"):
        with pytest.raises(Forbidden, match=f"cannot set {name}"):
            await jobs.run(STARTER, "backup", **{given: {name: CODE}})
    restricted = {"name": name, "kind": "choice", "choices": ["/opt/a", "/opt/b"]}
    await jobs.patch(ADMIN, "backup", {"parameters": [restricted]})
    assert (await jobs.checks.warnings(ADMIN, JobQuery(job="backup"))).warnings == []
    await jobs.run(STARTER, "backup", parameters={name: "/opt/b"})
