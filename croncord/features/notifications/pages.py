"""The notifications page: delivery history, channels and cluster-wide settings."""

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from croncord.domain.fields import write_fields
from croncord.domain.notifications.body_template import NAMES
from croncord.domain.notifications.channel_kinds import KINDS
from croncord.domain.notifications.model import DEFAULT_SMTP_PORTS, JOB_KINDS, WEEKDAYS
from croncord.errors import Conflict, CronCordError, FieldError, Invalid
from croncord.features.notifications import operations as ops
from croncord.features.notifications.route_syntax import parse_routes, route_entries
from croncord.features.notifications.service import NotificationService
from croncord.operations import ReadInput
from croncord.service.alert_routing import reports_failures
from croncord.text.parsing import parse_list, parse_seconds
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.pages.jobs.detail import JOB_CARDS, ShownJob

SHOWN: Final = 50
HERE: Final = "/settings/notifications"
_KEPT: Final = ("name", "kind", "chat", "to", "command", "body")
_SECURITY: Final = (
    ("starttls", "STARTTLS"),
    ("tls", "Implicit TLS"),
    ("none", "None (unencrypted)"),
)
_SMTP_TYPED: Final = ("host", "port", "security", "sender", "username")
_OAUTH_TYPED: Final = ("token_url", "client_id", "scope")
Post = Mapping[str, Any]


