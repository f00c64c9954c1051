"""Calendar feeds: fetched from a URL when it is set, then hourly by the leader.

The last result stays in effect until a fetch succeeds again. The next refresh time is replicated,
so a new leader continues the schedule.
"""

import logging
import re
from datetime import datetime, timedelta
from typing import Final

import aiohttp
from msgspec.structs import replace

from croncord.domain.calendar_model import Calendar, CalendarSource, Period
from croncord.domain.notifications.model import CALENDAR_SEAL
from croncord.errors import Conflict, CronCordError, FieldError, Invalid, NotReady, StoreError
from croncord.features.calendars.ical_files import BYTES_MAX
from croncord.features.calendars.ical_reader import CalendarReader
from croncord.features.calendars.moves import CalendarChange
from croncord.net.addresses import is_secure_url
from croncord.net.http_client import CallError, call, read_body, redacted_url, url_error
from croncord.service import Services
from croncord.state.calendars import READ_AGAIN, RecordCalendar
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus

log = logging.getLogger(__name__)

ANSWER_SECONDS: Final = 20.0
_ERROR_PAGE: Final = re.compile(
    r"/(error(fe)?|log[io]n|sign-?in|authorize)(\.\w+)?(/|$)", re.IGNORECASE
)
"""Matches the paths of error and sign-in pages, such as Outlook's /owa/auth/errorfe.aspx."""


class CalendarFeeds(LeaderTask):
    """Fetches and refreshes calendar feeds."""

    interval_seconds = 10.0
    needs_quorum = True

    def __init__(self, services: Services) -> None:
        super().__init__(services.replica, services.clock)
        self._state_client = services.state_client
        self._by = f"node:{services.name}"
        self._vault = services.vault
        self.reader = CalendarReader(services.large_inputs)

    async def begin(
        self, calendar: str, url: str, timezone: str
    ) -> tuple[tuple[Period, ...], CalendarSource]:
        """Fetch a feed for the first time. Raises Invalid, NotReady."""
        url = f"https{url[6:]}" if url.lower().startswith("webcal:") else url
        if error := url_error(url) or ("" if is_secure_url(url) else "must start with https://"):
            raise Invalid([FieldError("url", error)])
        if self._vault is None:
            raise NotReady("this node has no encryption key, so it cannot store the calendar URL")
        try:
            periods = await self._read(url, timezone)
        except CallError as error:
            raise Invalid([FieldError("url", str(error))]) from None
        now = self._state_client.now()
        return periods, CalendarSource(
            shown=redacted_url(url),
            sealed=self._vault.seal(f"{CALENDAR_SEAL}{calendar}", url),
            key_id=self._vault.key_id,
            read_at=now,
            next_at=now + READ_AGAIN,
        )

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not save a refreshed calendar: %s", error, extra={"action": "calendar"})

    async def step(self, status: ReplicaStatus) -> None:
        for calendar in [*self._replica.state.calendars.values()]:
            if calendar.source is not None and _is_due(calendar.source, self._state_client.now()):
                await self._refresh(calendar, calendar.source, status.term)

    async def _refresh(self, calendar: Calendar, source: CalendarSource, term: int) -> None:
        name = calendar.spec.name
        periods = None
        error = ""
        try:
            url = self._open(name, source.sealed)
            periods = await self._read(url, calendar.spec.timezone)
        except CallError as failure:
            error = str(failure)
            log.warning(
                "could not refresh calendar %s: %s", name, error, extra={"action": "calendar"}
            )
        change = None
        if periods is not None and periods != calendar.spec.periods:
            spec = replace(calendar.spec, periods=periods)
            change = CalendarChange(spec, self._state_client.now())
            await change.prepare(self._replica.state)

        def command(at: datetime) -> RecordCalendar:
            state = self._replica.state
            if change and state.calendars.get(name, calendar).spec != calendar.spec:
                raise Conflict(f"calendar {name} was edited while it was fetched")
            return RecordCalendar(
                at=at,
                by=self._by,
                term=term,
                name=name,
                sealed=source.sealed,
                periods=periods if change else None,
                error=error,
                moves=change.moves(state) if change else (),
            )

        await self._state_client.propose(command)

    def _open(self, name: str, sealed: bytes) -> str:
        try:
            if self._vault is not None:
                return self._vault.open(f"{CALENDAR_SEAL}{name}", sealed)
        except StoreError:
            pass
        raise CallError(
            "cannot decrypt the calendar URL because the cluster secret has changed; set the URL "
            "again"
        )

    async def _read(self, url: str, timezone: str) -> tuple[Period, ...]:
        """Fetch a feed and return its periods. Raises CallError."""
        status, (location, data) = await call(
            "GET", url, _read_response, seconds=ANSWER_SECONDS, decompress=True
        )
        if 300 <= status < 400:
            redirect = f"{redacted_url(url)} responded with a redirect (HTTP {status})"
            if _ERROR_PAGE.search(location.partition("?")[0]):
                raise CallError(
                    f"{redirect} to an error or sign-in page; check that the calendar is public. "
                    "If only browsers can open it, download the file and import that"
                )
            raise CallError(f"{redirect}; specify the final URL")
        if status != 200:
            raise CallError(f"{redacted_url(url)} responded with HTTP {status}")
        try:
            return await self.reader.periods(data, timezone, self._state_client.now())
        except Invalid as invalid:
            raise CallError("; ".join(error.message for error in invalid.errors)) from None


def _is_due(source: CalendarSource, now: datetime) -> bool:
    """Whether a refresh is due. A backward clock jump does not postpone it."""
    return not timedelta(0) < source.next_at - now <= READ_AGAIN


async def _read_response(response: aiohttp.ClientResponse) -> tuple[str, bytes]:
    """Return the redirect target, if any, and the body. The limit applies after decompression."""
    return response.headers.get("Location", ""), await read_body(response, BYTES_MAX)
