"""Tags, Unix users and dependencies give a team no more access than its grants do."""

import dataclasses
from datetime import timedelta

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import JobRights
from croncord.domain.node_model import JoinToken
from croncord.errors import Conflict, Forbidden, Invalid
from croncord.features.secrets.operations import SecretDefinition
from croncord.node.agent.inputs import Inputs
from croncord.node.agent.starter import launch_request
from croncord.operations.jobs import ChangesCheck, JobChanges, JobFields, JobQuery, WhyQuery
from croncord.operations.runs import RunKill
from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.service import Caller
from croncord.service.jobs.test_runs import JobTestService
from croncord.service.jobs.why import WhyService
from tests.support.backend.services import ADMIN, OPERATOR

OF_EDITOR = JobRights(needs_own_user=True)
BOTH = ["team-a", "team-b"]


def operator(tag, *more, **limits):
    grants = (Grant(role="operator", tags=(tag,), **limits), *more)
    return Caller(f"user:{tag}", "viewer", "", grants=grants)


TEAM_A = operator("team-a", run_as=("a",))
TEAM_B = operator("team-b", run_as=("b",))
READER_OF_B = operator("team-a", Grant(tags=("team-b",)), run_as=("a",))


def fields(name="grab", **more):
    return {"name": name, "script": "true\n", "tags": ["team-a"], "user": "a"} | more


@pytest.fixture
async def jobs(backend):
    for caller in (TEAM_A, TEAM_B):
        await backend.add_user(caller.name.removeprefix("user:"), "viewer", grants=caller.grants)
    return backend.services.jobs


def saved(backend, name="grab"):
    return backend.replica.state.job_named(name)


async def put_secret(backend, **more):
    await backend.secrets.put(
        ADMIN, SecretDefinition(secret="DB", body={"value": "only-for-b"} | more)
    )


# Secrets


async def test_adding_a_tag_does_not_bring_back_a_secret(backend, jobs):
    await put_secret(backend)
    await jobs.create(TEAM_A, fields(secrets=["DB"]))
    await jobs.patch(TEAM_A, "grab", {"tags": BOTH})
    await jobs.patch(TEAM_A, "grab", {"tags": ["team-a"]})
    await put_secret(backend, tags=["team-b"])
    wanted = fields(secrets=["DB"], tags=BOTH)
    for attempt in (
        jobs.patch(TEAM_A, "grab", {"tags": BOTH}),
        jobs.replace(TEAM_A, "grab", wanted),
        jobs.restore(TEAM_A, "grab", 2),
        backend.services.get(JobTestService).start(TEAM_A, wanted),
    ):
        with pytest.raises(Invalid, match="the secret DB is no longer available to this job"):
            await attempt
    (checked,) = (
        await jobs.checks.changes(TEAM_A, ChangesCheck(body=JobChanges(save=(wanted,))))
    ).items
    assert "no longer available" in checked.error
    await jobs.patch(TEAM_A, "grab", {"secrets": []})


async def test_tag_added_before_the_secret_was_restricted_does_not_count(backend, jobs):
    await put_secret(backend)
    await jobs.create(TEAM_A, fields(secrets=["DB"], tags=BOTH))
    await put_secret(backend, tags=["team-b"])
    assert saved(backend).trusted_tags == ("team-a",)
    with pytest.raises(Invalid, match="no longer available"):
        await backend.services.get(JobTestService).start(TEAM_A, fields(secrets=["DB"], tags=BOTH))


async def test_job_that_an_admin_shared_keeps_its_secret_when_either_team_edits(backend, jobs):
    await put_secret(backend, tags=["team-b"])
    await jobs.create(ADMIN, fields(secrets=["DB"], tags=BOTH))
    await jobs.patch(TEAM_A, "grab", {"script": "date\n"})
    assert saved(backend).rights == OF_EDITOR


async def test_foreign_tag_counts_once_its_team_saves_the_job(backend, jobs):
    await jobs.create(TEAM_A, fields(tags=BOTH))
    await jobs.patch(TEAM_A, "grab", {"script": "date\n"})
    assert saved(backend).rights.foreign_tags == ("team-b",)
    await jobs.patch(TEAM_B, "grab", {"user": "b"})
    assert saved(backend).rights == OF_EDITOR


