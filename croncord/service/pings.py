"""Heartbeat monitoring: pings with which external jobs report their runs."""

import re
from typing import Final, Literal

from croncord.errors import FieldError, Invalid
from croncord.service.job_addresses import JobAddressService
from croncord.service.state_client import StateClient, caller_check
from croncord.state.commands import ReportRun

_EVENT: Final = re.compile(r"start|success|failure|0*(\d{1,3})", re.ASCII)
EXIT_STATUS_MAX: Final = 255


class PingService:
    """Records the pings that are sent to ping URLs."""

    def __init__(self, state_client: StateClient, addresses: JobAddressService) -> None:
        self._state_client = state_client
        self._addresses = addresses

    async def report(self, job_id: str, key: str, remote: str, event: str) -> None:
        """Take word of a run elsewhere: `start`, `success`, `failure`, or its exit status.

        Raises as `start` does, and Invalid for another word.
        """
        address = await self._addresses.find(job_id, key, remote, "report")
        said = _EVENT.fullmatch(event)
        code = int(said[1]) if said and said[1] else None
        if said is None or (code or 0) > EXIT_STATUS_MAX:
            message = "must be start, success, failure, or an exit code from 0 to 255"
            raise Invalid([FieldError("event", message)])
        caller = self._addresses.caller_of(job_id, address, remote)
        token = caller_check.set(lambda: self._addresses.confirm(job_id, address))
        try:
            await self._state_client.propose(
                lambda at: ReportRun(
                    at=at,
                    by=caller.name,
                    job_id=job_id,
                    address_id=address.id,
                    event=_event(event, code),
                    exit_code=code,
                )
            )
        finally:
            caller_check.reset(token)


def _event(word: str, code: int | None) -> Literal["start", "success", "failure"]:
    if word == "start":
        return "start"
    return "success" if word == "success" or code == 0 else "failure"
