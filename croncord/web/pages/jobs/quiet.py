"""The forms that pause or mute a job with an end time and a note."""

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.model import SECONDS_MAX
from croncord.errors import FieldError, Invalid
from croncord.operations import Json, QuietBody
from croncord.schedule import instant_in
from croncord.text.parsing import parse_seconds
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame
from croncord.web.pages.jobs.detail import go_back


def read_quiet(form: Form) -> QuietBody:
    """Read the fields of `quiet_fields.html`. Raises Invalid."""
    fields: Json = {"note": str(form.get("note", "")).strip()}
    fields["for_seconds"] = read_duration(form)
    if until := str(form.get("until", "")):
        fields["until"] = instant_in(until, str(form.get("zone", "UTC")), field="until").isoformat()
    return read_fields(QuietBody, fields)


def read_duration(form: Form) -> int | None:
    """Return the seconds in the field `duration`. Raises Invalid."""
    if not (duration := str(form.get("duration", "")).strip()):
        return None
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
            web.post("/jobs/{job}/pause-until", self.pause),
            web.post("/jobs/{job}/mute", self.mute),
            web.post("/jobs/{job}/unmute", self.unmute),
        ]

    async def pause(self, request: web.Request) -> web.Response:
        caller, body = auth.caller(request), read_quiet(await form_of(request))
        job = await self._frame.services.jobs.pause(caller, request.match_info["job"], body)
        return await go_back(request, job, f"Job {job.name} paused.")

    async def mute(self, request: web.Request) -> web.Response:
        caller, body = auth.caller(request), read_quiet(await form_of(request))
        job = await self._frame.services.jobs.mute(caller, request.match_info["job"], body)
        return await go_back(request, job, f"Job {job.name} muted.")

    async def unmute(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        job = await self._frame.services.jobs.unmute(caller, request.match_info["job"])
        return await go_back(request, job, f"Job {job.name} unmuted.")