async def test_foreign_tag_inherits_no_secret_parameter(backend, jobs):
    parameters = [{"name": "PIN", "kind": "secret"}]
    await backend.job("exp", tags=["team-b"], parameters=parameters)
    await jobs.create(READER_OF_B, fields(tags=BOTH, after=[{"job": "exp"}], parameters=parameters))
    run = await backend.run("exp", parameters={"PIN": "1234"})
    await backend.launch(run.id)
    await backend.finish(run.id)
    (step,) = backend.replica.state.runs_of_job(saved(backend).id)
    assert (step.secrets, step.inherited.withheld) == ((), ("PIN",))


# Dependencies


@pytest.fixture
async def workflow(jobs):
    await jobs.create(TEAM_A, fields("exp"))
    await jobs.create(TEAM_A, fields(after=[{"job": "exp"}]))


async def starts_downstream(backend, upstream="exp"):
    run_id = await backend.ran(upstream)
    steps = backend.replica.state.runs_of_job(saved(backend).id)
    for step in steps:
        await backend.services.runs.kill(ADMIN, RunKill(run=step.id))
    return [step.upstream for step in steps] == [run_id]


@pytest.mark.usefixtures("workflow")
async def test_moving_the_upstream_job_suspends_the_dependency(backend, jobs):
    assert await starts_downstream(backend)
    await jobs.patch(ADMIN, "exp", {"tags": ["team-b"], "user": "b"})
    assert not await starts_downstream(backend)
    (warning,) = (await jobs.checks.warnings(TEAM_A, JobQuery(job="grab"))).warnings
    assert "no longer starts this job" in warning
    assert "exp" not in warning
    assert "is suspended" in str(
        await backend.services.get(WhyService).explain(TEAM_A, WhyQuery(job="grab"))
    )
    await jobs.patch(TEAM_B, "exp", {"name": "export"})
    await jobs.patch(ADMIN, "grab", {"description": "an unrelated change"})
    assert not await starts_downstream(backend, "export")
    (warning,) = (await jobs.checks.warnings(ADMIN, JobQuery(job="grab"))).warnings
    assert "The dependency on 'export' is suspended" in warning
    with pytest.raises(Invalid, match="cycle"):
        await jobs.patch(ADMIN, "export", {"after": [{"job": "grab"}]})
    await jobs.delete(TEAM_B, "export")
    await jobs.patch(TEAM_A, "grab", {"description": ""})
    assert (saved(backend).spec.after, saved(backend).rights) == ((), OF_EDITOR)


@pytest.mark.usefixtures("workflow")
@pytest.mark.parametrize("tag", ["nightly", "team-b"])
async def test_common_tag_does_not_keep_a_dependency(backend, jobs, tag):
    await jobs.patch(TEAM_A, "grab", {"tags": ["team-a", tag]})
    await jobs.patch(ADMIN, "exp", {"tags": ["team-b", "nightly"]})
    assert not await starts_downstream(backend)


@pytest.mark.usefixtures("workflow")
@pytest.mark.parametrize("order", [("exp", "grab"), ("grab", "exp")])
async def test_moving_both_jobs_keeps_the_dependency(backend, jobs, order):
    for name in order:
        await jobs.patch(ADMIN, name, {"tags": ["team-b"]}, if_match=1)
    assert await starts_downstream(backend)


@pytest.mark.usefixtures("workflow")
async def test_admin_authorizes_a_dependency_across_teams(backend, jobs):
    await jobs.patch(ADMIN, "exp", {"tags": ["team-b", "nightly"], "user": "b"})
    await jobs.patch(ADMIN, "grab", {"after": []})
    await jobs.patch(ADMIN, "grab", {"after": [{"job": "exp"}]})
    await jobs.patch(TEAM_B, "exp", {"tags": ["team-b", "hourly"]})
    await jobs.patch(TEAM_A, "grab", {"tags": ["team-a", "hourly"]})
    assert await starts_downstream(backend)
    await backend.add_user("cy", "viewer", grants=operator("team-c").grants)
    with pytest.raises(Invalid, match="cannot share this job with another team"):
        await jobs.patch(TEAM_A, "grab", {"tags": ["team-a", "team-c"]})
    await jobs.patch(ADMIN, "exp", {"tags": ["team-c"]})
    assert not await starts_downstream(backend)


