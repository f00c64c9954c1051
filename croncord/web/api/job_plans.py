"""A job plan as JSON or Markdown."""

from aiohttp import web

from croncord.jobfiles.markdown import plan_markdown
from croncord.operations.job_plans import MARKDOWN, PLAN_JOBS, PlanRequest
from croncord.web.api.endpoint import Call, handles, json_response


@handles(PLAN_JOBS)
async def plan(call: Call[PlanRequest]) -> web.Response:
    result = await call.services.plans.plan(call.caller, call.input)
    if MARKDOWN in call.request.headers.get("Accept", ""):
        return web.Response(text=plan_markdown(result), content_type=MARKDOWN)
    return json_response(result)