class NotificationPages:
    """Handlers for `/settings/notifications` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._notifications = frame.services.get(NotificationService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(HERE, self.show),
            web.post(HERE, self.set_settings),
            web.get(f"{HERE}/channels", self.show),  # reload after a rejected form
            web.post(f"{HERE}/channels", self.set_channel),
            web.post(f"{HERE}/channels/{{name}}/test", self.test_channel),
            web.post(f"{HERE}/channels/{{name}}/delete", self.delete_channel),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the delivery history, and the channels and settings that the caller may see."""
        return await self._show(request)

    async def _show(
        self,
        request: web.Request,
        *,
        section: str = "",
        error: CronCordError | None = None,
        typed: Post | None = None,
    ) -> web.Response:
        caller = auth.caller(request)
        settings = await self._notifications.settings(caller) if caller.may("admin") else None
        form = None
        if settings:
            form = write_fields(settings) | {"routes": "\n".join(route_entries(settings.routes))}
            if typed is not None and section == "settings":
                form = _as_typed(form, typed)
        job = request.query.get("job", "")
        query = ops.NotificationQuery(job=job, limit=SHOWN)
        history = await self._notifications.list_deliveries(caller, query)
        channels = []
        if caller.may_some_job("edit"):
            channels = (await self._notifications.list_channels(caller, ReadInput())).items
        is_reported = reports_failures(self._frame.services.replica.state)
        is_retyped = typed is not None and section == "channels"
        context = {
            "reports_failures": is_reported,
            "make_default": "make_default" in (typed or {}) if is_retyped else not is_reported,
            "job": job,
            "deliveries": history.items,
            "pending": history.pending,
            "is_admin": caller.may("admin"),
            "channels": channels,
            "settings": form,
            "smtp_port": _custom_port(form["smtp"]) if form else "",
            "has_client_secret": bool(settings and settings.smtp.oauth),
            "section": section,
            "error": error,
            "typed": {name: str((typed or {}).get(name, "")) for name in _KEPT},
            "channel_kinds": KINDS,
            "body_names": tuple(NAMES),
            "kinds": JOB_KINDS,
            "weekdays": WEEKDAYS,
            "securities": _SECURITY,
        }
        return await self._frame.page(
            request, "notifications.html", context, status=error.status if error else 200
        )

    async def set_channel(self, request: web.Request) -> web.Response:
        post = await form_of(request)
        name, kind = _text(post, "name"), _text(post, "kind")
        fields: dict[str, Any] = {"kind": kind, "make_default": "make_default" in post}
        if url := _text(post, "value"):
            fields["url"] = url
        if receivers := parse_list(_text(post, "to")):
            fields["to"] = receivers
        for field in ("key", "chat", "command", "body"):
            if typed := _text(post, field):
                fields[field] = typed
        definition = ops.ChannelDefinition(channel=name, body=fields)
        try:
            await self._notifications.put_channel(auth.caller(request), definition)
        except Invalid as error:
            return await self._show(request, section="channels", error=error, typed=post)
        return see_other(f"{HERE}#channels", f"Channel {name} saved.")

    async def test_channel(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        notification = await self._notifications.test_channel(
            auth.caller(request), ops.ChannelRef(channel=name)
        )
        attempts = notification.attempts
        if notification.awaits_confirmation:
            result = f"Test notification sent to {name}. The SMTP server has not confirmed it yet."
        elif not attempts:
            result = f"Test notification queued for {name}."
        elif delivery_error := attempts[-1].error:
            error = Conflict(
                f"could not deliver the test notification to {name}: {delivery_error}",
                hint="Delivery will be retried.",
            )
            return await self._show(request, section="channels", error=error)
        else:
            result = (
                f"Test notification delivered to {name}: {attempts[-1].answer or 'empty response'}"
            )
        return see_other(HERE, result)

    async def delete_channel(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        try:
            await self._notifications.delete_channel(
                auth.caller(request), ops.ChannelRef(channel=name)
            )
        except CronCordError as error:
            if error.status != 409:
                raise
            return await self._show(request, section="channels", error=error)
        return see_other(f"{HERE}#channels", f"Channel {name} deleted.")

    async def set_settings(self, request: web.Request) -> web.Response:
        """Replace the notification settings. Secrets that are left empty stay unchanged."""
        caller, post = auth.caller(request), await form_of(request)
        try:
            await self._notifications.put_settings(caller, _settings_from(post))
        except Invalid as error:
            return await self._show(request, section="settings", error=error, typed=post)
        return see_other(f"{HERE}#settings", "Settings saved.")


def _custom_port(smtp: dict[str, Any]) -> object:
    """Leave the field empty for a default port, so that it follows the chosen encryption."""
    return "" if smtp["port"] == DEFAULT_SMTP_PORTS.get(smtp["security"]) else smtp["port"]


def _as_typed(settings: dict[str, Any], post: Any) -> dict[str, Any]:
    """Return the settings with the input of a rejected form, except for secrets."""
    smtp = {name: _text(post, f"smtp.{name}") for name in _SMTP_TYPED}
    oauth = {name: _text(post, f"smtp.oauth.{name}") for name in _OAUTH_TYPED}
    return {
        **settings,
        "on": post.getall("on", []),
        "channels": post.getall("channels", []),
        "routes": _text(post, "routes"),
        "report": {
            "channels": post.getall("report.channels", []),
            **{name: _text(post, f"report.{name}") for name in ("weekday", "hour", "timezone")},
        },
        "no_quorum": bool(post.get("no_quorum")),
        "url": _text(post, "url"),
        "smtp": {**settings["smtp"], **smtp, "oauth": oauth},
        "heartbeat": {
            **settings["heartbeat"],
            "every_seconds": _text(post, "heartbeat.every_seconds"),
        },
    }


def _smtp_from(post: Post) -> dict[str, Any]:
    """Return the SMTP fields of the settings form. Raises Invalid."""
    security = _text(post, "smtp.security") or "starttls"
    port = _text(post, "smtp.port") or str(DEFAULT_SMTP_PORTS.get(security, 587))
    if not (port.isascii() and port.isdecimal()) or len(port) > 5:
        raise Invalid([FieldError("smtp.port", f"{port[:16]!r} is not a valid port")])
    smtp: dict[str, Any] = {
        "host": _text(post, "smtp.host"),
        "port": int(port),
        "security": security,
        "sender": _text(post, "smtp.sender"),
        "username": _text(post, "smtp.username"),
    }
    if password := str(post.get("password", "")):
        smtp["password"] = password
    oauth = {name: _text(post, f"smtp.oauth.{name}") for name in ("token_url", "client_id")}
    if any(oauth.values()):
        optional = {
            "scope": _text(post, "smtp.oauth.scope"),
            "client_secret": _text(post, "client_secret"),
        }
        smtp["oauth"] = oauth | {name: value for name, value in optional.items() if value}
    return smtp


def _settings_from(post: Any) -> dict[str, Any]:
    """Convert the settings form to API fields. Raises Invalid."""
    smtp = _smtp_from(post)
    try:
        every_seconds = parse_seconds(_text(post, "heartbeat.every_seconds") or "60")
    except ValueError as error:
        raise Invalid([FieldError("heartbeat.every_seconds", str(error))]) from None
    try:
        routes = parse_routes(parse_list(_text(post, "routes")))
    except ValueError as error:
        raise Invalid([FieldError("routes", str(error))]) from None
    hour = _text(post, "report.hour")[:2] or "8"
    heartbeat: dict[str, Any] = {"every_seconds": every_seconds}
    if url := _text(post, "value"):
        heartbeat["url"] = url
    elif post.get("no_heartbeat"):
        heartbeat["url"] = ""
    return {
        "on": [str(kind) for kind in post.getall("on", [])],
        "channels": [str(name) for name in post.getall("channels", [])],
        "routes": routes,
        "report": {
            "channels": [str(name) for name in post.getall("report.channels", [])],
            "weekday": _text(post, "report.weekday") or "monday",
            "hour": int(hour) if hour.isascii() and hour.isdecimal() else hour,
            "timezone": _text(post, "report.timezone") or "UTC",
        },
        "no_quorum": bool(post.get("no_quorum")),
        "url": _text(post, "url"),
        "smtp": smtp,
        "heartbeat": heartbeat,
    }


def _text(post: Post, name: str) -> str:
    return str(post.get(name, "")).strip()


async def _job_history(frame: Frame, request: web.Request, job: ShownJob) -> Part | None:
    query = ops.NotificationQuery(job=job.id, limit=5)
    page = await frame.services.get(NotificationService).list_deliveries(
        auth.caller(request), query
    )
    return ("job_deliveries.html", {"deliveries": page.items, "job": job}) if page.items else None


PAGES = (NotificationPages,)
SLOTS = {JOB_CARDS: _job_history}