async def test_other_team_cannot_block_a_deletion_or_inherit_the_name(backend, jobs):
    upstream = fields("exp", tags=["team-b"], user="b")
    await jobs.create(TEAM_B, upstream)
    await jobs.create(READER_OF_B, fields(after=[{"job": "exp"}]))
    await jobs.create(TEAM_B, upstream | {"name": "own", "after": [{"job": "exp"}]})
    with pytest.raises(Conflict, match=r"^job own depends on 'exp'"):
        await jobs.delete(TEAM_B, "exp")
    await jobs.delete(TEAM_B, "own")
    with pytest.raises(Conflict, match="grab depends on 'exp'"):
        await jobs.delete(ADMIN, "exp")
    await jobs.delete(TEAM_B, "exp")
    await jobs.create(TEAM_B, upstream)
    assert not await starts_downstream(backend)


async def test_join_does_not_start_without_its_deleted_upstream_job(backend, jobs):
    await jobs.create(TEAM_B, fields("check", tags=["team-b"], user="b"))
    await jobs.create(TEAM_A, fields("exp"))
    await jobs.create(ADMIN, fields(after=[{"job": "exp"}, {"job": "check"}], after_mode="all"))
    await jobs.delete(TEAM_B, "check")
    assert not await starts_downstream(backend)


# Unix users


def expose(backend, *names):
    idle = dict.fromkeys((it.name for it in msgspec.structs.fields(Vitals) if it.required), 0)
    users = UnixUsers(own="ada", exposure="jobs run as ada like the node itself")
    backend.node_reports = [
        NodeReport(
            vitals=Vitals(**idle | {"name": name, "users": users}), age_seconds=0, clock_offset_ms=0
        )
        for name in names
    ]


@pytest.mark.parametrize("user", ["root", "deploy"])
@pytest.mark.parametrize("caller", [OPERATOR, operator("team-a"), operator("team-a", Grant())])
async def test_another_user_requires_a_grant_that_names_it(backend, jobs, user, caller):
    for attempt in (jobs.create, backend.services.get(JobTestService).start):
        with pytest.raises(Forbidden, match=f"not allowed to run a job as {user}"):
            await attempt(caller, fields(user=user))
    (error,) = (await jobs.checks.validate(caller, JobFields(body=fields(user=user)))).errors
    assert error.field == "user"
    await jobs.create(operator("team-a", run_as=(user,)), fields(user=user))
    assert saved(backend).rights.needs_own_user == (user != "root")
    with pytest.raises(Forbidden, match="cannot set BASH_ENV"):
        await jobs.run(caller, "grab", environment={"BASH_ENV": "$(id)"})


async def test_an_operators_job_needs_a_node_that_keeps_its_keys_from_it(backend, jobs):
    expose(backend, "n1")
    for target in ({"nodes": ["n1"]}, {"every_node": True}):
        with pytest.raises(Forbidden, match="not allowed to put a job on n1: jobs run as ada"):
            await jobs.create(OPERATOR, fields(user="", target=target))
    await jobs.create(OPERATOR, fields(user=""))
    trial = await backend.services.get(JobTestService).start(OPERATOR, fields("new", user=""))
    assert saved(backend).rights.needs_own_user
    assert backend.replica.state.job_version(trial.job_id, 1).rights.needs_own_user


async def test_an_admins_job_on_an_exposed_node_takes_no_code_from_an_operator(backend, jobs):
    expose(backend, "n1")
    wanted = fields(user="", target={"nodes": ["n1"]})
    await jobs.create(ADMIN, wanted)
    await jobs.replace(OPERATOR, "grab", wanted)
    assert (saved(backend).version, saved(backend).rights) == (1, JobRights())
    with pytest.raises(Forbidden, match="not allowed to put a job on n1"):
        await jobs.patch(OPERATOR, "grab", {"script": "id\n"})
    with pytest.raises(Forbidden, match="cannot set BASH_ENV"):
        await jobs.run(OPERATOR, "grab", environment={"BASH_ENV": "$(id)"})


def needs_own_user(backend, run):
    state = backend.replica.state
    job = state.job_version(run.job_id, run.job_version)
    return launch_request(state.level, run, job, "n1", Inputs()).needs_own_user


@pytest.mark.parametrize(
    ("caller", "values", "expected"),
    [
        (OPERATOR, {"BASH_ENV": "x"}, True),
        (OPERATOR, {"PATH": "/srv"}, True),
        (OPERATOR, {"DAY": "monday"}, False),
        (ADMIN, {"BASH_ENV": "x"}, False),
    ],
)
async def test_a_node_without_a_report_learns_of_an_operators_code_from_the_run(
    backend, jobs, caller, values, expected
):
    await backend.add_user(caller.name.removeprefix("user:"), caller.role)
    parameters = [{"name": "DAY"}, {"name": "PATH", "default": "/bin"}]
    await jobs.create(ADMIN, fields(user="", parameters=parameters))
    run = await jobs.run(caller, "grab", environment=values)
    assert needs_own_user(backend, backend.replica.state.run(run.id)) is expected


