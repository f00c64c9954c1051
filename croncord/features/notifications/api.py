"""Handlers for the notification settings.

The response contains stored structs, whose default values JSON encoding would omit.
"""

from aiohttp import web

from croncord.domain.fields import write_fields
from croncord.features.notifications import operations as ops
from croncord.features.notifications.service import NotificationService
from croncord.operations import ReadInput
from croncord.web.api.endpoint import Call, handles, json_response


@handles(ops.GET_SETTINGS)
async def get_settings(call: Call[ReadInput]) -> web.Response:
    service = call.services.get(NotificationService)
    settings = await service.settings(call.caller, stale=bool(call.input.stale))
    return json_response(write_fields(settings))


@handles(ops.PUT_SETTINGS)
async def put_settings(call: Call[ops.SettingsDefinition]) -> web.Response:
    service = call.services.get(NotificationService)
    return json_response(write_fields(await service.put_settings(call.caller, call.input.body)))
