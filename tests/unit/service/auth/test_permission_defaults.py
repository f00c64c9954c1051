"""What is left out changes nothing, what is empty gives nothing: more is said explicitly."""

import msgspec
import pytest

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Job
from croncord.errors import Conflict, Forbidden, Invalid
from croncord.features.secrets.operations import SecretDefinition
from croncord.operations.auth import Creation, UserUpdate
from croncord.operations.jobs import JobFields
from croncord.service import Caller
from croncord.state.jobs import PutJob
from tests.support.backend.services import ADMIN, PASSWORD

HERE = "127.0.0.1"
TEAM_A = Caller(
    "token:a", "viewer", HERE, grants=(Grant(role="operator", tags=("team-a",), run_as=("*",)),)
)
STARTER = Caller("token:ci", "operator", HERE, scopes=("run",))


@pytest.mark.parametrize(
    ("fields", "role"),
    [
        ({}, "viewer"),
        ({"scopes": ["read"]}, "viewer"),
        ({"scopes": ["run"]}, "operator"),
        ({"scopes": ["edit", "read"]}, "operator"),
        ({"role": "operator", "grants": []}, "operator"),
        ({"role": "viewer", "grants": []}, "viewer"),
    ],
)
async def test_a_token_without_a_role_is_a_viewer_s(backend, fields, role):
    made = await backend.services.users.create_token(ADMIN, {"name": "t", **fields})
    assert (made.role, not made.grants) == (role, True)


@pytest.mark.heavy
async def test_a_new_user_is_a_viewer(backend):
    made = await backend.services.users.create_user(
        ADMIN, Creation(body={"name": "carol", "password": PASSWORD})
    )
    assert made.role == "viewer"


async def test_an_empty_list_of_grants_alone_is_refused(backend):
    users = backend.services.users
    grants = (Grant(role="operator", tags=("team-a",)),)
    await backend.add_user("eve", "viewer", grants=grants)
    for asked in (
        users.create_token(ADMIN, {"name": "t", "grants": []}),
        users.create_user(
            ADMIN, Creation(body={"name": "dan", "password": PASSWORD, "grants": []})
        ),
        users.change_user(ADMIN, UserUpdate(name="eve", body={"grants": []})),
    ):
        with pytest.raises(Invalid) as refused:
            await asked
        assert [error.field for error in refused.value.errors] == ["grants"]
    assert backend.replica.state.users["eve"].grants == grants


async def test_an_empty_list_of_tags_is_no_grant_for_all_jobs(backend):
    users = backend.services.users
    everything = [{"role": "operator", "tags": []}]
    await backend.add_user("eve", "viewer")
    for asked in (
        users.create_token(ADMIN, {"name": "t", "grants": everything}),
        users.create_user(
            ADMIN, Creation(body={"name": "dan", "password": PASSWORD, "grants": everything})
        ),
        users.change_user(ADMIN, UserUpdate(name="eve", body={"grants": everything})),
    ):
        with pytest.raises(Invalid, match="matches no jobs; omit the list to match all jobs"):
            await asked
    told = await users.change_user(
        ADMIN, UserUpdate(name="eve", body={"grants": [{"role": "viewer"}]})
    )
    assert (
        await users.change_user(
            ADMIN,
            UserUpdate(
                name="eve", body={"grants": msgspec.json.decode(msgspec.json.encode(told.grants))}
            ),
        )
    ) == told


async def test_a_secret_keeps_its_tags_until_they_are_said_to_end(backend):
    secrets = backend.secrets

    async def tags(**fields):
        return (
            await secrets.put(
                ADMIN, SecretDefinition(secret="DB", body={"value": "long enough", **fields})
            )
        ).tags

    assert await tags() == []
    assert await tags(tags=["team-b"]) == ["team-b"]
    assert await tags() == ["team-b"]
    assert await tags(tags=[]) == ["team-b"]
    assert await tags(tags=["team-c"]) == ["team-c"]
    with pytest.raises(Invalid):
        await tags(tags=["team-c"], all_jobs=True)
    assert await tags(all_jobs=True) == []
    told = (await backend.audit_service.page(ADMIN, AuditFilter(action="secret.put"))).items
    assert [entry.detail for entry in told[:2]] == ["for all jobs", "for team-c"]


