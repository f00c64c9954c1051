"""The settings page: users, API tokens, label limits and the user's own account."""

from collections.abc import Awaitable, Callable, Mapping
from datetime import timedelta
from functools import partial
from itertools import accumulate
from typing import Any, Final, NamedTuple, get_args
from urllib.parse import quote

from aiohttp import web

from croncord.domain.auth.credentials import Role, Scope
from croncord.errors import Conflict, CronCordError, FieldError, Invalid, NotFound
from croncord.operations import Input, ReadInput
from croncord.operations import auth as ops
from croncord.operations.cluster import LabelLimits, LabelLimitsChange
from croncord.service import Caller
from croncord.service.auth.throttle import Throttled
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.auth.permissions_form import grants_text, permissions_from
from croncord.web.pages.frame import Frame, Slot, see_other

_SHOWN: Final = ops.PageQuery(limit=1000)
_LIFETIMES: Final = (
    ("", "Never expires"),
    ("1", "1 day"),
    ("30", "30 days"),
    ("90", "90 days"),
    ("365", "1 year"),
)
_NAMES_CHARACTERS_MAX: Final = 800
"""Limit per URL-encoded list in a flash message, which is stored in a cookie."""
Post = Mapping[str, Any]
Change = Callable[[Caller, Post], Awaitable[str]]
"""Applies a form and returns the flash message."""


class RejectedForm(NamedTuple):
    """A form that is shown again with its error. No form was rejected if `section` is empty."""

    section: str = ""
    error: CronCordError | None = None
    post: Post | None = None

    def value(self, section: str, name: str) -> str:
        return str(self.post.get(name, "")) if self.post and section == self.section else ""


SETTINGS_SECTIONS: Slot[RejectedForm] = Slot()
"""Below the API tokens."""


def settings_form(frame: Frame, path: str, section: str, change: Change) -> web.RouteDef:
    """Return a route that makes a change and shows the settings again."""

    async def handler(request: web.Request) -> web.Response:
        post: dict[str, Any] = {**await form_of(request), **request.match_info}
        try:
            note = await change(auth.caller(request), post)
        except CronCordError as error:
            if error.status not in {409, 422}:
                raise
            return await _show(frame, request, RejectedForm(section, error, post))
        return see_other(f"/settings#{section}", note)

    return web.post(path, handler)


async def _show(frame: Frame, request: web.Request, form: RejectedForm) -> web.Response:
    caller, services = auth.caller(request), frame.services
    is_admin = caller.may("admin")
    context = {
        "is_admin": is_admin,
        "form": form,
        "may": ops.permissions_text,
        "me": await services.users.me(caller, Input()),
        "has_password": services.users.has_password(caller),
        "roles": get_args(Role),
        "scopes": get_args(Scope),
        "lifetimes": _lifetimes(services.policy.token_max_age_days),
        "users": (await services.users.list_users(caller, _SHOWN)).items if is_admin else [],
        "tokens": (await services.users.list_tokens(caller, _SHOWN)).items if is_admin else [],
        "sections": await frame.slot(request, SETTINGS_SECTIONS, form),
        "limits": (await services.cluster.label_limits(caller, ReadInput())).limits,
    }
    status = form.error.status if form.error else 200
    return await frame.page(request, "settings.html", context, status=status)


