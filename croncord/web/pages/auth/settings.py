"""The settings page: users, API tokens, secrets, label limits and the user's own account."""

from collections.abc import Awaitable, Callable, Mapping
from datetime import timedelta
from itertools import accumulate
from typing import Any, Final, get_args
from urllib.parse import quote

from aiohttp import web

from croncord.domain.auth.credentials import Role, Scope
from croncord.domain.auth.offboarding import leftovers
from croncord.domain.fields import write_fields
from croncord.errors import Conflict, CronCordError, FieldError, Invalid, NotFound
from croncord.features.offboarding.service import CreatedCredentialsService
from croncord.features.secrets.service import SecretService
from croncord.operations import ReadInput
from croncord.operations.cluster import LabelLimits, LabelLimitsChange
from croncord.service import Caller
from croncord.service.auth.throttle import Throttled
from croncord.text.parsing import parse_list
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.auth.permissions_form import grants_summary, grants_text, permissions_from
from croncord.web.pages.frame import Frame, see_other

SHOWN_MAX: Final = 1000
_LIFETIMES: Final = (
    ("", "Never expires"),
    ("1", "1 day"),
    ("30", "30 days"),
    ("90", "90 days"),
    ("365", "1 year"),
)
_NAMES_CHARACTERS_MAX: Final = 800
"""Limit per URL-encoded list in a flash message, which is stored in a cookie."""
_KEPT: Final = ("name", "role", "grants", "tags", "expires", "limits", "scope")
Post = Mapping[str, Any]
Change = Callable[[Caller, Post], Awaitable[str]]
"""Applies a form and returns the flash message."""


