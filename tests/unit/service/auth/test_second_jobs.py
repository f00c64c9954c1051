"""What a request does to a second job stays within the rights of a caller or of a dependency."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import Forbidden, Invalid, NotFound
from croncord.features.backfills.operations import BackfillCancel
from croncord.features.backfills.service import BackfillService
from croncord.features.deleted_jobs.operations import RestoreBody
from croncord.features.deleted_jobs.restoring import Restorer
from croncord.features.waiting.service import ReleaseService
from croncord.operations.runs import RunKill, RunRef
from croncord.service import Caller
from croncord.service.runs.input_files import InputFile
from croncord.state.tables import deleted_table
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

GRANT = Grant(role="operator", tags=("team-a",), run_as=("a",))
TEAM_A = Caller("user:team-a", "viewer", "", grants=(GRANT,))
STARTER = Caller("token:ci", "operator", "", scopes=("run",))
OURS = {"tags": ["team-a"], "user": "a"}
THEIRS = {"tags": ["team-b"], "user": "root"}
CODE = {"BASH_ENV": "$(id >&2)"}
HOOK = {"name": "BASH_ENV"}


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        await backend.add_user("team-a", "viewer", grants=TEAM_A.grants)
        await backend.job("export", schedule="0 3 * * *", overlap="allow", **OURS)
        yield backend


@pytest.fixture
def jobs(backend):
    return backend.services.jobs


async def add_step(backend, name="load", after="export", on="success", **fields):
    dependency = [{"job": after, "on": on}]
    return await backend.job(name, schedule="@manual", after=dependency, **THEIRS | fields)


async def start(backend, caller=TEAM_A, **fields):
    await backend.clock.advance(1)
    run = await backend.services.jobs.run(caller, "export", **fields)
    await backend.schedule()
    return run.id


def upload(name):
    async def pieces():
        yield b"id >&2\n"

    return {name: InputFile("hook.sh", pieces())}


# Dependencies


async def test_only_an_editor_of_a_job_lets_another_team_start_it(backend, jobs):
    await backend.job("load", schedule="@manual", **THEIRS)
    dependency = {"after": [{"job": "export"}]}
    with pytest.raises(NotFound):
        await jobs.patch(TEAM_A, "load", dependency)
    await start(backend)
    await backend.end("export")
    assert not backend.runs("load")
    await jobs.patch(ADMIN, "load", dependency)
    await start(backend)
    await backend.end("export")
    (step,) = backend.running("load")
    with pytest.raises(NotFound):
        await backend.services.runs.kill(TEAM_A, RunKill(run=step.id))


async def test_a_kill_starts_only_the_failure_handler_that_another_team_saved(backend):
    await add_step(backend)
    await add_step(backend, "cleanup", on="failure")
    await backend.services.runs.kill(TEAM_A, RunKill(run=await start(backend)))
    await backend.end("export", "killed")
    assert [run.job for run in backend.running()] == ["cleanup"]


async def test_a_rerun_lets_the_running_step_of_another_team_finish(backend):
    await add_step(backend)
    first = await start(backend)
    await backend.end("export")
    await backend.services.reruns.rerun(TEAM_A, first)
    (step,) = backend.running("load")
    assert (step.kill, step.fire_dependents) == (None, False)


async def test_a_rename_changes_only_that_name_in_the_job_of_another_team(backend, jobs):
    await add_step(backend)
    before = backend.state.job_named("load")
    await jobs.patch(TEAM_A, "export", {"name": "dump"})
    after = backend.state.job_named("load")
    assert after.spec == replace(before.spec, after=(replace(before.spec.after[0], job="dump"),))
    assert after.rights == before.rights


async def test_only_an_editor_of_a_job_lets_it_wait_for_another_team(backend, jobs):
    await backend.job("load", schedule="@manual", **THEIRS)
    with pytest.raises(Invalid, match="does not exist, or you cannot access it"):
        await jobs.patch(TEAM_A, "export", {"wait_for": [{"job": "load"}]})
    condition = {"wait_for": [{"job": "export"}]}
    with pytest.raises(NotFound):
        await jobs.patch(TEAM_A, "load", condition)
    await jobs.patch(ADMIN, "load", condition)
    waiting = await backend.start("load")
    with pytest.raises(NotFound):
        await backend.services.get(ReleaseService).release(TEAM_A, RunRef(run=waiting))
    assert not backend.running("load")
    await start(backend)
    await backend.end("export")
    assert [run.id for run in backend.running()] == [waiting]


async def test_a_deletion_purges_the_job_of_another_team_only_beyond_the_limit(
    backend, jobs, monkeypatch
):
    monkeypatch.setattr(deleted_table, "DELETED_JOBS_MAX", 2)
    theirs = await backend.job("load", **THEIRS)
    await jobs.delete(ADMIN, "load")
    await jobs.delete(TEAM_A, "export")
    assert theirs.id in backend.state.deleted_jobs
    await backend.job("report", **OURS)
    await jobs.delete(TEAM_A, "report")
    assert theirs.id not in backend.state.deleted_jobs


async def test_a_team_cannot_take_a_name_that_the_job_of_another_team_runs_after(backend, jobs):
    await add_step(backend, after="extract")
    fields = {"name": "extract", "script": "true\n", **OURS}
    with pytest.raises(Invalid, match="cannot edit depends on the name 'extract'"):
        await jobs.create(TEAM_A, fields)
    with pytest.raises(Invalid, match="cannot edit depends on the name 'extract'"):
        await jobs.patch(TEAM_A, "export", {"name": "extract"})
    await jobs.create(ADMIN, fields)
    await jobs.patch(TEAM_A, "extract", {"script": "date\n"})


async def test_undoing_a_deletion_under_another_name_lifts_no_restriction(backend, jobs):
    await jobs.patch(TEAM_A, "export", {"tags": ["team-a", "team-b"]})
    await jobs.delete(TEAM_A, "export")
    await backend.services.get(Restorer).restore(ADMIN, RestoreBody(jobs=("export",), name="dump"))
    assert backend.state.job_named("dump").rights.foreign_tags == ("team-b",)


# Inherited values


async def test_a_schedule_passes_no_code_to_a_later_step_of_another_team(backend, jobs):
    await add_step(backend, parameters=[HOOK])
    patch = {"parameters": [HOOK | {"by_schedule": {"0 3 * * *": CODE["BASH_ENV"]}}]}
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step"):
        await jobs.patch(TEAM_A, "export", patch)
    await jobs.patch(ADMIN, "export", patch)
    await jobs.patch(TEAM_A, "export", {"script": "date\n"})


async def test_a_variable_is_no_code_in_a_later_step_of_another_team(backend):
    await add_step(backend, "between")
    await add_step(backend, after="between", parameters=[HOOK])
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step") as rejected:
        await start(backend, environment=CODE)
    assert "load" not in rejected.value.message + rejected.value.hint
    assert not backend.runs("export")
    await start(backend, ADMIN, environment=CODE)
    await backend.end_all()
    assert [run.environment for run in backend.runs("load")] == [CODE]


@pytest.mark.parametrize("kind", ["text", "secret", "file"])
async def test_a_parameter_is_no_code_in_a_step_that_runs_as_another_user(backend, jobs, kind):
    parameters = [HOOK | {"kind": kind}]
    await jobs.patch(TEAM_A, "export", {"parameters": parameters})
    await add_step(backend, tags=["team-a"], parameters=parameters)
    given = {"files": upload("BASH_ENV")} if kind == "file" else {"parameters": CODE}
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step"):
        await start(backend, **given)


@pytest.mark.parametrize("kind", ["text", "secret", "file"])
async def test_a_retry_passes_no_new_code_to_a_later_step(backend, jobs, kind):
    parameters = [HOOK | {"kind": kind}]
    await jobs.patch(TEAM_A, "export", {"parameters": parameters})
    await add_step(backend, tags=["team-a"], parameters=parameters)
    run_id = await start(backend)
    await backend.end("export", "failed")
    given = {"files": upload("BASH_ENV")} if kind == "file" else {"parameters": CODE}
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step"):
        await backend.services.reruns.resume(TEAM_A, run_id, **given)


@pytest.mark.parametrize("has_ended", [False, True])
async def test_a_rerun_does_not_pass_on_code_that_its_run_kept_to_itself(backend, has_ended):
    await add_step(backend, parameters=[HOOK])
    run_id = await start(backend, environment=CODE, fire_dependents=False)
    if has_ended:
        await backend.end("export")
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step"):
        await backend.services.reruns.rerun(TEAM_A, run_id)


async def test_a_retry_keeps_the_code_that_an_editor_of_the_later_step_chose(backend):
    await add_step(backend, parameters=[HOOK])
    run_id = await start(backend, ADMIN, environment=CODE)
    await backend.end("export", "failed")
    await backend.services.reruns.resume(TEAM_A, run_id)
    await backend.schedule()
    await backend.end_all()
    assert backend.runs("load")[-1].environment == CODE


@pytest.mark.parametrize("offer", [{"default": "/etc/profile"}, {"pattern": "/etc/[a-z]+"}])
async def test_a_later_step_inherits_a_value_that_it_offers(backend, offer):
    await add_step(backend, parameters=[HOOK | offer])
    await start(backend, environment={"BASH_ENV": "/etc/profile"})
    await backend.end("export")
    assert backend.running("load")[0].environment == {"BASH_ENV": "/etc/profile"}


async def test_a_choice_of_the_first_step_counts_only_for_steps_with_its_editors(backend, jobs):
    choice = HOOK | {"kind": "choice", "choices": ["/opt/a", "/opt/b"]}
    await jobs.patch(TEAM_A, "export", {"parameters": [choice]})
    await add_step(backend, parameters=[HOOK], **OURS)
    await start(backend, STARTER, parameters={"BASH_ENV": "/opt/b"})
    await jobs.patch(ADMIN, "load", {"user": "root"})
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: a later step"):
        await start(backend, STARTER, parameters={"BASH_ENV": "/opt/b"})


async def test_the_file_of_another_job_is_no_code_in_a_job_that_the_caller_only_starts(
    backend, jobs
):
    parameters = [HOOK | {"kind": "file"}]
    await jobs.patch(TEAM_A, "export", {"parameters": parameters})
    await backend.job("load", tags=["team-a"], user="root", parameters=parameters)
    own = await start(backend, files=upload("BASH_ENV"))
    with pytest.raises(Forbidden, match="cannot set BASH_ENV: such a variable"):
        await jobs.run(TEAM_A, "load", like=own)


# Backfills


@pytest.fixture
async def cancel_backfill(backend):
    """Bring a backfill to its two steps, and return a function that cancels it with `kill`."""
    backfills = backend.services.get(BackfillService)
    await add_step(backend)
    await add_step(backend, "report", **OURS)
    period = {"since": NOON - timedelta(days=1), "until": NOON}
    backfill = await backfills.start(TEAM_A, "export", **period, fire_dependents=True)
    await backend.schedule()
    await backend.end("export")

    async def cancel(caller, *, kill=True):
        request = BackfillCancel(job="export", backfill=backfill.id, kill=kill)
        await backfills.cancel(caller, request)
        steps = backend.state.open_runs.values()
        return {it.job: it.kill is not None for it in steps if it.state is RunState.RUNNING}

    return cancel


async def test_canceling_a_backfill_kills_only_the_steps_that_the_caller_can_run(cancel_backfill):
    assert await cancel_backfill(TEAM_A) == {"load": False, "report": True}
    assert await cancel_backfill(ADMIN) == {"load": True, "report": True}
