"""The pages that list, add, change and remove users."""

from typing import Any, Final
from urllib.parse import quote

from aiohttp import web

from croncord.errors import NotFound
from croncord.operations import Input
from croncord.operations import auth as ops
from croncord.service import Caller
from croncord.web import auth
from croncord.web.forms import Form
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import (
    NO_FORM,
    RejectedForm,
    digest_of,
    paged,
    require_unchanged,
    settings_form,
    text_of,
)
from croncord.web.pages.settings.known_tags import KnownTags
from croncord.web.pages.settings.leftovers import leftovers_text
from croncord.web.pages.settings.permissions_form import PermissionsForm

HERE: Final = "/settings/users"
_SHOWN: Final = ops.PageQuery(limit=1000)


class UserPages:
    """Handlers for `/settings/users` and its forms."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._users = frame.services.users

    def routes(self) -> list[web.RouteDef]:
        user = f"{HERE}/{{name}}"
        return [
            web.get(HERE, self.show),
            web.get("/settings/new-user", self.show_new),
            settings_form(self.show_new, HERE, "new", self.add_user),
            web.get(user, self.show_user),
            settings_form(self.show_user, user, "user", self.change_user),
            settings_form(self.show, f"{user}/remove", "list", self.remove_user),
            settings_form(self.show, f"{user}/sign-out", "list", self.sign_out_user),
            web.post("/settings/sessions/end", self.sign_out_all),
        ]

    async def show(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        users = await self._users.list_users(caller, _SHOWN)
        context = paged(request, HERE, users.items) | {
            "form": form,
            "may": ops.permissions_text,
            "known_tags": await KnownTags.load(self._services, caller),
            "tokens": (await self._users.list_tokens(caller, _SHOWN)).items,
            "user_path": _user_path,
        }
        return await self._frame.page(request, "users.html", context, status=form.status)

    async def show_new(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        caller.require("admin")
        context = {
            "form": form,
            "known_tags": await KnownTags.load(self._services, caller),
            "permissions": PermissionsForm.posted(form.post),
        }
        return await self._frame.page(request, "user_new.html", context, status=form.status)

    async def show_user(self, request: web.Request, form: RejectedForm = NO_FORM) -> web.Response:
        caller = auth.caller(request)
        user = await self._known_user(caller, request.match_info["name"])
        stored = PermissionsForm.stored(user.role, user.grants)
        context = {
            "user": user,
            "seen": _digest(user),
            "form": form,
            "may": ops.permissions_text,
            "known_tags": await KnownTags.load(self._services, caller),
            "permissions": PermissionsForm.posted(form.post) if form.error else stored,
            "user_path": _user_path,
        }
        return await self._frame.page(request, "user.html", context, status=form.status)

    async def add_user(self, caller: Caller, post: Form) -> web.Response:
        fields = {"name": text_of(post, "name"), "password": str(post.get("password", ""))}
        user = await self._users.create_user(
            caller, ops.Creation(body=fields | PermissionsForm.posted(post).fields())
        )
        return see_other(await self._next_page(caller, user), f"User {user.name} created.")

    async def change_user(self, caller: Caller, post: Form) -> web.Response:
        stored = await self._known_user(caller, str(post["name"]))
        require_unchanged(post, _digest(stored), "this user's permissions")
        fields: dict[str, Any] = {"grants": []} | PermissionsForm.posted(post).fields()
        if password := str(post.get("password", "")):
            fields["password"] = password
        user = await self._users.change_user(
            caller, ops.UserUpdate(name=str(post["name"]), body=fields)
        )
        return see_other(await self._next_page(caller, user), f"User {user.name} updated.")

    async def _next_page(self, caller: Caller, user: ops.UserAnswer) -> str:
        """Return the list, or the user's form if a tag may need a correction."""
        if caller.name == f"user:{user.name}" and user.role != "admin":
            return "/settings"  # the caller can no longer open either
        known = await KnownTags.load(self._services, caller)
        return _user_path(user.name) if known.grants_warning(user.grants) else HERE

    async def remove_user(self, caller: Caller, post: Form) -> web.Response:
        left = await leftovers_text(self._services, caller, f"user:{post['name']}")
        await self._users.remove_user(caller, ops.UserRef(name=str(post["name"])))
        return see_other(HERE, f"User {post['name']} removed and signed out.{left}")

    async def sign_out_user(self, caller: Caller, post: Form) -> web.Response:
        await self._users.end_sessions(caller, ops.UserRef(name=str(post["name"])))
        return see_other(HERE, f"User {post['name']} signed out of all sessions.")

    async def sign_out_all(self, request: web.Request) -> web.Response:
        """End all sessions, including the caller's."""
        await self._users.end_all_sessions(auth.caller(request), Input())
        response = see_other("/login", "All users were signed out, including you.")
        auth.end_session(request, response)
        return response

    async def _known_user(self, caller: Caller, name: str) -> ops.UserAnswer:
        users = await self._users.list_users(caller, _SHOWN)
        user = next((it for it in users.items if it.name == name), None)
        if user is None:
            raise NotFound(
                f"user {name[:128]!r} not found", hint="Settings → Users lists all users."
            )
        return user


def _digest(user: ops.UserAnswer) -> str:
    return digest_of((user.role, user.grants))


def _user_path(name: str) -> str:
    return f"{HERE}/{quote(name, safe='')}"
