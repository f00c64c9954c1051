"""Job import endpoint: `/api/v1/jobs:import`."""

from aiohttp import web

from croncord.features.imports.service import ImportAnswer, ImportWish
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_answer


async def take(call: Call[NoQuery]) -> web.Response:
    wish = await call.body(ImportWish)
    return json_answer(await call.services.imports.take(call.caller, wish))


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
