"""The pages that pause or mute a job, with an end and a note."""

from collections.abc import Mapping
from typing import Final, Literal

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.model import SECONDS_MAX
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import Json, QuietBody
from croncord.operations.jobs import JobAnswer
from croncord.schedule import instant_in, zone_info
from croncord.service.autonomous.nodes import contact_warnings, with_unconfirmed
from croncord.service.lookup import find_job
from croncord.text.parsing import parse_seconds
from croncord.web import auth
from croncord.web.format import day_in_sentence, instant
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.query import job_path, local_path

_Action = Literal["mute", "pause"]
_CUSTOM: Final = "custom"
_FOREVER: Final = "forever"


def read_quiet(form: Form) -> QuietBody:
    """Read the fields of `quiet_fields.html`. Raises Invalid.

    `lasts` is a duration, `forever`, or `custom` for the fields `duration` and `until`. A form
    without `lasts` may leave both empty, which means no end.
    """
    fields: Json = {"note": str(form.get("note", "")).strip()}
    lasts = str(form.get("lasts", ""))
    if lasts in ("", _CUSTOM):
        fields["for_seconds"] = read_duration(form)
        if until := str(form.get("until", "")):
            zone = str(form.get("zone", "UTC"))
            fields["until"] = instant_in(until, zone, field="until").isoformat()
    elif lasts != _FOREVER:
        fields["for_seconds"] = _seconds(lasts)
    body = read_fields(QuietBody, fields)
    if lasts == _CUSTOM and not body.has_end:
        raise Invalid([FieldError("until", "enter an end time or a duration")])
    return body


def read_duration(form: Form) -> int | None:
    """Return the seconds in the field `duration`. Raises Invalid."""
    duration = str(form.get("duration", "")).strip()
    return _seconds(duration) if duration else None


def _seconds(duration: str) -> int:
    try:
        seconds = parse_seconds(duration)
    except ValueError as error:
        raise Invalid([FieldError("duration", str(error))]) from None
    if not 1 <= seconds <= SECONDS_MAX:
        raise Invalid([FieldError("duration", "must be between 1 second and 366 days")])
    return seconds


class QuietPages:
    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/jobs/{job}/pause", self.show_pause),
            web.post("/jobs/{job}/pause-until", self.pause),
            web.get("/jobs/{job}/mute", self.show_mute),
            web.post("/jobs/{job}/mute", self.mute),
            web.post("/jobs/{job}/unmute", self.unmute),
        ]

    async def show_pause(self, request: web.Request) -> web.Response:
        job = await self._job(request)
        entered = {}
        if job.paused:
            entered = self._current(request, job.paused_until, job.pause_note)
        return await self._page(request, "pause", job, entered | dict(request.query))

    async def show_mute(self, request: web.Request) -> web.Response:
        job = await self._job(request)
        entered = {}
        if job.mute:
            entered = self._current(request, job.mute.until, job.mute.note)
        return await self._page(request, "mute", job, entered | dict(request.query))

    async def pause(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        form = await form_of(request)
        services = self._frame.services
        try:
            job = await services.jobs.pause(caller, request.match_info["job"], read_quiet(form))
        except (Invalid, Conflict) as error:
            return await self._rejected(request, "pause", error)
        note = f"Paused {job.name} until {self._end(request, job.paused_until) or 'you resume it'}."
        note = await with_unconfirmed(note, services.state_client, caller, [job.id])
        return see_other(_back(form, job), note)

    async def mute(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        form = await form_of(request)
        services = self._frame.services
        try:
            job = await services.jobs.mute(caller, request.match_info["job"], read_quiet(form))
        except (Invalid, Conflict) as error:
            return await self._rejected(request, "mute", error)
        end = self._end(request, job.mute.until if job.mute else None)
        return see_other(_back(form, job), f"Muted {job.name} until {end or 'you unmute it'}.")

    async def unmute(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        job = await self._frame.services.jobs.unmute(caller, request.match_info["job"])
        return see_other(_back(await form_of(request), job), f"Unmuted {job.name}.")

    async def _job(self, request: web.Request) -> JobAnswer:
        caller = auth.caller(request)
        caller.require_some_job("run")
        job = await self._frame.services.jobs.get(caller, request.match_info["job"])
        caller.require_job("run", job.tags)
        return job

    async def _rejected(
        self, request: web.Request, action: _Action, error: Invalid | Conflict
    ) -> web.Response:
        entered = {name: str(value) for name, value in (await form_of(request)).items()}
        entered.setdefault("lasts", _CUSTOM)
        return await self._page(request, action, await self._job(request), entered, error)

    async def _page(
        self,
        request: web.Request,
        action: _Action,
        job: JobAnswer,
        entered: Mapping[str, str],
        error: Invalid | Conflict | None = None,
    ) -> web.Response:
        state = self._frame.services.replica.state
        stored = find_job(state, auth.caller(request), job.id)
        invalid = error.errors if isinstance(error, Invalid) else ()
        context = {
            "job": job,
            "action": action,
            "entered": entered,
            "field_errors": {it.field: it.message for it in invalid},
            "error": error,
            "warnings": [*contact_warnings(state, stored)] if action == "pause" else [],
            "back": _back(entered, job),
        }
        status = error.status if error else 200
        return await self._frame.page(request, "quiet.html", context, status=status)

    def _current(self, request: web.Request, until: str | None, note: str) -> dict[str, str]:
        """Return the fields of the current pause or mute, so that a new note keeps its end."""
        end = instant(until)
        if end is None:
            return {"lasts": _FOREVER, "note": note}
        local = end.astimezone(zone_info(self._frame.choices(request).zone))
        return {"lasts": _CUSTOM, "until": f"{local:%Y-%m-%dT%H:%M}", "note": note}

    def _end(self, request: web.Request, until: str | None) -> str:
        if not until:
            return ""
        zone = self._frame.choices(request).zone
        today = self._frame.services.clock.now().astimezone(zone_info(zone)).date()
        return day_in_sentence(until, zone, today)


def _back(fields: Mapping[str, object], job: JobAnswer) -> str:
    return local_path(str(fields.get("next", "")), job_path(job.name, job.id))
