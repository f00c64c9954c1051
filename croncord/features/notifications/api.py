"""`/api/v1/notifications`: delivery history, channels and cluster-wide settings."""

from aiohttp import web

from croncord.features.notifications.schemas import (
    ChannelBody,
    ChannelView,
    NotificationView,
    NotifySettingsBody,
    NotifySettingsView,
)
from croncord.features.notifications.service import NotificationService, State
from croncord.operations import View
from croncord.service.alert_routing import reports_failures
from croncord.web.api.endpoint import (
    Call,
    Endpoint,
    NoQuery,
    ReadQuery,
    json_response,
    no_content,
)

NOTIFICATIONS = "/api/v1/notifications"
CHANNELS = NOTIFICATIONS + "/channels"
CHANNEL = CHANNELS + "/{channel}"
SETTINGS = NOTIFICATIONS + "/settings"


class NotificationQuery(ReadQuery, frozen=True, kw_only=True):
    """Filters and pagination for the delivery history."""

    job: str = ""
    """Name or ID."""
    state: tuple[State, ...] = ()
    limit: int = 100
    cursor: str = ""


class NotificationPage(View, frozen=True, kw_only=True):
    """A page of the notification delivery history, newest first.

    `pending` counts the matching notifications on all pages that are waiting for delivery.
    """

    items: list[NotificationView]
    next_cursor: str | None
    pending: int


class ChannelList(View, frozen=True, kw_only=True):
    """All notification channels, sorted by name.

    `reports_failures` is false while no channel receives the failures of any job.
    """

    items: list[ChannelView]
    reports_failures: bool


async def list_notifications(call: Call[NotificationQuery]) -> web.Response:
    query = call.query
    return json_response(
        await call.services.get(NotificationService).list(
            call.caller,
            job=query.job,
            state=query.state,
            limit=query.limit,
            cursor=query.cursor,
            stale=bool(query.stale),
        )
    )


async def list_channels(call: Call[ReadQuery]) -> web.Response:
    service = call.services.get(NotificationService)
    items = await service.channels(call.caller, stale=bool(call.query.stale))
    return json_response(
        {"items": items, "reports_failures": reports_failures(call.services.replica.state)}
    )


async def put_channel(call: Call[NoQuery]) -> web.Response:
    name, fields = call.part("channel"), await call.fields()
    return json_response(
        await call.services.get(NotificationService).put_channel(call.caller, name, fields)
    )


async def delete_channel(call: Call[NoQuery]) -> web.Response:
    await call.services.get(NotificationService).delete_channel(call.caller, call.part("channel"))
    return no_content()


async def test_channel(call: Call[NoQuery]) -> web.Response:
    notification = await call.services.get(NotificationService).test(
        call.caller, call.part("channel")
    )
    return json_response(notification, status=202)


async def settings(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    return json_response(
        await call.services.get(NotificationService).settings(call.caller, stale=stale)
    )


async def put_settings(call: Call[NoQuery]) -> web.Response:
    return json_response(
        await call.services.get(NotificationService).put_settings(call.caller, await call.fields())
    )


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=NOTIFICATIONS,
        handler=list_notifications,
        summary="List the notification delivery history, including pending notifications and "
        "delivery attempts",
        query=NotificationQuery,
        answer=NotificationPage,
    ),
    Endpoint(
        method="GET",
        path=SETTINGS,
        handler=settings,
        summary="Get the cluster-wide notification settings",
        role="admin",
        query=ReadQuery,
        answer=NotifySettingsView,
    ),
    Endpoint(
        method="PUT",
        path=SETTINGS,
        handler=put_settings,
        summary="Replace the cluster-wide notification settings. The SMTP password and the "
        "cluster heartbeat URL are not changed if you omit them",
        role="admin",
        body=NotifySettingsBody,
        answer=NotifySettingsView,
    ),
    Endpoint(
        method="GET",
        path=CHANNELS,
        handler=list_channels,
        summary="List notification channels",
        role="operator",
        query=ReadQuery,
        answer=ChannelList,
    ),
    Endpoint(
        method="PUT",
        path=CHANNEL,
        handler=put_channel,
        summary="Create or replace a notification channel",
        role="admin",
        body=ChannelBody,
        answer=ChannelView,
    ),
    Endpoint(
        method="DELETE",
        path=CHANNEL,
        handler=delete_channel,
        summary="Delete a notification channel. Fails if a job or the notification settings use "
        "the channel",
        role="admin",
        status=204,
    ),
    Endpoint(
        method="POST",
        path=CHANNEL + "/test",
        handler=test_channel,
        summary="Send a test notification to a channel",
        role="admin",
        answer=NotificationView,
        status=202,
    ),
)
