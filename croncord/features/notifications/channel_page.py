"""The form that adds or edits a notification channel."""

from typing import Any, Final

from aiohttp import web

from croncord.domain.notifications.model import INCIDENT_TOOLS
from croncord.errors import Conflict, Invalid
from croncord.features.notifications import operations as ops
from croncord.features.notifications.channels.body_template import NAMES
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.service import NotificationService
from croncord.features.notifications.smtp_form import smtp_from, smtp_values
from croncord.operations import ReadInput
from croncord.service import Caller
from croncord.text.parsing import parse_list, quoted
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import (
    NO_FORM,
    RejectedForm,
    digest_of,
    require_unchanged,
    text_of,
)

_LIST: Final = "/settings/notifications"
HERE: Final = f"{_LIST}/channels"
_NOT_SECRET: Final = ("name", "chat", "to", "command", "body", "style", "make_default")


class ChannelPage:
    """Handlers for the form. `?kind=` selects the service, and `?name=` a channel to edit."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._notifications = frame.services.get(NotificationService)

    def routes(self) -> list[web.RouteDef]:
        return [web.get(HERE, self.show), web.post(HERE, self.save)]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        if not caller.may("admin"):
            return see_other(_LIST)
        given = form.post or request.query
        name = str(given.get("name", "")).strip()
        stored = None if form.section == "new" else await self._channel(caller, name)
        kind = str(given.get("kind", stored.kind if stored else ""))
        typed: dict[str, Any] = {field: given.get(field, "") for field in _NOT_SECRET}
        if not form.error:
            typed["make_default"] = not (
                stored or self._frame.services.replica.state.notify_rule.channels
            )
            if stored:
                to = ", ".join(quoted(it, ",") for it in stored.to)
                typed.update(chat=stored.chat, to=to, command=stored.command, body=stored.body)
                typed["style"] = stored.style if stored.kind == kind else ""
        server = (await self._notifications.settings(caller)).smtp
        # After a failed test, the user can still correct the server that this form has just saved.
        has_server_input = "smtp.host" in form.post
        is_unsaved = has_server_input and form.section != "test"
        context = {
            "form": form,
            "typed": typed,
            "stored": stored,
            "seen": _digest(stored),
            "kind": kind,
            "has_style": kind not in INCIDENT_TOOLS,
            "channel_kinds": KINDS,
            "body_names": tuple(NAMES),
            "asks_for_server": kind == "email" and (has_server_input or not server.host),
            "smtp": smtp_values(server, form.post if is_unsaved else None),
            "smtp_seen": digest_of(server),
        }
        return await self._frame.page(request, "channel.html", context, status=form.status)

    async def save(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        post = await form_of(request)
        caller.require("admin")
        name = text_of(post, "name")
        section = "new" if "is_new" in post else "edit"
        stored = await self._channel(caller, name)
        if section == "new" and stored:
            taken = Conflict(
                f"channel {name} already exists", hint="Choose another name, or edit that channel."
            )
            return await self.show(request, RejectedForm(section, taken, post))
        try:
            require_unchanged(post, _digest(stored), "this channel")
            await self._put(caller, ops.ChannelDefinition(channel=name, body=_fields(post)), post)
        except (Invalid, Conflict) as error:
            return await self.show(request, RejectedForm(section, error, post))
        saved = f"Channel {name} saved."
        if "test" not in post:
            return see_other(_LIST, saved)
        try:
            return see_other(_LIST, f"{saved} {await send_test(self._notifications, caller, name)}")
        except Conflict as error:
            failure = Conflict(
                f"the channel was saved, but CronCord {error.message}",
                hint="Check the fields below, then test again.",
            )
            return await self.show(request, RejectedForm("test", failure, post))

    async def _put(self, caller: Caller, channel: ops.ChannelDefinition, post: Form) -> None:
        if "smtp.host" not in post:
            await self._notifications.put_channel(caller, channel)
            return
        server = (await self._notifications.settings(caller)).smtp
        if post.get("smtp.seen", digest_of(server)) != digest_of(server):
            raise Conflict(
                f"someone set the mail server to {server.host or 'none'} after you opened this form",
                hint="Save again to replace it with yours.",
            )
        await self._notifications.put_channel_with_server(caller, channel, smtp_from(post))

    async def _channel(self, caller: Caller, name: str) -> ops.ChannelView | None:
        channels = await self._notifications.list_channels(caller, ReadInput())
        return next((it for it in channels.items if it.name == name), None)


async def send_test(notifications: NotificationService, caller: Caller, name: str) -> str:
    """Send a test notification and describe the result. Raises Conflict if the attempt failed."""
    notification = await notifications.test_channel(caller, ops.ChannelRef(channel=name))
    if notification.awaits_confirmation:
        return f"Test notification sent to {name}. The SMTP server has not confirmed it yet."
    if not notification.attempts:
        return f"Test notification queued for {name}."
    attempt = notification.attempts[-1]
    if attempt.error:
        raise Conflict(
            f"could not deliver the test notification to {name}: {attempt.error}",
            hint="Delivery will be retried.",
        )
    return f"Test notification delivered to {name}: {attempt.answer or 'empty response'}"


def _digest(it: ops.ChannelView | None) -> str:
    return digest_of(it and (it.kind, it.to, it.command, it.chat, it.body, it.style))


def _fields(post: Form) -> dict[str, Any]:
    fields: dict[str, Any] = {"kind": text_of(post, "kind"), "make_default": "make_default" in post}
    if url := text_of(post, "value"):
        fields["url"] = url
    if receivers := parse_list(text_of(post, "to")):
        fields["to"] = receivers
    for field in ("key", "chat", "command", "body", "style"):
        if typed := text_of(post, field):
            fields[field] = typed
    return fields
