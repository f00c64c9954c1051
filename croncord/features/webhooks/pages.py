"""The page that creates, lists and revokes a job's webhooks and ping URLs."""

from aiohttp import web

from croncord.errors import Conflict, CronCordError, Invalid
from croncord.features.webhooks.repository_events import FORGE_NAMES
from croncord.features.webhooks.service import WebhookService
from croncord.operations import Json
from croncord.operations import webhooks as ops
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.query import job_path
from croncord.web.request_origin import site_of

_FIELDS = ("name", "purpose", "events", "branches", "respect_pauses")


class WebhooksPage:
    """Handlers for `/jobs/{job}/addresses` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._webhooks = frame.services.get(WebhookService)

    def routes(self) -> list[web.RouteDef]:
        page = "/jobs/{job}/addresses"
        return [
            web.get(page, self.show),
            web.post(page, self.create),
            web.post(f"{page}/{{address}}/withdraw", self.revoke),
        ]

    async def show(self, request: web.Request) -> web.Response:
        return await self._page(request)

    async def create(self, request: web.Request) -> web.Response:
        """Create a webhook or ping URL and show it, once only."""
        caller = auth.caller(request)
        ref = request.match_info["job"]
        post = await form_of(request)
        typed = {field: str(post.get(field, "")).strip() for field in _FIELDS}
        if post.get("heartbeat"):  # also in the form of a new job, which is redirected here
            typed["purpose"] = "report"
        try:
            created = await self._webhooks.create(caller, ref, _request(typed), site_of(request))
        except (Invalid, Conflict) as error:
            return await self._page(request, typed, error)
        return await self._page(request, created=created)

    async def revoke(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        ref = request.match_info["job"]
        job = await self._frame.services.jobs.get(caller, ref)
        await self._webhooks.revoke(
            caller, ops.WebhookRef(job=ref, address=request.match_info["address"])
        )
        page = f"{job_path(job.name, job.id)}/addresses"
        return see_other(page, "URL revoked. It no longer works.")

    async def _page(
        self,
        request: web.Request,
        typed: dict[str, str] | None = None,
        error: CronCordError | None = None,
        *,
        created: ops.NewJobAddressAnswer | None = None,
    ) -> web.Response:
        caller = auth.caller(request)
        ref = request.match_info["job"]
        errors: dict[str, list[str]] = {}
        for each in invalid_fields(error):
            errors.setdefault(each.field, []).append(each.message)
        context = {
            "job": await self._frame.services.jobs.get(caller, ref),
            "webhooks": (await self._webhooks.list_all(caller, ops.JobWebhooks(job=ref))).items,
            "typed": typed or {"respect_pauses": "true"},
            "error": error,
            "errors": errors,
            "created": created,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "webhooks.html", context, status=status)


def _request(typed: dict[str, str]) -> Json:
    """Return the API's fields for the form, whose field `purpose` also selects the sender."""
    kind = typed["purpose"] or "start"
    return {
        "name": typed["name"],
        "sender" if kind in FORGE_NAMES else "purpose": kind,
        "events": typed["events"].replace(",", " ").split(),
        "branches": typed["branches"].replace(",", " ").split(),
        "respect_pauses": bool(typed["respect_pauses"]) and kind != "report",
    }


PAGES = (WebhooksPage,)