class SettingsPages:
    """Handlers for `/settings` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._users = frame.services.users

    def routes(self) -> list[web.RouteDef]:
        token = "/settings/tokens/{id}"  # noqa: S105  # a path
        form = partial(settings_form, self._frame)
        return [
            web.get("/settings", self.show),
            web.post("/settings/password", self.change_password),
            form("/settings/users", "users", self.add_user),
            web.post("/settings/sessions/end", self.sign_out_all),
            web.get("/settings/users/{name}", self.show_user),
            web.post("/settings/users/{name}", self.change_user),
            form("/settings/users/{name}/remove", "users", self.remove_user),
            form("/settings/users/{name}/sign-out", "users", self.sign_out_user),
            web.post("/settings/tokens", self.create_token),
            web.post(f"{token}/rotate", self.rotate_token),
            form(f"{token}/revoke", "tokens", self.revoke_token),
            form("/settings/label-limits", "limits", self.set_limits),
        ]

    async def show(self, request: web.Request) -> web.Response:
        return await _show(self._frame, request, RejectedForm())

    # Own account

    async def change_password(self, request: web.Request) -> web.Response:
        """Change the caller's password. This browser stays signed in."""
        post, caller = await form_of(request), auth.caller(request)
        try:
            fields = _password_change(post)
            name = caller.name.removeprefix("user:")
            cookie = await self._services.access.change_password(caller, name, fields)
        except (Invalid, Conflict, Throttled) as error:
            return await _show(self._frame, request, RejectedForm("you", error))
        response = see_other(
            "/settings#you", "Password changed. Your other sessions were signed out."
        )
        auth.begin_session(request, response, cookie)
        return response

    # Users

    async def add_user(self, caller: Caller, post: Post) -> str:
        fields = {"name": _text(post, "name"), "password": str(post.get("password", ""))}
        user = await self._users.create_user(
            caller, ops.Creation(body=fields | permissions_from(post))
        )
        return f"User {user.name} created."

    async def show_user(self, request: web.Request) -> web.Response:
        return await self._user(request, await self._known_user(request))

    async def change_user(self, request: web.Request) -> web.Response:
        """Update a user, or show the form again with errors."""
        caller, user = auth.caller(request), await self._known_user(request)
        post = await form_of(request)
        typed = {"role": str(post.get("role", "")), "grants": str(post.get("grants", ""))}
        try:
            fields: dict[str, Any] = {"grants": []} | permissions_from(post)
            if password := str(post.get("password", "")):
                fields["password"] = password
            await self._users.change_user(caller, ops.UserUpdate(name=user.name, body=fields))
        except Invalid as error:
            return await self._user(request, user, error=error, typed=typed)
        return see_other("/settings#users", f"User {user.name} updated.")

    async def remove_user(self, caller: Caller, post: Post) -> str:
        left = await self._leftovers(caller, f"user:{post['name']}")
        await self._users.remove_user(caller, ops.UserRef(name=str(post["name"])))
        return f"User {post['name']} removed and signed out.{left}"

    async def _leftovers(self, caller: Caller, creator: str) -> str:
        created = await self._services.offboarding.created_by(
            caller, ops.CreatorQuery(created_by=creator)
        )
        groups = created.summary(creator)
        return "".join(f" {heading}: {_first_names(names)}." for heading, names in groups)

    async def sign_out_user(self, caller: Caller, post: Post) -> str:
        await self._users.end_sessions(caller, ops.UserRef(name=str(post["name"])))
        return f"User {post['name']} signed out of all sessions."

    async def sign_out_all(self, request: web.Request) -> web.Response:
        """End all sessions, including the caller's."""
        await self._users.end_all_sessions(auth.caller(request), Input())
        response = see_other("/login", "All users were signed out, including you.")
        auth.end_session(request, response)
        return response

    async def _known_user(self, request: web.Request) -> ops.UserAnswer:
        name = request.match_info["name"]
        users = await self._users.list_users(auth.caller(request), _SHOWN)
        user = next((it for it in users.items if it.name == name), None)
        if user is None:
            raise NotFound(
                f"user {name[:128]!r} not found", hint="The Settings page lists all users."
            )
        return user

    async def _user(
        self,
        request: web.Request,
        user: ops.UserAnswer,
        *,
        error: CronCordError | None = None,
        typed: dict[str, str] | None = None,
    ) -> web.Response:
        context = {
            "user": user,
            "may": ops.permissions_text,
            "error": error,
            "roles": get_args(Role),
            "typed": typed or {"role": user.role, "grants": grants_text(user.grants)},
            "path": f"/settings/users/{quote(user.name, safe='')}",
        }
        return await self._frame.page(
            request, "user.html", context, status=error.status if error else 200
        )

    # Tokens

    async def create_token(self, request: web.Request) -> web.Response:
        """Create a token and show its secret, once only."""
        post = await form_of(request)
        caller = auth.caller(request)
        try:
            fields: dict[str, Any] = {"name": _text(post, "name")} | permissions_from(post)
            if scopes := [str(scope) for scope in post.getall("scope", [])]:
                fields["scopes"] = scopes
            if days := _text(post, "expires"):
                fields["expires_at"] = self._in_days(days)
            token = await self._users.create_token(caller, fields)
        except Invalid as error:
            return await _show(self._frame, request, RejectedForm("tokens", error, post))
        return await self._frame.page(
            request, "token.html", {"token": token, "may": ops.permissions_text}
        )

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
        return await self._frame.page(
            request, "token.html", {"token": token, "may": ops.permissions_text}
        )

    async def revoke_token(self, caller: Caller, post: Post) -> str:
        token = self._services.replica.state.tokens.get(str(post["id"]))
        left = await self._leftovers(caller, f"token:{token.name}") if token else ""
        await self._users.revoke_token(caller, ops.TokenRef(id=str(post["id"])))
        return f"Token revoked.{left}"

    # Label limits

    async def set_limits(self, caller: Caller, post: Post) -> str:
        limits: dict[str, int] = {}
        for number, line in enumerate(_text(post, "limits").splitlines(), 1):
            label, _, count = line.strip().rpartition(" ")
            if not line.strip():
                continue
            if not label.strip() or not (count.isascii() and count.isdecimal()) or len(count) > 7:
                message = f"line {number} must be a label and a limit, such as `gpu=a100 2`"
                raise Invalid([FieldError("limits", message)])
            limits[label.strip()] = int(count)
        await self._services.cluster.set_label_limits(
            caller, LabelLimitsChange(body=LabelLimits(limits=limits))
        )
        return "Limits saved."


def _lifetimes(max_age_days: int) -> tuple[tuple[str, str], ...]:
    """Return the choices for a new token's lifetime."""
    if not max_age_days:
        return _LIFETIMES
    shorter = (it for it in _LIFETIMES if it[0] and int(it[0]) < max_age_days)
    return (("", f"{max_age_days} days after creation or rotation (maximum)"), *shorter)


def _first_names(names: list[str]) -> str:
    lengths = accumulate(len(quote(f"{name}, ")) for name in names)
    shown = [name for name, end in zip(names, lengths, strict=True) if end <= _NAMES_CHARACTERS_MAX]
    more = [f"{len(names) - len(shown)} not shown"] if shown != names else []
    return ", ".join(shown + more)


def _password_change(post: Post) -> dict[str, str]:
    fields = {name: str(post.get(name, "")) for name in ("current_password", "password")}
    if post.get("password_again") != fields["password"]:
        raise Invalid([FieldError("password_again", "the passwords do not match")])
    return fields


def _text(post: Post, name: str) -> str:
    return str(post.get(name, "")).strip()
