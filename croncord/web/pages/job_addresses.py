"""The secret addresses of a job: make one, see when they were used, withdraw them."""

from aiohttp import web

from croncord.errors import Conflict, CronCordError, Invalid
from croncord.service.views import Json
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.query import job_path
from croncord.web.visit import site_of


class JobAddressesPage:
    """`/jobs/{job}/addresses` and what can be done there."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._addresses = frame.services.addresses

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of this page."""
        page = "/jobs/{job}/addresses"
        return [
            web.get(page, self.show),
            web.post(page, self.create),
            web.post(f"{page}/{{address}}/withdraw", self.withdraw),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """List them."""
        return await self._page(request)

    async def create(self, request: web.Request) -> web.Response:
        """Make one and show it, this once."""
        caller, ref = auth.caller(request), request.match_info["job"]
        post = await form_of(request)
        name, purpose = (str(post.get(field, "")).strip() for field in ("name", "purpose"))
        fields = {"name": name, "purpose": purpose or "start"}
        try:
            made = await self._addresses.create(caller, ref, fields, site_of(request))
        except (Invalid, Conflict) as error:
            return await self._page(request, name, error)
        return await self._page(request, made=made)

    async def withdraw(self, request: web.Request) -> web.Response:
        """Make one worthless."""
        caller, ref = auth.caller(request), request.match_info["job"]
        job = await self._frame.services.jobs.get(caller, ref)
        await self._addresses.withdraw(caller, ref, request.match_info["address"])
        page = f"{job_path(job['name'], job['id'])}/addresses"
        return see_other(page, "URL revoked. It no longer works.")

    async def _page(
        self,
        request: web.Request,
        typed: str = "",
        error: CronCordError | None = None,
        *,
        made: Json | None = None,
    ) -> web.Response:
        caller, ref = auth.caller(request), request.match_info["job"]
        wrong = [each.message for each in getattr(error, "errors", ())]
        context = {
            "job": await self._frame.services.jobs.get(caller, ref),
            "addresses": await self._addresses.list(caller, ref),
            "typed": typed,
            "problem": "; ".join(wrong) or (error.message if error else ""),
            "made": made,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "job_addresses.html", context, status=status)
