"""The form that adds, edits or deletes a routing rule."""

import hashlib
from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.notifications.model import Route
from croncord.errors import Conflict, NotFound
from croncord.features.notifications.service import NotificationService
from croncord.operations import ReadInput
from croncord.service import Caller
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import NO_FORM, RejectedForm, settings_form, text_of
from croncord.web.pages.settings.known_tags import KnownTags

_LIST: Final = "/settings/notifications"
HERE: Final = f"{_LIST}/routes"


def rule_id(route: Route) -> str:
    """Identify a rule by its content, because its position changes when another is deleted."""
    return hashlib.sha256(msgspec.json.encode(route)).hexdigest()[:16]


class RoutePage:
    """Handlers for the form. `?rule=` selects a rule to edit."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._notifications = frame.services.get(NotificationService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(HERE, self.show),
            settings_form(self.show, HERE, "rule", self.save),
            web.post(f"{HERE}/delete", self.delete),
        ]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        wanted = str((form.post or request.query).get("rule", ""))
        stored = await self._rule(caller, wanted)
        if wanted and not stored and not form.error:
            raise _not_found()
        context = {
            "form": form,
            "rule": wanted if stored else "",
            "typed": stored if stored and not form.error else _fields(form.post, stored),
            "channels": (await self._notifications.list_channels(caller, ReadInput())).items,
            "known_tags": await KnownTags.load(self._frame.services, caller),
        }
        return await self._frame.page(request, "route.html", context, status=form.status)

    async def save(self, caller: Caller, post: Form) -> web.Response:
        wanted = text_of(post, "rule")
        stored = await self._rule(caller, wanted)
        if wanted and not stored:
            raise Conflict(
                "this rule was changed or deleted while you edited it",
                hint="Save again to add your version as a new rule.",
            )
        await self._notifications.replace_route(caller, stored, _fields(post, stored))
        return see_other(f"{_LIST}#routes", "Routing rule saved.")

    async def delete(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        stored = await self._rule(caller, text_of(await form_of(request), "rule"))
        if not stored:
            raise _not_found()
        await self._notifications.replace_route(caller, stored, None)
        return see_other(f"{_LIST}#routes", "Routing rule deleted.")

    async def _rule(self, caller: Caller, wanted: str) -> Route | None:
        settings = await self._notifications.settings(caller)
        return next((it for it in settings.routes if rule_id(it) == wanted), None)


def _not_found() -> NotFound:
    return NotFound(
        "this routing rule was changed or deleted",
        hint="Settings → Notifications lists the current rules.",
    )


def _fields(post: Form, stored: Route | None) -> dict[str, Any]:
    """Return the API fields. Surrounding spaces are removed, unless the stored rule has them."""
    fields: dict[str, Any] = {"channels": [str(name) for name in post.getall("channels", [])]}
    for name in ("tag", "prefix"):
        is_unchanged = stored and post.get(name) == getattr(stored, name)
        fields[name] = post[name] if is_unchanged else text_of(post, name)
    return fields
