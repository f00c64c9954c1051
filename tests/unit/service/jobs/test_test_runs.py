"""A script runs before its job is saved: once, within limits, and nothing follows from it."""

from datetime import timedelta

import pytest
from msgspec import to_builtins

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Forbidden, Invalid, NotFound
from croncord.operations.runs import RunKill, RunsQuery
from croncord.service import Caller
from croncord.service.jobs import test_runs
from croncord.service.jobs.test_runs import JobTestService
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER

TEAM = Caller(
    "user:zoe", "viewer", "", grants=(Grant(role="operator", tags=("web",), run_as=("*",)),)
)
OTHERS = Caller(
    "user:max", "viewer", "", grants=(Grant(role="operator", tags=("db",), run_as=("*",)),)
)


async def start(backend, caller=OPERATOR, **fields):
    run = await backend.services.get(JobTestService).start(caller, {"script": "false\n", **fields})
    return run.id


async def test_nothing_follows_from_a_test_run(backend):
    job = await backend.job(
        "load", retries={"count": 3}, pause_after_failures=1, notify={"on": ["failure"]}
    )
    await backend.job("then", after=[{"job": "load", "on": "always"}])
    before = await backend.services.jobs.get(ADMIN, "load")
    run = await start(backend, **to_builtins(job))
    await backend.launch(run)
    await backend.write(run, b"oops\n")
    await backend.finish(run, "failed")
    state = backend.replica.state
    assert not state.open_runs
    assert not state.deliveries
    assert state.run(run) is None
    assert list(state.versions) == [job.id, state.job_named("then").id]
    assert await backend.services.jobs.get(ADMIN, "load") == before
    assert (await backend.services.runs.list(ADMIN, RunsQuery(job="load"))).items == []
    (row,) = (await backend.services.runs.list(ADMIN, RunsQuery())).items
    told = (row.id, row.job, row.trigger, row.state, row.by)
    assert told == (run, "load", "trial", "failed", "user:bob")


async def test_a_test_run_needs_neither_name_nor_schedule_and_ends_soon(backend):
    run = await start(
        backend,
        name="",
        schedule="not yet",
        calendars=["unknown"],
        target={"every_node": True},
        limits={"log_bytes": 2**30},
        timeout_seconds=86400,
    )
    agreed = backend.replica.state
    spec = agreed.job_version(agreed.open_runs[run].job_id, 1).spec
    assert (spec.name, spec.target.every_node) == ("new job", False)
    assert (spec.timeout_seconds, spec.limits.log_bytes) == (900, 4 * 2**20)
    run = await start(backend, timeout_seconds=5, limits={"log_bytes": 2000})
    spec = agreed.job_version(agreed.open_runs[run].job_id, 1).spec
    assert (spec.timeout_seconds, spec.limits.log_bytes) == (5, 2000)


async def test_a_job_with_values_by_schedule_is_tried_with_the_usual_ones(backend):
    mode = {"name": "MODE", "default": "changes", "by_schedule": {"0 3 * * 0": "full"}}
    run = await start(backend, schedule=["0 3 * * *", "0 3 * * 0"], parameters=[mode])
    agreed = backend.replica.state
    spec = agreed.job_version(agreed.open_runs[run].job_id, 1).spec
    assert [(it.default, it.by_schedule) for it in spec.parameters] == [("changes", {})]


@pytest.mark.parametrize(
    ("caller", "fields", "error", "said"),
    [
        (VIEWER, {}, Forbidden, "the operator role"),
        (Caller("token:ci", "operator", "", scopes=("edit",)), {}, Forbidden, "the run scope"),
        (Caller("token:ci", "operator", "", scopes=("run",)), {}, Forbidden, "the edit scope"),
        (TEAM, {}, Forbidden, "web"),
        (TEAM, {"tags": ["db"]}, Forbidden, "web"),
        (OPERATOR, {"script": ""}, Invalid, "script"),
        (OPERATOR, {"secrets": ["KEY"]}, Invalid, "no secret is named 'KEY'"),
    ],
)
async def test_a_test_run_needs_permission_to_save_and_run_the_job(
    backend, caller, fields, error, said
):
    with pytest.raises(error) as refused:
        await start(backend, caller, **fields)
    assert said in f"{refused.value.message} {getattr(refused.value, 'errors', '')}"
    assert not backend.replica.state.open_runs


async def test_a_limited_user_sees_and_ends_their_own_test_runs(backend):
    run = await start(backend, TEAM, tags=["web"])
    runs = backend.services.runs
    assert (await runs.get(TEAM, run)).trigger == "trial"
    assert runs.may_kill(TEAM, run)
    assert not runs.may_kill(OTHERS, run)
    for ask, given in ((runs.get, run), (runs.kill, RunKill(run=run))):
        with pytest.raises(NotFound):
            await ask(OTHERS, given)
    await backend.launch(run)
    runs.require_visible(TEAM, run, (await runs.get(TEAM, run)).job_id)
    assert (await runs.kill(TEAM, RunKill(run=run))).kill.by == "user:zoe"
    await backend.finish(run, "killed", took=timedelta(seconds=1))
    assert (await runs.get(TEAM, run)).state == "killed"


async def test_only_so_many_are_tried_at_once(backend, monkeypatch):
    monkeypatch.setattr(test_runs, "TRIALS_AT_ONCE", 2)
    first = await start(backend)
    await start(backend)
    with pytest.raises(Conflict, match="too many test runs: 2 are already active"):
        await start(backend)
    await backend.services.get(JobTestService).start(
        ADMIN, {"script": "true"}
    )  # another caller's count
    await backend.services.runs.kill(OPERATOR, RunKill(run=first))
    await start(backend)