class SettingsPages:
    """Handlers for `/settings` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services

    def routes(self) -> list[web.RouteDef]:
        token = "/settings/tokens/{id}"  # noqa: S105  # a path
        return [
            web.get("/settings", self.show),
            web.post("/settings/password", self.change_password),
            self._form("/settings/users", "users", self.add_user),
            web.post("/settings/sessions/end", self.sign_out_all),
            web.get("/settings/users/{name}", self.show_user),
            web.post("/settings/users/{name}", self.change_user),
            self._form("/settings/users/{name}/remove", "users", self.remove_user),
            self._form("/settings/users/{name}/sign-out", "users", self.sign_out_user),
            web.post("/settings/tokens", self.create_token),
            web.post(f"{token}/rotate", self.rotate_token),
            self._form(f"{token}/revoke", "tokens", self.revoke_token),
            self._form("/settings/secrets", "secrets", self.set_secret),
            self._form("/settings/secrets/{name}/delete", "secrets", self.delete_secret),
            self._form("/settings/label-limits", "limits", self.set_limits),
        ]

    def _form(self, path: str, section: str, change: Change) -> web.RouteDef:
        """Return a route that makes a change and shows the settings again."""

        async def handler(request: web.Request) -> web.Response:
            post: dict[str, Any] = {**await form_of(request), **request.match_info}
            try:
                note = await change(auth.caller(request), post)
            except CronCordError as error:
                if error.status not in {409, 422}:
                    raise
                return await self._show(request, section=section, error=error, typed=post)
            return see_other(f"/settings#{section}", note)

        return web.post(path, handler)

    async def show(self, request: web.Request) -> web.Response:
        """Show all settings that the caller may see."""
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
        is_admin = caller.may("admin")
        people, services = self._services.people, self._services
        context: dict[str, Any] = {
            "is_admin": is_admin,
            "section": section,
            "error": error,
            "typed": {name: str((typed or {}).get(name, "")) for name in _KEPT},
            "may": grants_summary,
            "mine": "; ".join(grant.words() for grant in caller.grants) or caller.role,
            "has_password": people.has_password(caller),
            "roles": get_args(Role),
            "scopes": get_args(Scope),
            "lasts": _lifetimes(services.policy.token_max_age_days),
            "users": (await people.users(caller, limit=SHOWN_MAX))["items"] if is_admin else [],
            "tokens": (await people.tokens(caller, limit=SHOWN_MAX))["items"] if is_admin else [],
            "secrets": await services.get(SecretService).list(caller)
            if caller.may_some_job("edit")
            else [],
            "limits": (await services.cluster.label_limits(caller, ReadInput())).limits,
        }
        return await self._frame.page(
            request, "settings.html", context, status=error.status if error else 200
        )

    # Own account

    async def change_password(self, request: web.Request) -> web.Response:
        """Change the caller's password. This browser stays signed in."""
        post, caller = await form_of(request), auth.caller(request)
        try:
            fields = _password_change(post)
            name = caller.name.removeprefix("user:")
            cookie = await self._services.access.change_password(caller, name, fields)
        except (Invalid, Conflict, Throttled) as error:
            return await self._show(request, section="you", error=error)
        response = see_other(
            "/settings#you", "Password changed. Your other sessions were signed out."
        )
        auth.begin_session(request, response, cookie)
        return response

    # Users

    async def add_user(self, caller: Caller, post: Post) -> str:
        fields = {"name": _text(post, "name"), "password": str(post.get("password", ""))}
        user = await self._services.people.create_user(caller, fields | permissions_from(post))
        return f"User {user['name']} created."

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
            await self._services.people.change_user(caller, user["name"], fields)
        except Invalid as error:
            return await self._user(request, user, error=error, typed=typed)
        return see_other("/settings#users", f"User {user['name']} updated.")

    async def remove_user(self, caller: Caller, post: Post) -> str:
        left = await self._leftovers(caller, f"user:{post['name']}")
        await self._services.people.remove_user(caller, str(post["name"]))
        return f"User {post['name']} removed and signed out.{left}"

    async def _leftovers(self, caller: Caller, creator: str) -> str:
        created = write_fields(
            await self._services.get(CreatedCredentialsService).of(caller, creator)
        )
        groups = leftovers(created, creator)
        return "".join(f" {heading}: {_first_names(names)}." for heading, names in groups)

    async def sign_out_user(self, caller: Caller, post: Post) -> str:
        await self._services.people.end_sessions(caller, str(post["name"]))
        return f"User {post['name']} signed out of all sessions."

    async def sign_out_all(self, request: web.Request) -> web.Response:
        """End all sessions, including the caller's."""
        await self._services.people.end_all_sessions(auth.caller(request))
        response = see_other("/login", "All users were signed out, including you.")
        auth.end_session(request, response)
        return response

    async def _known_user(self, request: web.Request) -> dict[str, Any]:
        name = request.match_info["name"]
        users = await self._services.people.users(auth.caller(request), limit=SHOWN_MAX)
        user = next((it for it in users["items"] if it["name"] == name), None)
        if user is None:
            raise NotFound(
                f"user {name[:128]!r} not found", hint="The Settings page lists all users."
            )
        return dict(user)

    async def _user(
        self,
        request: web.Request,
        user: dict[str, Any],
        *,
        error: CronCordError | None = None,
        typed: dict[str, str] | None = None,
    ) -> web.Response:
        context = {
            "user": user,
            "may": grants_summary,
            "error": error,
            "roles": get_args(Role),
            "typed": typed or {"role": user["role"], "grants": grants_text(user["grants"])},
            "path": f"/settings/users/{quote(user['name'], safe='')}",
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
            token = await self._services.people.create_token(caller, fields)
        except Invalid as error:
            return await self._show(request, section="tokens", error=error, typed=post)
        return await self._frame.page(
            request, "token.html", {"token": token, "may": grants_summary}
        )

    def _in_days(self, text: str) -> str:
        if not text.isdecimal() or len(text) > 4:
            raise Invalid([FieldError("expires", f"{text[:16]!r} is not a number of days")])
        at = self._services.clock.now() + timedelta(days=int(text))
        return at.isoformat()

    async def rotate_token(self, request: web.Request) -> web.Response:
        """Rotate a token and show the new secret, once only."""
        token = await self._services.people.rotate_token(
            auth.caller(request), request.match_info["id"]
        )
        return await self._frame.page(
            request, "token.html", {"token": token, "may": grants_summary}
        )

    async def revoke_token(self, caller: Caller, post: Post) -> str:
        token = self._services.replica.state.tokens.get(str(post["id"]))
        left = await self._leftovers(caller, f"token:{token.name}") if token else ""
        await self._services.people.revoke_token(caller, str(post["id"]))
        return f"Token revoked.{left}"

    # Secrets and limits

    async def set_secret(self, caller: Caller, post: Post) -> str:
        fields = {
            "value": str(post.get("value", "")).replace("\r\n", "\n"),
            "tags": parse_list(_text(post, "tags")),
            "all_jobs": bool(post.get("all_jobs")),
        }
        secret = await self._services.get(SecretService).put(caller, _text(post, "name"), fields)
        whom = f"jobs tagged {' or '.join(secret['tags'])}" if secret["tags"] else "all jobs"
        return f"Secret {secret['name']} saved for {whom}. New runs will use this value."

    async def delete_secret(self, caller: Caller, post: Post) -> str:
        await self._services.get(SecretService).delete(
            caller, str(post["name"]), force=bool(post.get("force"))
        )
        return f"Secret {post['name']} deleted."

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
