"""The backfill pages: preview and start a backfill, follow its progress, and cancel it."""

import secrets
from collections.abc import Mapping
from typing import Final

from aiohttp import web
from msgspec.structs import asdict

from croncord.domain.runs.lifecycle import RunState
from croncord.errors import Conflict, CronCordError, FieldError, Invalid
from croncord.features.backfills import operations as ops
from croncord.features.backfills.service import PARALLEL_MAX, BackfillService
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import RunsQuery
from croncord.schedule.relative import past_instant
from croncord.state.runs.backfills import TICKS_MAX
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.pages.jobs.detail import JOB_LINKS
from croncord.web.query import job_path

_FIELDS: Final = {"since": "", "until": "now", "max_parallel": "1", "fire_dependents": ""}
_NOT_QUEUED: Final = tuple(it for it in RunState if it is not RunState.PENDING)
_RUNS_SHOWN: Final = 15


class BackfillPages:
    """Handlers for `/jobs/{job}/backfill`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._backfills = frame.services.get(BackfillService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/jobs/{job}/backfill", self.show),
            web.get("/jobs/{job}/backfill/preview", self.preview),
            web.post("/jobs/{job}/backfill", self.start),
            web.post("/jobs/{job}/backfill/{backfill}/cancel", self.cancel),
        ]

    async def show(self, request: web.Request) -> web.Response:
        return await self._form(request, await self._job(request), _typed(request.query))

    async def preview(self, request: web.Request) -> web.Response:
        job = await self._job(request)
        typed = _typed(request.query)
        try:
            start = ops.BackfillStart(job=job.id, body=self._body(typed, job.timezone))
            preview = await self._backfills.preview(auth.caller(request), start)
        except Invalid as error:
            return await self._form(request, job, typed, error)
        # A relative time would select other runs by the time the user confirms.
        confirmed = typed | {
            "since": iso_utc(start.body.since),
            "until": iso_utc(start.body.until),
            "idempotency_key": secrets.token_hex(16),
        }
        checks = self._frame.services.jobs.checks
        context = {
            "job": job,
            "typed": typed,
            "preview": preview,
            "confirmed": confirmed,
            "has_downstream": checks.has_downstream(auth.caller(request), job.name),
        }
        return await self._frame.page(request, "backfill_preview.html", context)

    async def start(self, request: web.Request) -> web.Response:
        job = await self._job(request)
        form = await form_of(request)
        typed = _typed(form)
        try:
            body = self._body(typed, job.timezone, str(form.get("idempotency_key", "")))
            await self._backfills.start(auth.caller(request), job.id, **asdict(body))
        except (Invalid, Conflict) as error:
            return await self._form(request, job, typed, error)
        return see_other(_path(job), "Backfill started.")

    async def cancel(self, request: web.Request) -> web.Response:
        job = await self._job(request)
        form = await form_of(request)
        cancel = ops.BackfillCancel(
            job=job.id, backfill=request.match_info["backfill"], kill=bool(form.get("kill"))
        )
        await self._backfills.cancel(auth.caller(request), cancel)
        return see_other(_path(job), "Backfill canceled.")

    def _body(
        self, typed: Mapping[str, str], zone: str, idempotency_key: str = ""
    ) -> ops.BackfillBody:
        try:
            max_parallel = int(typed["max_parallel"])
        except ValueError:
            raise Invalid([FieldError("max_parallel", "must be an integer")]) from None
        now = self._frame.services.state_client.now()
        return ops.BackfillBody(
            since=past_instant(typed["since"], zone, now, field="since"),
            until=past_instant(typed["until"], zone, now, field="until"),
            max_parallel=max_parallel,
            fire_dependents=typed["fire_dependents"] == "true",
            idempotency_key=idempotency_key,
        )

    async def _job(self, request: web.Request) -> JobAnswer:
        return await self._frame.services.jobs.get(auth.caller(request), request.match_info["job"])

    async def _form(
        self,
        request: web.Request,
        job: JobAnswer,
        typed: Mapping[str, str],
        error: CronCordError | None = None,
    ) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        active = await self._backfills.list_active(
            caller, ops.BackfillQuery(job=job.id, stale="allow")
        )
        started = RunsQuery(
            job=job.id, trigger=("backfill",), state=_NOT_QUEUED, limit=_RUNS_SHOWN, stale="allow"
        )
        invalid = invalid_fields(error)
        context = {
            "job": job,
            "active": active.items,
            "finished": active.finished,
            "runs": (await services.runs.list(caller, started)).items,
            "has_downstream": services.jobs.checks.has_downstream(caller, job.name),
            "typed": typed,
            "error": error,
            "errors": {it.field: [it.message] for it in invalid},
            "parallel_max": PARALLEL_MAX,
            "times_max": TICKS_MAX,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "backfill.html", context, status=status)


def _typed(given: Mapping[str, object]) -> dict[str, str]:
    return {name: str(given.get(name, default)).strip() for name, default in _FIELDS.items()}


def _path(job: JobAnswer) -> str:
    return f"{job_path(job.name, job.id)}/backfill"


async def _job_link(_frame: Frame, _request: web.Request, job: JobAnswer) -> Part | None:
    if job.heartbeat:
        return None
    return "backfill_link.html", {"href": _path(job)}


PAGES = (BackfillPages,)
SLOTS = {JOB_LINKS: _job_link}
