"""What people see of a flow, and going on from a part of it."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.record import Messages
from croncord.errors import Conflict, Forbidden, NotFound
from croncord.operations.jobs import JobFields
from croncord.service import Caller
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER


async def nightly(backend):
    """`load` starts `left` and `right`; `join` waits for both, `alarm` for a failure of `left`."""
    await backend.job("load")
    for name in ("left", "right"):
        await backend.job(name, after=[{"job": "load"}], tags=["seen"])
    both = [{"job": "left"}, {"job": "right"}]
    await backend.job("join", after=both, after_mode="all", tags=["seen"])
    await backend.job("alarm", after=[{"job": "left", "on": "failure"}])
    return await backend.ran("load")


async def end(backend, name, state="succeeded", **fields):
    (run,) = [run for run in backend.replica.state.open_runs.values() if run.job == name]
    await backend.launch(run.id)
    await backend.finish(run.id, state, **fields)
    return run.id


async def parts(backend, run, caller=VIEWER):
    flow = await backend.services.flows.get(caller, run)
    told = {part.job: (part.state, part.text) for part in flow.parts}
    return flow.state, told


async def test_each_part_says_how_it_stands_and_what_it_waits_for(backend):
    flow = await nightly(backend)
    state, told = await parts(backend, flow)
    assert state == "running"
    assert [told[name][0] for name in ("load", "left", "right")] == [
        "succeeded",
        "pending",
        "pending",
    ]
    assert told["join"] == ("waiting", "waiting for left, right")
    assert told["alarm"] == ("waiting", "waiting for left")
    right = await end(backend, "right", messages=Messages(outputs={"rows": "12"}))
    assert (await parts(backend, right))[1]["join"] == ("waiting", "waiting for left")
    left = await end(backend, "left", "failed")
    await end(backend, "alarm")
    state, told = await parts(backend, left)
    assert state == "failed"
    assert told["join"] == ("skipped", "cannot start: left did not succeed")
    whole = await backend.services.flows.get(VIEWER, flow)
    assert whole.flow == flow
    assert [run.messages.outputs for part in whole.parts for run in part.runs].count(
        {"rows": "12"}
    ) == 1
    assert [part.go_on_from for part in whole.parts if part.go_on_from] == [[left]]


async def test_it_resumes_from_the_failed_step_also_from_the_run_history_alone(backend):
    flow = await nightly(backend)
    await end(backend, "right")
    failed = await end(backend, "left", "failed")
    await end(backend, "alarm")
    for _ in range(6):  # the agreed state forgets it meanwhile
        await backend.ran("left")
    assert backend.replica.state.run(failed) is None
    again = await backend.services.reruns.resume(OPERATOR, failed)
    assert again.flow == flow
    assert (await backend.services.reruns.resume(OPERATOR, failed)).id == again.id
    assert (await parts(backend, flow))[1]["join"] == ("waiting", "waiting for left")
    with pytest.raises(Conflict, match="its state is pending"):
        await backend.services.reruns.resume(OPERATOR, again.id)
    await end(backend, "left")
    await end(backend, "join")
    state, told = await parts(backend, failed)
    assert (state, told["join"]) == ("succeeded", ("succeeded", ""))


async def test_resuming_from_a_step_needs_permission_to_run_its_job(backend):
    await nightly(backend)
    failed = await end(backend, "left", "failed")
    with pytest.raises(Forbidden):
        await backend.services.reruns.resume(VIEWER, failed)
    with pytest.raises(NotFound):
        await backend.services.flows.get(VIEWER, "0" * 24)


async def test_a_limited_caller_sees_their_parts_and_no_id_of_others(backend):
    flow = await nightly(backend)
    left = await end(backend, "left", "failed")
    await end(backend, "right")
    team = Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(role="viewer", tags=("seen",)),))
    told = await backend.services.flows.get(team, left)
    assert [part.job for part in told.parts] == ["left", "right", "join"]
    assert flow not in str(told)
    with pytest.raises(NotFound):
        await backend.services.flows.get(team, flow)


async def test_a_single_run_has_no_workflow_link_and_usual_times_are_known_from_three_runs_on(
    backend,
):
    await backend.job("alone")
    run = await backend.ran("alone")
    assert not backend.services.flows.is_in_workflow(ADMIN, run)
    for count in range(3):
        flow = await backend.services.flows.get(VIEWER, run)
        assert (flow.parts[0].usual_ms is None) == (count < 2)
        other = (await backend.run("alone")).id
        await backend.launch(other)
        await backend.finish(other, took=timedelta(seconds=1))
    await backend.job("next", after=[{"job": "alone"}])
    assert backend.services.flows.is_in_workflow(ADMIN, run)


async def test_a_job_gets_a_warning_when_its_upstream_jobs_are_never_in_one_workflow(backend):
    await nightly(backend)
    await backend.job("elsewhere", schedule="@daily")

    async def warnings(mode, *names):
        fields = {"name": "new", "script": "true\n", "after_mode": mode}
        fields["after"] = [{"job": name} for name in names]
        return (await backend.services.jobs.checks.validate(ADMIN, JobFields(body=fields))).warnings

    (told,) = await warnings("all", "left", "elsewhere")
    assert told.startswith("This job would never start: it waits for all of left, elsewhere")
    assert await warnings("any", "left", "elsewhere") == []
    assert await warnings("all", "left", "right") == []
    assert await warnings("all", "load", "join") == []
