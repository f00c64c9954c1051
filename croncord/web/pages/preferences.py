"""Routes shared by all pages: static assets, cluster status, help and display preferences."""

from aiohttp import web

from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import KEYS, THEME, TIMES, Frame, see_other, set_preference
from croncord.web.query import local_path
from croncord.web.request_origin import visit_of


class CommonRoutes:
    """Handlers for `/static`, `/pulse`, `/help` and `/preferences`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/static/{hash}/{name}", self._frame.assets.serve),
            web.get("/favicon.ico", self.favicon),
            web.get("/pulse", self.pulse),
            web.get("/help", self.help),
            web.post("/preferences", self.prefer),
        ]

    async def favicon(self, _request: web.Request) -> web.Response:
        """Redirect the browser's automatic `/favicon.ico` request to the icon."""
        return see_other(self._frame.assets.url("favicon.svg"))

    async def pulse(self, request: web.Request) -> web.Response:
        """Render only the status header and banner, which open pages poll."""
        auth.caller(request)
        return await self._frame.pulse(request)

    async def help(self, request: web.Request) -> web.Response:
        return await self._frame.page(request, "help.html", {"url": visit_of(request).url})

    async def prefer(self, request: web.Request) -> web.Response:
        """Store the theme, time zone and shortcut preferences, and redirect back."""
        post = await form_of(request)
        response = see_other(local_path(str(post.get("next", ""))))
        set_preference(response, THEME, str(post.get("theme", "")))
        set_preference(response, TIMES, str(post.get("times", "")))
        set_preference(response, KEYS, str(post.get("keys", "")))
        return response