async def test_who_may_start_a_job_sets_its_parameters(backend):
    await backend.job(parameters=[{"name": "MONTH"}], tags=["team-a"])
    jobs = backend.services.jobs
    run = await jobs.run(STARTER, "backup", environment={"MONTH": "2"})
    assert run.environment == {"MONTH": "2"}
    for name in ("BASH_ENV", "BASH_FUNC_echo%%", "PYTHONPATH", "LD_PRELOAD", "month"):
        with pytest.raises(Forbidden, match=f"cannot set {name}"):
            await jobs.run(STARTER, "backup", environment={"MONTH": "2", name: "x"})
    edited = await jobs.run(TEAM_A, "backup", environment={"EXTRA": "x"})
    assert edited.environment == {"EXTRA": "x", "MONTH": ""}
    with pytest.raises(Forbidden, match="EXTRA"):
        await backend.services.reruns.rerun(STARTER, edited.id)
    assert (await backend.services.reruns.rerun(STARTER, run.id)).environment == {"MONTH": "2"}


async def test_no_new_name_is_like_an_id_or_like_another_name(backend):
    job = await backend.job("ours", tags=["team-a"])
    strange = ("ou\u200brs", "ours\u00ad", "\u2060ours", "o\ufeffurs", "ou  rs", "ou\u00a0rs")
    for name in (job.id, "0" * 16, *strange):
        with pytest.raises(Invalid) as refused:
            await backend.job(name)
        assert [error.field for error in refused.value.errors] == ["name"]
        told = await backend.services.jobs.checks.validate(
            ADMIN, JobFields(body={"name": name, "script": "true"})
        )
        assert [error.field for error in told.errors] == ["name"]
    with pytest.raises(Invalid):
        await backend.job("mine", tags=["team\u200b-a"])
    for name in ("می\u200cخواهم", "👩\u200d💻 nightly", "❤\ufe0f", "deadbeef", "naïve"):
        await backend.job(name)


async def test_new_tags_lose_the_blanks_around_them_and_old_ones_keep_theirs(backend):
    job = await backend.job("split", tags=["a", " b", "b "])
    assert job.tags == ["a", "b"]
    fields = {"name": "checked", "script": "true", "tags": [" b"]}
    assert (await backend.services.jobs.checks.validate(ADMIN, JobFields(body=fields))).errors == []
    spec = read_job({"name": "old", "script": "true\n", "tags": [" b"]})
    await backend.do(PutJob(at=backend.clock.now(), job_id="old", spec=spec, next_due=None))
    edited = await backend.services.jobs.patch(ADMIN, "old", {"tags": [" b", " c"]})
    assert edited.tags == [" b", "c"]


async def test_a_name_of_before_that_is_another_job_s_id_deletes_nothing_by_accident(backend):
    hello = await backend.job("hello", tags=["team-b"])
    now = backend.clock.now()
    spec = read_job({"name": hello.id, "script": "true\n", "tags": ["team-a"]})
    odd: Job = await backend.do(PutJob(at=now, job_id="odd", spec=spec, next_due=None))
    jobs = backend.services.jobs
    with pytest.raises(Conflict, match="is the ID of job 'hello' and the name of another job"):
        await jobs.delete(ADMIN, hello.id)
    assert (await jobs.get(TEAM_A, hello.id)).id == odd.id
    assert (await jobs.patch(ADMIN, odd.id, {"description": "stays good"})).name == hello.id
    await jobs.delete(ADMIN, odd.id)
    await jobs.delete(ADMIN, hello.id)
    assert not backend.replica.state.jobs
