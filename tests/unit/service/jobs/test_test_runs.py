"""A script runs before its job is saved: once, within limits, and nothing follows from it."""

from datetime import timedelta

import pytest
from msgspec import to_builtins
from sample_services import ADMIN, OPERATOR, VIEWER

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Forbidden, Invalid, NotFound
from croncord.operations.runs import RunKill, RunsQuery
from croncord.service import Caller
from croncord.service.jobs import test_runs

TEAM = Caller(
    "user:zoe", "viewer", "", grants=(Grant(role="operator", tags=("web",), run_as=("*",)),)
)
OTHERS = Caller(
    "user:max", "viewer", "", grants=(Grant(role="operator", tags=("db",), run_as=("*",)),)
)


async def start(office, caller=OPERATOR, **fields):
    run = await office.services.trials.start(caller, {"script": "false\n", **fields})
    return run.id


async def test_nothing_follows_from_a_trial(office):
    job = await office.job(
        "load", retries={"count": 3}, pause_after_failures=1, notify={"on": ["failure"]}
    )
    await office.job("then", after=[{"job": "load", "on": "always"}])
    before = await office.services.jobs.get(ADMIN, "load")
    run = await start(office, **to_builtins(job))
    await office.launch(run)
    await office.write(run, b"oops\n")
    await office.finish(run, "failed")
    state = office.replica.state
    assert not state.open_runs
    assert not state.deliveries
    assert state.run(run) is None
    assert list(state.versions) == [job.id, state.job_named("then").id]
    assert await office.services.jobs.get(ADMIN, "load") == before
    assert (await office.services.runs.list(ADMIN, RunsQuery(job="load"))).items == []
    (row,) = (await office.services.runs.list(ADMIN, RunsQuery())).items
    told = (row.id, row.job, row.trigger, row.state, row.by)
    assert told == (run, "load", "trial", "failed", "user:bob")


async def test_a_trial_needs_neither_name_nor_schedule_and_ends_soon(office):
    run = await start(
        office,
        name="",
        schedule="not yet",
        calendars=["unknown"],
        target={"every_node": True},
        limits={"log_bytes": 2**30},
        timeout_seconds=86400,
    )
    agreed = office.replica.state
    spec = agreed.job_version(agreed.open_runs[run].job_id, 1).spec
    assert (spec.name, spec.target.every_node) == ("new job", False)
    assert (spec.timeout_seconds, spec.limits.log_bytes) == (900, 4 * 2**20)
    run = await start(office, timeout_seconds=5, limits={"log_bytes": 2000})
    spec = agreed.job_version(agreed.open_runs[run].job_id, 1).spec
    assert (spec.timeout_seconds, spec.limits.log_bytes) == (5, 2000)


async def test_a_job_with_values_by_schedule_is_tried_with_the_usual_ones(office):
    mode = {"name": "MODE", "default": "changes", "by_schedule": {"0 3 * * 0": "full"}}
    run = await start(office, schedule=["0 3 * * *", "0 3 * * 0"], parameters=[mode])
    agreed = office.replica.state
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
async def test_who_may_not_save_and_run_it_may_not_try_it(office, caller, fields, error, said):
    with pytest.raises(error) as refused:
        await start(office, caller, **fields)
    assert said in f"{refused.value.message} {getattr(refused.value, 'errors', '')}"
    assert not office.replica.state.open_runs


async def test_who_is_limited_to_some_jobs_sees_and_ends_their_own_trials(office):
    run = await start(office, TEAM, tags=["web"])
    runs = office.services.runs
    assert (await runs.get(TEAM, run)).trigger == "trial"
    assert runs.may_kill(TEAM, run)
    assert not runs.may_kill(OTHERS, run)
    for ask, given in ((runs.get, run), (runs.kill, RunKill(run=run))):
        with pytest.raises(NotFound):
            await ask(OTHERS, given)
    await office.launch(run)
    runs.require_visible(TEAM, run, (await runs.get(TEAM, run)).job_id)
    assert (await runs.kill(TEAM, RunKill(run=run))).kill.by == "user:zoe"
    await office.finish(run, "killed", took=timedelta(seconds=1))
    assert (await runs.get(TEAM, run)).state == "killed"


async def test_only_so_many_are_tried_at_once(office, monkeypatch):
    monkeypatch.setattr(test_runs, "TRIALS_AT_ONCE", 2)
    first = await start(office)
    await start(office)
    with pytest.raises(Conflict, match="too many test runs: 2 are already active"):
        await start(office)
    await office.services.trials.start(ADMIN, {"script": "true"})  # another caller's count
    await office.services.runs.kill(OPERATOR, RunKill(run=first))
    await start(office)
