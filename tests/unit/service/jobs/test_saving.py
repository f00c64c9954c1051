"""What saving a definition does to a job's pause and to its version history."""

import pytest
from msgspec import to_builtins

from croncord.domain.auth.credentials import Grant
from croncord.errors import Forbidden, VersionChanged
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.imports.service import ImportService
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.operations.jobs import JobFields
from croncord.service import Caller
from croncord.state.jobs import PauseJob, PutJob
from tests.support.backend.services import ADMIN, OPERATOR

JOB = {"name": "a", "script": "true\n"}
EDITOR = Caller("token:deploy", "operator", "", scopes=("edit",))


def stored(backend):
    return backend.replica.state.job_named("a")


def desired(fields):
    return PlanRequest(body=DesiredJobs(jobs=(fields,)))


async def read(backend):
    return to_builtins(await backend.services.jobs.get(ADMIN, "a"))


@pytest.fixture(params=["put", "put with a version", "apply"])
def save(backend, request):
    way = request.param

    async def save(fields, caller=ADMIN):
        if way == "apply":
            await backend.services.plans.apply(caller, desired(fields))
        else:
            version = stored(backend).version if way == "put with a version" else None
            await backend.services.jobs.replace(caller, "a", fields, if_match=version)
        return stored(backend).spec.paused

    return save


@pytest.mark.parametrize("by_saving", [False, True])
async def test_only_a_caller_who_saw_the_pause_of_another_user_ends_it(backend, save, by_saving):
    await backend.job("a")
    earlier = await read(backend)
    if by_saving:
        await backend.services.jobs.patch(OPERATOR, "a", {"paused": True})
    else:
        await backend.services.jobs.pause(OPERATOR, "a")
    for owner, fields in zip("xyz", (JOB, JOB | {"paused": False}, earlier), strict=True):
        assert await save(fields | {"owner": owner})
        assert (stored(backend).spec.owner, stored(backend).paused_by) == (owner, OPERATOR.name)
    assert not await save(await read(backend) | {"paused": False})


async def test_the_callers_own_pause_ends_with_a_value_that_was_not_read_before(backend, save):
    await backend.job("a")
    earlier = await read(backend)
    await backend.services.jobs.pause(ADMIN, "a")
    assert await save(JOB)
    assert await save(earlier)
    assert not await save(JOB | {"paused": False})


async def test_removing_paused_from_a_definition_ends_the_pause_that_it_began(backend, save):
    await backend.job("a")
    assert await save(JOB | {"paused": True}, EDITOR)
    assert await save(JOB | {"paused": True, "owner": "x"}, EDITOR)
    assert not await save(JOB, EDITOR)


async def test_ending_another_users_pause_needs_the_permission_to_resume(backend, save):
    await backend.job("a")
    jobs = backend.services.jobs
    await jobs.patch(EDITOR, "a", {"paused": False})
    await jobs.pause(OPERATOR, "a")
    with pytest.raises(Forbidden, match="paused by user:bob"):
        await save(await read(backend) | {"paused": False}, EDITOR)
    with pytest.raises(Forbidden, match="paused by user:bob"):
        await jobs.patch(EDITOR, "a", {"paused": None})
    assert await save(JOB | {"paused": False}, EDITOR)
    assert not (await jobs.patch(ADMIN, "a", {"paused": False})).paused


async def test_plans_and_previews_report_that_an_automatic_pause_stays(backend):
    fields = JOB | {"pause_after_failures": 1, "paused": False}
    await backend.job(**fields)
    await backend.ran("a", state="failed")
    warning = (
        "The job stays paused. It was paused after repeated failures. To resume it, run "
        "`croncord job resume a`."
    )
    [item] = (await backend.services.plans.plan(ADMIN, desired(fields))).items
    assert (item.change, item.warnings) == ("unchanged", [warning])
    body = JobFields(body=fields | {"id": stored(backend).id})
    assert (await backend.services.jobs.checks.validate(ADMIN, body)).warnings == [warning]