async def test_an_admins_rerun_does_not_vouch_for_an_operators_code(backend, jobs):
    await jobs.create(ADMIN, fields(user=""))
    run = await jobs.run(OPERATOR, "grab", environment={"BASH_ENV": "x"})
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    rerun = await backend.services.reruns.rerun(ADMIN, run.id)
    assert needs_own_user(backend, backend.replica.state.run(rerun.id))


async def test_a_later_step_learns_of_an_operators_code_too(backend, jobs):
    parameters = [{"name": "PATH", "default": "/bin"}]
    await jobs.create(OPERATOR, fields(user="", parameters=parameters))
    await jobs.create(ADMIN, fields("next", user="", parameters=parameters, after=["grab"]))
    first = await jobs.run(OPERATOR, "grab", parameters={"PATH": "/srv"})
    await backend.launch(first.id)
    await backend.finish(first.id, "succeeded")
    (step,) = backend.replica.state.open_runs.values()
    assert needs_own_user(backend, step)


@pytest.mark.parametrize("user", ["", "root", "croncord"])
async def test_at_level_7_a_restricted_grant_must_name_root_and_the_daemons_user(
    backend, jobs, user
):
    nodes = backend.replica.state.nodes
    nodes["n2"] = msgspec.structs.replace(nodes["n2"], service_user="croncord")
    team, anyone = (
        dataclasses.replace(it, is_at_level_7=True) for it in (operator("team-a"), OPERATOR)
    )
    with pytest.raises(Forbidden):
        await jobs.create(team, fields(user=user))
    await jobs.create(team, fields(user="deploy"))
    await jobs.create(anyone, fields("unrestricted", user=user))
    assert (saved(backend).rights, saved(backend, "unrestricted").rights) == (
        OF_EDITOR,
        JobRights(),
    )


# Reserved nodes


def reserve(backend, *tags):
    nodes = backend.replica.state.nodes
    nodes["n2"] = msgspec.structs.replace(nodes["n2"], only_for=tags)


async def test_another_team_s_tag_does_not_open_its_reserved_nodes(backend, jobs):
    reserve(backend, "team-b")
    await jobs.create(TEAM_A, fields())
    as_other_user = operator("team-a", *TEAM_B.grants, run_as=("a",))
    for attempt in (
        jobs.create(TEAM_A, fields("new", tags=BOTH)),
        jobs.patch(TEAM_A, "grab", {"tags": BOTH}),
        jobs.patch(as_other_user, "grab", {"tags": BOTH}),
        backend.services.get(JobTestService).start(TEAM_A, fields(tags=BOTH)),
    ):
        with pytest.raises(Invalid, match="nodes are reserved for the tag 'team-b'"):
            await attempt
    assert not (await jobs.checks.validate(TEAM_A, JobFields(body=fields("new", tags=BOTH)))).valid
    reserve(backend, *BOTH)
    await jobs.patch(TEAM_A, "grab", {"tags": BOTH})


async def test_shared_job_on_reserved_nodes_takes_no_code_from_the_other_team(backend, jobs):
    reserve(backend, "team-b")
    await jobs.create(ADMIN, fields(tags=BOTH))
    with pytest.raises(Invalid, match="reserved"):
        await jobs.patch(TEAM_A, "grab", {"script": "id\n"})
    with pytest.raises(Forbidden, match="cannot set BASH_ENV"):
        await jobs.run(TEAM_A, "grab", environment={"BASH_ENV": "$(id)"})
    await jobs.run(TEAM_A, "grab")


async def test_tag_added_before_a_node_was_reserved_does_not_open_it(backend, jobs):
    await jobs.create(TEAM_A, fields(tags=BOTH))
    reserve(backend, "team-b")
    assert not may_run(saved(backend), backend.replica.state.nodes["n2"], {})


async def test_join_token_reserves_a_tag_before_its_first_node_joins(backend, jobs):
    now = backend.clock.now()
    backend.replica.state.join_tokens["t"] = JoinToken(
        id="t", key="k", only_for=("team-b",), created_at=now, expires_at=now + timedelta(days=1)
    )
    with pytest.raises(Invalid, match="reserved"):
        await jobs.create(TEAM_A, fields(tags=BOTH))
