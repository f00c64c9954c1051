"""Run operations that wait for a result or set response headers."""

from aiohttp import web

from croncord.operations.runs import (
    GET_RUN,
    GET_WORKFLOW,
    RERUN,
    RunQuery,
    RunRef,
    RunView,
    WorkflowQuery,
)
from croncord.web.api.endpoint import Call, handles, json_response
from croncord.web.api.waiting import wait_for_end


@handles(GET_RUN)
async def get(call: Call[RunQuery]) -> web.Response:
    runs = call.services.runs
    run_id = call.input.run
    stale = bool(call.input.stale)
    run = await runs.get(call.caller, run_id, stale=stale)
    if call.input.wait:
        await wait_for_end(call, run_id, call.input.wait)
        run = await runs.get(call.caller, run_id, stale=stale)
    return json_response(
        call.services.runs.with_outcome(call.caller, run, call.services.flows.group(run_id))
    )


@handles(GET_WORKFLOW)
async def get_workflow(call: Call[WorkflowQuery]) -> web.Response:
    flows = call.services.flows
    run_id = call.input.flow
    stale = bool(call.input.stale)
    flow = await flows.get(call.caller, run_id, stale=stale)
    if call.input.wait and flow.state == "running":
        await wait_for_end(call, run_id, call.input.wait, workflow=True)
        flow = await flows.get(call.caller, run_id, stale=stale)
    return json_response(flow)


@handles(RERUN)
async def rerun(call: Call[RunRef]) -> web.Response:
    return accepted(await call.services.reruns.rerun(call.caller, call.input.run))


def accepted(run: RunView) -> web.Response:
    """Return the response for a new run."""
    return json_response(run, status=202, headers={"Location": f"/api/v1/runs/{run.id}"})
