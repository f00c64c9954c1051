"""Workflow endpoints: `/api/v1/flows`, and retrying a workflow from a step."""

import msgspec
from aiohttp import web

from croncord.domain.model import Value
from croncord.operations.runs import FlowView, RunView, WaitSeconds
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response
from croncord.web.api.runs import RUN, RUNS
from croncord.web.api.start_body import read_start
from croncord.web.api.waiting import wait_for_end


class ContinueBody(Value, frozen=True, kw_only=True):
    """Request to retry a workflow from a step. Omitted values are taken from the original run."""

    environment: dict[str, str] | None = None
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)


class FlowQuery(ReadQuery, frozen=True, kw_only=True):
    """Options for reading a workflow."""

    wait: WaitSeconds = 0
    """Respond when the workflow has finished, after this many seconds at most."""


async def get(call: Call[FlowQuery]) -> web.Response:
    flows, run_id, stale = call.services.flows, call.part("flow"), bool(call.query.stale)
    flow = await flows.get(call.caller, run_id, stale=stale)
    if call.query.wait and flow["state"] == "running":
        await wait_for_end(call, run_id, call.query.wait, workflow=True)
        flow = await flows.get(call.caller, run_id, stale=stale)
    return json_response(flow)


async def continue_workflow(call: Call[NoQuery]) -> web.Response:
    body, files = await read_start(call, ContinueBody)
    run = await call.services.reruns.resume(
        call.caller,
        call.part("run"),
        environment=body.environment,
        parameters=body.parameters,
        files=files,
    )
    return json_response(run, status=202, headers={"Location": f"{RUNS}/{run['id']}"})


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/flows/{flow}",
        handler=get,
        summary="Get a workflow and its steps by the ID of any run in the workflow. Set "
        "`wait` to wait up to that many seconds for the workflow to finish",
        query=FlowQuery,
        answer=FlowView,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/continue",
        handler=continue_workflow,
        summary="Retry a workflow from a step that did not succeed. The step runs again, "
        "followed by its downstream steps. Input files are reused. To replace them, upload "
        "new files in the same way as with `POST /api/v1/jobs/{job}/run`",
        role="operator",
        body=ContinueBody,
        form="run",
        answer=RunView,
        status=202,
    ),
)
