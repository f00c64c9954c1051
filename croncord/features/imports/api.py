"""Job import endpoint: `/api/v1/jobs:import`."""

from aiohttp import web

from croncord.features.imports.service import ImportAnswer, ImportService, ImportWish
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response


async def take(call: Call[NoQuery]) -> web.Response:
    body = await call.body(ImportWish)
    return json_response(await call.services.get(ImportService).take(call.caller, body))


ENDPOINTS = (
    Endpoint(
        method="POST",
        path="/api/v1/jobs:import",
        handler=take,
        summary="Import jobs from a crontab, a Cronicle or Dkron export, or a job file. Set "
        "`dry_run` to preview the import",
        role="operator",
        body=ImportWish,
        answer=ImportAnswer,
    ),
)
