"""Heartbeat monitoring: pings with which external jobs report their runs."""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.node_model import Node
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.external import MESSAGE_CHARACTERS_MAX
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.record import LogInfo, Run
from croncord.errors import CronCordError, FieldError, Invalid, StoreError
from croncord.features.webhooks.service import WebhookService
from croncord.protocol.artifacts import FullFrames
from croncord.protocol.log_frames import STDOUT, encode_frame, encode_gap
from croncord.protocol.ports import LogKey
from croncord.service import Services
from croncord.service.auth.audit_events import PING_REPEAT_SECONDS
from croncord.service.auth.users import sha256
from croncord.service.state_client import caller_check
from croncord.state.cluster.worker_orders import is_worker
from croncord.state.heartbeats import AttachPingLog, PingEvent, RecordPing
from croncord.text.credential_masking import with_stars

BODY_BYTES_MAX: Final = 2**20
"""A longer request body is truncated to its end."""
STORE_SECONDS: Final = 5.0
"""A slow disk must not delay the response until the client gives up and repeats the ping."""
_EVENTS: Final[Mapping[str, PingEvent]] = MappingProxyType(
    {"start": "start", "log": "log", "success": "success", "fail": "failure", "failure": "failure"}
)
_EXIT_CODE: Final = re.compile(r"(-?)0*(\d{1,10})", re.ASCII)
_EXIT_CODES: Final = range(-(2**31), 2**32)
"""Windows has 32-bit exit codes, which its shells print signed or unsigned."""
_RID_DIGEST_CHARACTERS: Final = 24
_log = logging.getLogger(__name__)


class Body(NamedTuple):
    """The end of a ping's request body."""

    data: bytes
    dropped_bytes: int


class PingService:
    """Records the pings that are sent to ping URLs, and stores their bodies as logs."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._webhooks = services.get(WebhookService)
        self._audit_events = services.audit_events
        self._logs = services.logs
        self._peers = services.peers
        self._name = services.name

    async def report(
        self,
        job_id: str,
        key: str,
        remote: str,
        *,
        event: str,
        rid: str,
        read_body: Callable[[], Awaitable[Body]],
    ) -> None:
        """Record a ping. `read_body` is called only for a valid ping URL.

        Raises NotFound, Throttled, Forbidden, and Invalid for an unknown event.
        """
        address = await self._webhooks.find(job_id, key, remote, "report")
        kind, exit_code = _parse_event(event)
        caller = self._webhooks.caller_of(job_id, address, remote)
        data, dropped_bytes = await read_body()
        data = data.replace(key.encode(), b"***")  # `set -x` prints the ping URL
        data = with_stars(data)
        state = self._state_client.state
        now = self._state_client.now()
        job = state.jobs.get(job_id)
        ping = RecordPing(
            at=now,
            by=caller.name,
            job_id=job_id,
            address_id=address.id,
            event=kind,
            exit_code=exit_code,
            rid=rid and sha256(rid)[:_RID_DIGEST_CHARACTERS],
            text=data.decode(errors="replace")[-MESSAGE_CHARACTERS_MAX:],
            business_date=date_for_command(job.spec, now) if job else None,
        )
        runs = self._state_client.state.external_runs.get(address.id)
        messages = runs.messages_of(ping.rid).encode() if runs else b""
        run = await self._record(address, ping)
        if run is not None and (messages or data):
            await self._store_log(run, _frames(messages, data, dropped_bytes))
        if run is not None:
            await self._audit_events.record(
                caller,
                "job.ping",
                f"job:{run.job}",
                f"reported {kind}",
                job_id=job_id,
                once_in_seconds=PING_REPEAT_SECONDS,
            )

    async def _record(self, address: JobAddress, ping: RecordPing) -> Run | None:
        """Commit a ping. Returns the record of the run that it ended, if that can have a log."""
        token = caller_check.set(lambda: self._webhooks.confirm(ping.job_id, address))
        try:
            run: Run | None = await self._state_client.propose(lambda _at: ping)
            return run
        finally:
            caller_check.reset(token)

    async def _store_log(self, run: Run, frames: bytes) -> None:
        """Store the log of a run that is already recorded, so that a failure loses only the log."""
        key = LogKey(run.id, run.attempt)
        nodes = self._state_client.state.nodes.values()
        up = [node for node in nodes if node.up and not is_worker(node)]
        try:
            async with asyncio.timeout(STORE_SECONDS):
                writer, log = await self._store_with_room(key, run, frames, up)
            replicas = choose_replicas(run.id, writer, [node.name for node in up])
            with_log = msgspec.structs.replace(run, log=log, replicas=replicas)
            await self._state_client.propose(
                lambda at: AttachPingLog(at=at, by=run.by, run=with_log)
            )
        except (CronCordError, TimeoutError) as error:
            cause = str(error) or "the disk is too slow"
            _log.warning("could not store the log of the external run %s: %s", run.id, cause)

    async def _store_with_room(
        self, key: LogKey, run: Run, frames: bytes, members: Sequence[Node]
    ) -> tuple[str, LogInfo]:
        """Return the member that has stored the log. If none has room, this one stores a gap."""
        with suppress(StoreError):
            return self._name, await self._logs.put(key, frames)
        for node in members:
            if node.name == self._name or self._peers is None:
                continue
            try:
                return node.name, await self._peers.log_put(node.http, key, frames)
            except CronCordError as error:
                _log.info("%s did not accept the log of run %s: %s", node.name, run.id, error)
        await self._logs.open(key, started_at=run.started_at or run.nominal_time)
        await self._logs.append(key, 0, frames)
        return self._name, await self._logs.close(key)


def _parse_event(word: str) -> tuple[PingEvent, int | None]:
    """Return the event and the exit code that the end of a ping URL names. Raises Invalid."""
    if word in _EVENTS:
        return _EVENTS[word], None
    number = _EXIT_CODE.fullmatch(word)
    if number is None or (exit_code := int(number[1] + number[2])) not in _EXIT_CODES:
        message = "must be start, log, success, fail, failure, or a 32-bit exit code"
        raise Invalid([FieldError("event", message)])
    return "failure" if exit_code else "success", exit_code


def _frames(messages: bytes, data: bytes, dropped_bytes: int) -> bytes:
    """Return a whole log: the earlier messages, a gap for what was dropped, and the body."""
    before = encode_frame(STDOUT, messages, 0) if messages else b""
    gap = encode_gap(dropped_bytes, 0) if dropped_bytes else b""
    body = FullFrames()
    return before + gap + body.add(data) + body.end()
