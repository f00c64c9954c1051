"""The button that releases a waiting run."""

from aiohttp import web

from croncord.features.waiting.service import ReleaseService
from croncord.operations.runs import RunRef
from croncord.web import auth
from croncord.web.pages.frame import Frame, see_other


class ReleasePage:
    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/runs/{run}/release", self.release)]

    async def release(self, request: web.Request) -> web.Response:
        service = self._frame.services.get(ReleaseService)
        run = await service.release(auth.caller(request), RunRef(run=request.match_info["run"]))
        return see_other(f"/runs/{run.id}", "Run released.")


PAGES = (ReleasePage,)
