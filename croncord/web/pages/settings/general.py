"""The list of settings pages, and the pages for the own account, retention and label limits."""

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.model import Retention
from croncord.domain.retention import LAST_RUNS, RetentionLimits
from croncord.domain.spellings import standard_spelling
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import Input, ReadInput
from croncord.operations import auth as ops
from croncord.operations.cluster import DefaultRetentionChange, LabelLimits, LabelLimitsChange
from croncord.service import Caller
from croncord.service.auth.throttle import Throttled
from croncord.service.cluster.settings import ClusterSettingsService
from croncord.service.runs.retained import limit_text
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import (
    NO_FORM,
    RejectedForm,
    digest_of,
    require_unchanged,
    settings_form,
    text_of,
)


class SettingsPages:
    """Handlers for `/settings` and its pages that have a single form."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._settings = frame.services.get(ClusterSettingsService)
        self._users = frame.services.users

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/settings", self.show),
            web.get("/settings/account", self.account),
            web.post("/settings/password", self.change_password),
            web.get("/settings/label-limits", self.limits),
            settings_form(self.limits, "/settings/label-limits", "limits", self.set_limits),
            web.get("/settings/retention", self.retention),
            settings_form(self.retention, "/settings/retention", "retention", self.set_retention),
        ]

    async def show(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        links = [it for it in self._frame.settings_links if it.is_shown_to(caller)]
        return await self._frame.page(request, "settings.html", {"links": links})

    async def account(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        context = {
            "form": form,
            "access": ops.permissions_text(await self._users.me(caller, Input())),
            "has_password": self._users.has_password(caller),
        }
        return await self._frame.page(request, "settings_account.html", context, status=form.status)

    async def limits(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        caller.require("admin")
        limits = (await self._settings.label_limits(caller, ReadInput())).limits
        saved = "".join(f"{label} {limit}\n" for label, limit in limits.items())
        context = {
            "form": form,
            "lines": form.value("limits", "limits") if form.error else saved,
            "seen": digest_of(limits),
        }
        return await self._frame.page(request, "settings_limits.html", context, status=form.status)

    async def retention(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        caller.require("admin")
        configured = (await self._settings.retention(caller, ReadInput(stale="allow"))).configured
        saved = {
            name: limit_text(name, value).replace(",", "")
            for name in Retention.__struct_fields__
            if (value := getattr(configured, name)) is not None
        }
        built_in = RetentionLimits().by_field()
        context = {
            "form": form,
            "typed": form.post if form.error else saved,
            "seen": digest_of(configured),
            "built_in": {name: limit_text(name, value) for name, value in built_in.items()},
            "last_runs": LAST_RUNS,
        }
        return await self._frame.page(
            request, "settings_retention.html", context, status=form.status
        )

    async def change_password(self, request: web.Request) -> web.Response:
        """Change the caller's password. This browser stays signed in."""
        post = await form_of(request)
        caller = auth.caller(request)
        try:
            fields = _password_change(post)
            name = caller.name.removeprefix("user:")
            cookie = await self._services.access.change_password(caller, name, fields)
        except (Invalid, Conflict, Throttled) as error:
            return await self.account(request, RejectedForm("you", error))
        response = see_other(
            "/settings/account", "Password changed. Your other sessions were signed out."
        )
        auth.begin_session(request, response, cookie)
        return response

    async def set_retention(self, caller: Caller, post: Form) -> web.Response:
        caller.require("admin")
        stored = await self._settings.retention(caller, ReadInput())
        require_unchanged(post, digest_of(stored.configured), "the retention")
        typed = {
            name: text for name in Retention.__struct_fields__ if (text := text_of(post, name))
        }
        retention = read_fields(Retention, standard_spelling(Retention, typed), from_text=True)
        await self._settings.set_retention(caller, DefaultRetentionChange(body=retention))
        return see_other("/settings/retention", "Default retention saved.")

    async def set_limits(self, caller: Caller, post: Form) -> web.Response:
        caller.require("admin")
        stored = await self._settings.label_limits(caller, ReadInput())
        require_unchanged(post, digest_of(stored.limits), "the limits")
        limits: dict[str, int] = {}
        for number, line in enumerate(text_of(post, "limits").splitlines(), 1):
            label, _, count = line.strip().rpartition(" ")
            if not line.strip():
                continue
            if not label.strip() or not (count.isascii() and count.isdecimal()) or len(count) > 7:
                message = f"line {number} must be a label and a limit, such as `gpu=a100 2`"
                raise Invalid([FieldError("limits", message)])
            limits[label.strip()] = int(count)
        await self._settings.set_label_limits(
            caller, LabelLimitsChange(body=LabelLimits(limits=limits))
        )
        return see_other("/settings/label-limits", "Limits saved.")


def _password_change(post: Form) -> dict[str, str]:
    fields = {name: str(post.get(name, "")) for name in ("current_password", "password")}
    if post.get("password_again") != fields["password"]:
        raise Invalid([FieldError("new password", "the passwords do not match")])
    return fields
