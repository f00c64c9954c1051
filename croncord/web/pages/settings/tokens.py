"""The pages that list, create, rotate and revoke API tokens."""

from datetime import timedelta
from typing import Any, Final, get_args

from aiohttp import web

from croncord.domain.auth.credentials import Scope
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import auth as ops
from croncord.service import Caller
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import NO_FORM, RejectedForm, paged, settings_form, text_of
from croncord.web.pages.settings.known_tags import KnownTags
from croncord.web.pages.settings.leftovers import leftovers_text
from croncord.web.pages.settings.permissions_form import PermissionsForm

HERE: Final = "/settings/tokens"
_LIFETIMES: Final = (
    ("", "Never expires"),
    ("1", "1 day"),
    ("30", "30 days"),
    ("90", "90 days"),
    ("365", "1 year"),
)


class TokenPages:
    """Handlers for `/settings/tokens` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._users = frame.services.users

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(HERE, self.show),
            web.get("/settings/new-token", self.show_new),
            web.post(HERE, self.create_token),
            web.post(f"{HERE}/{{id}}/rotate", self.rotate_token),
            settings_form(self.show, f"{HERE}/{{id}}/revoke", "list", self.revoke_token),
        ]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        tokens = await self._users.list_tokens(caller, ops.PageQuery(limit=1000))
        context = paged(request, HERE, tokens.items) | {
            "form": form,
            "may": ops.permissions_text,
            "known_tags": await KnownTags.load(self._services, caller),
        }
        return await self._frame.page(request, "tokens.html", context, status=form.status)

    async def show_new(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        caller.require_token_management()
        users: list[str] = []
        if caller.may("admin"):
            listed = await self._users.list_users(caller, ops.PageQuery(limit=1000))
            users = [it.name for it in listed.items]
            user = text_of(form.post, "user") if form.error else request.query.get("user", "")
        else:
            user = caller.user
        context = {
            "form": form,
            "user": user,
            "users": users,
            "known_tags": await KnownTags.load(self._services, caller),
            "permissions": PermissionsForm.posted(form.post),
            "scopes": get_args(Scope),
            "lifetimes": _lifetimes(self._users.max_token_days(user)),
        }
        return await self._frame.page(request, "token_new.html", context, status=form.status)

    async def create_token(self, request: web.Request) -> web.Response:
        """Create a token and show its secret, once only."""
        post = await form_of(request)
        caller = auth.caller(request)
        try:
            fields: dict[str, Any] = {"name": text_of(post, "name")}
            if user := text_of(post, "user"):
                fields["user"] = user
            else:
                fields |= PermissionsForm.posted(post).fields()
            if scopes := [str(scope) for scope in post.getall("scope", [])]:
                fields["scopes"] = scopes
            if days := text_of(post, "expires"):
                fields["expires_at"] = self._in_days(days)
            token = await self._users.create_token(caller, fields)
        except (Invalid, Conflict) as error:
            return await self.show_new(request, RejectedForm("new", error, post))
        return await self._show_value(request, token)

    def _in_days(self, text: str) -> str:
        if not text.isdecimal() or len(text) > 4:
            raise Invalid([FieldError("expires", f"{text[:16]!r} is not a number of days")])
        at = self._services.clock.now() + timedelta(days=int(text))
        return at.isoformat()

    async def rotate_token(self, request: web.Request) -> web.Response:
        """Rotate a token and show the new secret, once only."""
        token = await self._users.rotate_token(
            auth.caller(request), ops.TokenRef(id=request.match_info["id"])
        )
        return await self._show_value(request, token)

    async def _show_value(self, request: web.Request, token: ops.TokenAnswer) -> web.Response:
        known = await KnownTags.load(self._services, auth.caller(request))
        context = {"token": token, "may": ops.permissions_text, "known_tags": known}
        return await self._frame.page(request, "token.html", context)

    async def revoke_token(self, caller: Caller, post: Form) -> web.Response:
        token = self._services.replica.state.tokens.get(str(post["id"]))
        left = ""
        if token and caller.may_manage_tokens_of(token.user):
            left = await leftovers_text(self._services, caller, f"token:{token.name}")
        await self._users.revoke_token(caller, ops.TokenRef(id=str(post["id"])))
        return see_other(HERE, f"Token revoked.{left}")


def _lifetimes(max_age_days: int) -> tuple[tuple[str, str], ...]:
    """Return the choices for a new token's lifetime."""
    if not max_age_days:
        return _LIFETIMES
    shorter = (it for it in _LIFETIMES if it[0] and int(it[0]) < max_age_days)
    return (("", f"{max_age_days} days (maximum)"), *shorter)
