"""What one trigger set off: a picture of its parts, how each stands, and going on from one that failed."""

from aiohttp import web

from croncord.features.workflows.graph import flow_picture
from croncord.web import auth
from croncord.web.pages.frame import Frame, see_other


class FlowPage:
    """`/flows/{flow}`, and the button of a part."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of this page."""
        return [
            web.get("/flows/{flow}", self.show),
            web.post("/runs/{run}/continue", self.go_on),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the flow of a run."""
        caller = auth.caller(request)
        flow = await self._frame.services.flows.get(caller, request.match_info["flow"])
        context = {"flow": flow, "picture": flow_picture(flow["parts"])}
        return await self._frame.page(request, "flow.html", context)

    async def go_on(self, request: web.Request) -> web.Response:
        """Run a part again, and show its flow."""
        caller = auth.caller(request)
        run = await self._frame.services.reruns.resume(caller, request.match_info["run"])
        return see_other(
            f"/flows/{run['id']}", f"Retrying {run['job']}. Its downstream jobs will run next."
        )
