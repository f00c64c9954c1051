"""Sign-in by password, API token or one-time link; initial setup; sign-out."""

from aiohttp import web

from croncord.errors import (
    CronCordError,
    FieldError,
    Invalid,
    NoLeader,
    NotFound,
    OutcomeUnknown,
)
from croncord.operations.auth import UserRef
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.forms import form_of
from croncord.web.pages.auth.resubmit import carried_in
from croncord.web.pages.auth.sign_in_form import show_sign_in
from croncord.web.pages.frame import Frame, see_other, signed_in
from croncord.web.query import local_path


class LoginPages:
    """Handlers for `/login`, `/setup` and `/logout`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/login", self.login),
            web.post("/login", self.sign_in),
            web.get("/setup", self.setup),
            web.post("/setup", self.set_up),
            web.post("/logout", self.sign_out),
        ]

    async def login(self, request: web.Request) -> web.Response:
        """Show the sign-in page. A one-time link is used up only after confirmation."""
        if signed_in(request) and "token" not in request.query:
            return see_other(local_path(request.query.get("next", "")))
        return await show_sign_in(self._frame, request)

    async def sign_in(self, request: web.Request) -> web.Response:
        """Start a session, then continue to the requested page or the interrupted form."""
        post = await form_of(request)
        access = self._frame.services.access
        address = auth.address_of(request)
        text = {name: value for name, value in post.items() if isinstance(value, str)}
        carried = carried_in(post, post.items())
        mark = ""
        try:
            if text.get("meanwhile"):  # signed in with SSO in another tab
                caller = auth.caller(request)
                cookie = auth.cookie_of(request)
            elif text.get("link"):
                caller, cookie = await access.use_link(text["link"], address)
            elif text.get("token"):
                caller, cookie = await access.sign_in_token(text["token"].strip(), address)
            else:
                name = text.get("name", "")
                known = auth.known_browser_cookie_of(request)
                caller, cookie = await access.sign_in(
                    name, text.get("password", ""), address, known
                )
                mark = access.known_browser_cookie(name)
        except CronCordError as error:
            if error.status >= 500 and error.status != web.HTTPServiceUnavailable.status_code:
                raise
            return await show_sign_in(
                self._frame, request, error=error, typed=text, carried=carried
            )
        if carried is not None:
            context = {
                "carried": carried,
                "lacks": carried.lacks,
                "caller": caller,
                "csrf": auth.page_token(request, caller),
            }
            response = await self._frame.page(request, "carry_on.html", context)
        else:
            response = see_other(local_path(text.get("next", "")))
        auth.begin_session(request, response, cookie)
        if mark:
            auth.set_known_browser_cookie(request, response, mark)
        return response

    async def setup(self, request: web.Request) -> web.Response:
        """Show the initial setup form."""
        secret = request.query.get("token", "")
        try:
            purpose = self._frame.services.access.link_purpose(secret)
        except NotFound as error:
            return await self._setup(request, secret, error=error, usable=False)
        if purpose == "signin":
            return await show_sign_in(self._frame, request)
        return await self._setup(request, secret)

    async def set_up(self, request: web.Request) -> web.Response:
        """Create the first admin and sign in."""
        post = await form_of(request)
        secret = str(post.get("token", ""))
        name = str(post.get("name", "")).strip()
        password = str(post.get("password", ""))
        try:
            if password != str(post.get("password_again", password)):
                raise Invalid([FieldError("password_again", "the passwords do not match")])
            _, cookie = await self._frame.services.access.set_up(
                secret, name, password, auth.address_of(request)
            )
        except CronCordError as error:
            if error.status >= 500 and error.status != web.HTTPServiceUnavailable.status_code:
                raise
            return await self._setup(request, secret, name=name, error=error)
        response = see_other("/", f"Welcome, {name}. You are signed in as an admin.")
        auth.begin_session(request, response, cookie)
        return response

    async def _setup(
        self,
        request: web.Request,
        secret: str,
        *,
        name: str = "",
        error: CronCordError | None = None,
        usable: bool = True,
    ) -> web.Response:
        fields = {e.field: e.message for e in invalid_fields(error)}
        context = {
            "secret": secret,
            "name": name,
            "error": None if fields else error,
            "fields": fields,
            "usable": usable and not isinstance(error, NotFound),
        }
        return await self._frame.page(
            request, "setup.html", context, status=error.status if error else 200
        )

    async def sign_out(self, request: web.Request) -> web.Response:
        """End this session or all of the user's. Without a leader, only clear the cookie."""
        post = await form_of(request)
        caller = auth.caller(request)
        note = "You are signed out."
        try:
            if post.get("everywhere"):
                await self._frame.services.users.end_sessions(
                    caller, UserRef(name=caller.name.removeprefix("user:"))
                )
                note = "You are signed out in every browser."
            else:
                await self._frame.services.access.end_session(caller, auth.cookie_of(request))
        except (NoLeader, OutcomeUnknown):
            if post.get("everywhere"):
                raise
            note = (
                "You are signed out in this browser. However, the cluster could not revoke the "
                "session. If anyone copied your session cookie, the copy works until it expires."
            )
        response = see_other("/login", note)
        auth.end_session(request, response)
        return response
