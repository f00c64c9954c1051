"""The notifications page: delivery history, channels and cluster-wide settings."""

from collections import Counter
from typing import Any, Final

from aiohttp import web

from croncord.domain.fields import write_fields
from croncord.domain.notifications.model import JOB_KINDS, WEEKDAYS
from croncord.errors import FieldError, Invalid
from croncord.features.notifications import operations as ops
from croncord.features.notifications.channel_page import ChannelPage, send_test
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.route_page import RoutePage, rule_id
from croncord.features.notifications.route_syntax import parse_routes
from croncord.features.notifications.service import NotificationService
from croncord.features.notifications.smtp_form import smtp_from, smtp_values
from croncord.operations import ReadInput
from croncord.operations.jobs import JobAnswer
from croncord.service import Caller
from croncord.service.alert_routing import alert_coverage
from croncord.text.parsing import parse_list, parse_seconds
from croncord.web import auth
from croncord.web.forms import Form
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.pages.jobs.detail import JOB_CARDS
from croncord.web.pages.settings.forms import (
    NO_FORM,
    RejectedForm,
    digest_of,
    require_unchanged,
    settings_form,
    text_of,
)
from croncord.web.pages.settings.known_tags import KnownTags
from croncord.web.pages.settings_nav import SettingsLink

SHOWN: Final = 50
HERE: Final = "/settings/notifications"


class NotificationPages:
    """Handlers for `/settings/notifications` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._notifications = frame.services.get(NotificationService)

    def routes(self) -> list[web.RouteDef]:
        channel = f"{HERE}/channels/{{name}}"
        return [
            web.get(HERE, self.show),
            settings_form(self.show, HERE, "settings", self.set_settings),
            settings_form(self.show, f"{channel}/test", "channels", self.test_channel),
            settings_form(self.show, f"{channel}/delete", "channels", self.delete_channel),
        ]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        settings = await self._notifications.settings(caller) if caller.may("admin") else None
        typed = write_fields(settings) if settings else None
        rejected = form.post if form.section == "settings" else None
        if typed and rejected is not None:
            typed = _as_typed(typed, rejected)
        routes = settings.routes if settings else []
        job = request.query.get("job", "")
        query = ops.NotificationQuery(job=job, limit=SHOWN)
        history = await self._notifications.list_deliveries(caller, query)
        channels = []
        if caller.may_some_job("edit"):
            channels = (await self._notifications.list_channels(caller, ReadInput())).items
        context = {
            "coverage": await alert_coverage(self._frame.services.state_client, caller),
            "job": job,
            "deliveries": history.items,
            "pending": history.pending,
            "is_admin": caller.may("admin"),
            "channels": channels,
            "routes": [(rule_id(it), it) for it in routes],
            "rule_counts": Counter(name for it in routes for name in it.channels),
            "known_tags": await KnownTags.load(self._frame.services, caller) if routes else None,
            "settings": typed,
            "seen": _digest(settings) if settings else "",
            "smtp": smtp_values(settings.smtp, rejected) if settings else None,
            "form": form,
            "kinds": JOB_KINDS,
            "weekdays": WEEKDAYS,
        }
        return await self._frame.page(request, "notifications.html", context, status=form.status)

    async def test_channel(self, caller: Caller, post: Form) -> web.Response:
        return see_other(HERE, await send_test(self._notifications, caller, str(post["name"])))

    async def delete_channel(self, caller: Caller, post: Form) -> web.Response:
        await self._notifications.delete_channel(caller, ops.ChannelRef(channel=str(post["name"])))
        return see_other(f"{HERE}#channels", f"Channel {post['name']} deleted.")

    async def set_settings(self, caller: Caller, post: Form) -> web.Response:
        """Replace the notification settings. Secrets that are left empty stay unchanged."""
        stored = await self._notifications.settings(caller)
        require_unchanged(post, _digest(stored), "the settings")
        await self._notifications.put_settings(caller, _settings_from(post))
        return see_other(HERE, "Settings saved.")


def _digest(settings: ops.NotifySettingsView) -> str:
    """Leave out the routing rules, which have their own form."""
    events = (settings.on, settings.channels, settings.no_quorum, settings.report)
    return digest_of((events, settings.url, settings.smtp, settings.heartbeat))


def _as_typed(settings: dict[str, Any], post: Form) -> dict[str, Any]:
    """Return the settings with the input of a rejected form, except for secrets."""
    return {
        **settings,
        "on": post.getall("on", []),
        "channels": post.getall("channels", []),
        "report": {
            "channels": post.getall("report.channels", []),
            **{name: text_of(post, f"report.{name}") for name in ("weekday", "hour", "timezone")},
        },
        "no_quorum": bool(post.get("no_quorum")),
        "url": text_of(post, "url"),
        "heartbeat": {
            **settings["heartbeat"],
            "every_seconds": text_of(post, "heartbeat.every_seconds"),
        },
    }


def _settings_from(post: Form) -> dict[str, Any]:
    """Convert the settings form to API fields. Raises Invalid."""
    smtp = smtp_from(post)
    try:
        every_seconds = parse_seconds(text_of(post, "heartbeat.every_seconds") or "60")
    except ValueError as error:
        raise Invalid([FieldError("heartbeat.every_seconds", str(error))]) from None
    try:
        routes = parse_routes(parse_list(text_of(post, "routes")))
    except ValueError as error:
        raise Invalid([FieldError("routes", str(error))]) from None
    hour = text_of(post, "report.hour")[:2] or "8"
    heartbeat: dict[str, Any] = {"every_seconds": every_seconds}
    if url := text_of(post, "value"):
        heartbeat["url"] = url
    elif post.get("no_heartbeat"):
        heartbeat["url"] = ""
    return {
        "on": [str(kind) for kind in post.getall("on", [])],
        "channels": [str(name) for name in post.getall("channels", [])],
        "routes": routes if "routes" in post else None,
        "report": {
            "channels": [str(name) for name in post.getall("report.channels", [])],
            "weekday": text_of(post, "report.weekday") or "monday",
            "hour": int(hour) if hour.isascii() and hour.isdecimal() else hour,
            "timezone": text_of(post, "report.timezone") or "UTC",
        },
        "no_quorum": bool(post.get("no_quorum")),
        "url": text_of(post, "url"),
        "smtp": smtp,
        "heartbeat": heartbeat,
    }


async def _job_history(frame: Frame, request: web.Request, job: JobAnswer) -> Part | None:
    query = ops.NotificationQuery(job=job.id, limit=5)
    page = await frame.services.get(NotificationService).list_deliveries(
        auth.caller(request), query
    )
    return ("job_deliveries.html", {"deliveries": page.items, "job": job}) if page.items else None


PAGES = (NotificationPages, ChannelPage, RoutePage)
SLOTS = {JOB_CARDS: _job_history}
SETTINGS = (
    SettingsLink(
        10,
        "Notifications",
        HERE,
        "Channels, routing rules and delivery history",
        keywords="alerts routes email smtp webhooks " + " ".join(KINDS),
    ),
)
