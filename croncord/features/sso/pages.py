"""Single sign-on (SSO) with OIDC: the redirect to the identity provider and the callback."""

from typing import Final

from aiohttp import web

from croncord.errors import CronCordError
from croncord.features.sso.service import AUTH_REQUEST_SECONDS, ProviderSignIn
from croncord.web import auth
from croncord.web.pages.auth.sign_in_form import SIGN_IN_METHODS, AfterSignIn, show_sign_in
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.query import local_path
from croncord.web.request_origin import visit_of

CALLBACK: Final = "/login/oidc/callback"


class SsoPages:
    """Handlers for `/login/oidc` and its callback."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._sign_in = frame.services.get(ProviderSignIn)

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/login/oidc", self.redirect_to_provider), web.get(CALLBACK, self.callback)]

    async def redirect_to_provider(self, request: web.Request) -> web.Response:
        next_path = local_path(request.query.get("next", ""))
        try:
            url, cookie = await self._sign_in.begin(_callback_url(request), next_path)
        except CronCordError as error:
            return await show_sign_in(self._frame, request, error=error)
        response = see_other(url)
        response.set_cookie(
            _cookie_name(request),
            cookie,
            max_age=AUTH_REQUEST_SECONDS,
            path="/",
            httponly=True,
            samesite="Lax",  # must be sent on the redirect from the provider
            secure=visit_of(request).is_https,
        )
        return response

    async def callback(self, request: web.Request) -> web.Response:
        """Start a session or show the error. The sign-in cookie is deleted in both cases."""
        cookie = request.cookies.get(_cookie_name(request), "")
        next_path = self._sign_in.next_path(cookie)
        try:
            _, session = await self._sign_in.end(
                cookie, request.query, _callback_url(request), auth.address_of(request)
            )
        except CronCordError as error:
            response = await show_sign_in(
                self._frame, request, error=error, typed={"next": next_path}
            )
        else:
            # A redirect would continue the cross-site navigation, in which browsers withhold the
            # session cookie. A page of ours that forwards by itself starts a new one.
            context = {"next": next_path, "title": "You are signed in"}
            response = await self._frame.page(request, "go_on.html", context)
            auth.begin_session(request, response, session)
        response.del_cookie(_cookie_name(request), path="/", secure=visit_of(request).is_https)
        return response


def _callback_url(request: web.Request) -> str:
    """Return the callback URL on the browser's current origin, which has its cookies."""
    return f"{visit_of(request).url}{CALLBACK}"


def _cookie_name(request: web.Request) -> str:
    return f"{auth.cookie_name(request)}_errand"


async def _button(frame: Frame, _request: web.Request, after: AfterSignIn) -> Part | None:
    provider = frame.services.get(ProviderSignIn).name
    return ("sso_button.html", {"provider": provider, **after._asdict()}) if provider else None


PAGES = (SsoPages,)
SLOTS = {SIGN_IN_METHODS: _button}