@pytest.mark.parametrize("way", ["put", "patch", "restore"])
async def test_a_pause_just_before_the_commit_stays(backend, monkeypatch, way):
    job, jobs = await backend.job("a"), backend.services.jobs
    await jobs.patch(ADMIN, "a", {"owner": "x"})
    propose = backend.replica.propose

    async def pause_first(command, **options):
        if isinstance(command, PutJob):
            await propose(PauseJob(at=command.at, by=OPERATOR.name, job_id=job.id, paused=True))
        return await propose(command, **options)

    monkeypatch.setattr(backend.replica, "propose", pause_first)
    saves = {
        "put": lambda: jobs.replace(ADMIN, "a", JOB | {"paused": False}),
        "patch": lambda: jobs.patch(ADMIN, "a", {"owner": ""}),
        "restore": lambda: jobs.restore(ADMIN, "a", 1),
    }
    saved = await saves[way]()
    assert (saved.version, saved.owner, saved.paused) == (3, "", True)


async def imported(backend, text, caller=ADMIN, **wish):
    service = backend.services.get(ImportService)
    [item] = (
        await service.import_jobs(caller, JobImport(body=ImportWish(text=text, **wish)))
    ).items
    return item


async def test_an_import_ends_only_the_pause_of_an_import(backend):
    line, jobs = "@daily report", backend.services.jobs
    name = (await imported(backend, line, OPERATOR, paused=True)).job
    await imported(backend, line)
    assert not (await jobs.get(ADMIN, name)).paused

    await imported(backend, line, paused=True)
    await jobs.resume(OPERATOR, name)
    await jobs.pause(OPERATOR, name)
    item = await imported(backend, line)
    assert item.paused
    assert (await jobs.get(ADMIN, name)).paused
    assert "paused by user:bob" in " ".join(item.notes)


async def test_an_imported_job_file_does_not_claim_to_resume_a_job(backend):
    await backend.job("a")
    await backend.services.jobs.pause(OPERATOR, "a")
    item = await imported(backend, '{"jobs": [{"name": "a", "script": "true\\n"}]}')
    assert (item.change, item.differences, item.paused) == ("unchanged", [], True)
    assert "croncord job resume a" in item.notes[0]


async def test_an_unchanged_save_leaves_no_trace(backend):
    await backend.job("a")
    jobs = backend.services.jobs
    await jobs.pause(ADMIN, "a")
    before = backend.replica.state.digest()
    await jobs.replace(OPERATOR, "a", JOB, if_match=1)
    await jobs.patch(OPERATOR, "a", {"owner": ""})
    await jobs.set_script(OPERATOR, "a", b"true\r\n")
    await jobs.restore(OPERATOR, "a", 1)
    assert backend.replica.state.digest() == before
    with pytest.raises(VersionChanged):
        await jobs.replace(OPERATOR, "a", JOB, if_match=2)


async def test_an_unchanged_put_is_no_creation_also_when_it_is_repeated(api):
    async def put(key):
        headers = {"Idempotency-Key": key}
        answer = await api.ask("PUT", "/api/v1/jobs/a", json=JOB, headers=headers)
        return answer.status, (await answer.json())["version"]

    assert [await put(key) for key in "xyxy"] == [(201, 1), (200, 1)] * 2
    entries = (await api.get("/api/v1/audit"))["items"]
    assert [it["action"] for it in entries if it["action"].startswith("job.")] == ["job.create"]


async def test_the_audit_log_does_not_attribute_a_kept_pause_to_the_edit(api):
    await api.backend.job("a")
    await api.backend.services.jobs.pause(OPERATOR, "a")
    await api.ask("PUT", "/api/v1/jobs/a", json=JOB | {"owner": "x"}, role="operator")
    assert (await api.get("/api/v1/audit"))["items"][0]["detail"] == "version 2: owner (none) → x"


async def test_saving_the_same_definition_with_other_rights_takes_effect(backend):
    grant = Grant(role="operator", tags=("shop",), run_as=("www-data",))
    fields = JOB | {"tags": ["shop"], "user": "www-data"}
    await backend.services.jobs.create(Caller("token:shop", "viewer", "", grants=(grant,)), fields)
    assert stored(backend).rights.needs_own_user
    assert (await backend.services.jobs.replace(ADMIN, "a", fields)).version == 2
    assert not stored(backend).rights.needs_own_user
