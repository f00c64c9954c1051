"""Retrying a workflow from a step, with uploaded input files."""

from aiohttp import web

from croncord.features.workflows.operations import CONTINUE_WORKFLOW, ContinueBody
from croncord.operations.runs import RunRef
from croncord.web.api.endpoint import Call, handles
from croncord.web.api.runs import accepted
from croncord.web.api.start_body import read_start


@handles(CONTINUE_WORKFLOW)
async def continue_workflow(call: Call[RunRef]) -> web.Response:
    body, files = await read_start(call, ContinueBody)
    run = await call.services.reruns.resume(
        call.caller,
        call.input.run,
        environment=body.environment,
        parameters=body.parameters,
        files=files,
        fire_dependents=body.fire_dependents,
    )
    return accepted(run)
