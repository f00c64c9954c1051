"""The manual's pages and its search. They need neither a sign-in nor a leader."""

import asyncio
import re
from typing import Final

from aiohttp import web

from croncord.web.manual.sources import INDEX, MEDIA_TYPES
from croncord.web.pages.frame import Frame, see_other

_RESULTS: Final = 20
_QUERY_CHARACTERS_MAX: Final = 200


class ManualPages:
    """Handlers for `/docs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._manual = frame.manual

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/docs", self.to_index),
            web.get("/docs/", self.show),
            web.get("/docs/search", self.search),
            web.get("/docs/{path}", self.show),
        ]

    async def to_index(self, _request: web.Request) -> web.Response:
        return see_other("/docs/")

    async def show(self, request: web.Request) -> web.Response:
        """Serve a page or a file. For an unknown name, search for its words."""
        name = request.match_info.get("path", INDEX)
        sources = await self._manual.sources()
        if file := sources.files.get(name):
            body = await asyncio.to_thread(file.read_bytes)
            return web.Response(body=body, content_type=MEDIA_TYPES[file.suffix])
        if name in sources.pages:
            context = {
                "navigation": sources.navigation,
                "name": name,
                "title": sources.pages[name].title,
                "page": await self._manual.page(name),
                "typed": "",
            }
            return await self._frame.page(request, "manual_page.html", context)
        if (page := sources.page_of_file(name)) is not None:
            return see_other(f"/docs/{page}")
        words = re.sub(r"[/-]", " ", name.removesuffix(".md")).strip()
        return await self._results(request, words, status=404)

    async def search(self, request: web.Request) -> web.Response:
        return await self._results(request, request.query.get("q", "").strip(), status=200)

    async def _results(self, request: web.Request, typed: str, status: int) -> web.Response:
        typed = typed[:_QUERY_CHARACTERS_MAX]
        context = {
            "navigation": (await self._manual.sources()).navigation,
            "name": "search",
            "typed": typed,
            "found": await self._manual.search(typed, _RESULTS),
            "is_missing": status == web.HTTPNotFound.status_code,
        }
        return await self._frame.page(request, "manual_search.html", context, status=status)
