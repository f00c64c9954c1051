"""The workflow page: a graph of the steps and their states, and retry from a failed step."""

from aiohttp import web

from croncord.features.workflows.graph import flow_picture
from croncord.web import auth
from croncord.web.pages.frame import Frame, see_other


class WorkflowPage:
    """Handlers for `/flows/{flow}` and for retrying a step."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/flows/{flow}", self.show),
            web.post("/runs/{run}/continue", self.retry_step),
        ]

    async def show(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        flow = await self._frame.services.flows.get(caller, request.match_info["flow"])
        context = {"flow": flow, "picture": flow_picture(flow.parts)}
        return await self._frame.page(request, "flow.html", context)

    async def retry_step(self, request: web.Request) -> web.Response:
        """Retry a step and redirect to its workflow."""
        caller = auth.caller(request)
        run = await self._frame.services.reruns.resume(caller, request.match_info["run"])
        return see_other(
            f"/flows/{run.id}", f"Retrying {run.job}. Its downstream jobs will run next."
        )


PAGES = (WorkflowPage,)
