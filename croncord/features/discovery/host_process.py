"""Answers requests about this host in a subprocess.

A file system that hangs then cannot block the daemon, and a worker does not load the importers.
The periodic check starts no subprocess while its inputs are unchanged.
"""

import asyncio
import logging
import os
import sys
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock import Clock, SystemClock
from croncord.clock.bounded_process import TooMuchOutput, run_bounded
from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.config.settings import Settings
from croncord.domain.runs.gates import Source, source_of
from croncord.domain.runs.record import Run
from croncord.errors import Unreachable
from croncord.features.discovery.host import RECEIPTS, stored_time
from croncord.features.discovery.inputs.last_check import LastCheck
from croncord.features.discovery.inputs.status import RECORDING_VARIABLE, RecordedReply
from croncord.protocol.host_requests import READ_SECONDS, REPLY_BYTES_MAX
from croncord.text.os_errors import os_error_text

_log = logging.getLogger(__name__)

CHANGE_SECONDS: Final = 60.0
SCHEDULED: Final = (Source.SCHEDULE, Source.CATCH_UP, Source.EVERY_NODE)
"""The runs that an entry would make too. The last is that of an `@reboot` line."""
_READS_MAX: Final = 3
_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"


def why_left_to_host(settings: Settings, run: Run, *, is_adopted: bool) -> str:
    """Return why a run must not start: the host has taken its entry back, unknown to the cluster."""
    if not is_adopted or source_of(run) not in SCHEDULED:
        return ""
    at = stored_time((settings.discovery_samples or Path("/")) / RECEIPTS / run.job_id)
    if at is None or run.nominal_time <= at:
        return ""
    return f"its entry was released on {settings.name}, where cron or systemd runs it again"


def _mode(settings: Settings) -> str:
    """Return the value of `Machine.mode`."""
    if settings.discovery != "adopt":
        return settings.discovery
    if not settings.run_jobs:
        return "no-jobs"
    return "adopt" if settings.allow_other_users or settings.discovery_samples else "one-user"


class HostProcess:
    def __init__(
        self, settings: Settings, clock: Clock | None = None, *, user: Identity = OWN_IDENTITY
    ) -> None:
        """`user` reads the host, but not the samples, which are the node's own files."""
        self._clock = clock or SystemClock()
        self._last_check = LastCheck(self._clock)
        samples = str(settings.discovery_samples or "")
        ids = () if samples else user.ids
        self._arguments = (settings.name, _mode(settings), samples, *map(str, ids))
        self._reads = asyncio.Semaphore(_READS_MAX)
        self._changes = asyncio.Lock()
        """Keeps changes in the order of their arrival, so an older order never undoes a newer one."""

    async def answer(self, data: bytes, is_change: bool) -> bytes:  # noqa: FBT001 - a message field
        """Return the reply to an encoded `Scan` or `Move`. Raises Unreachable."""
        seconds = CHANGE_SECONDS if is_change else READ_SECONDS
        try:
            async with asyncio.timeout(seconds), self._changes if is_change else self._reads:
                return await self._last_check.reply_to(data) or await self._ask_subprocess(data)
        except TimeoutError:
            raise Unreachable(f"the host did not finish within {seconds:g} s") from None
        except TooMuchOutput:
            size = REPLY_BYTES_MAX // 2**20
            raise Unreachable(f"the reply exceeds {size} MiB; select fewer entries") from None
        except OSError as error:
            raise Unreachable(f"cannot start a process: {os_error_text(error)}") from None

    async def _ask_subprocess(self, data: bytes) -> bytes:
        asked_at = self._clock.now()
        status, output, errors = await run_bounded(
            (sys.executable, "-P", "-m", f"{__package__}.host", *self._arguments),
            seconds=None,
            stdin=data,
            stdout_bytes_max=REPLY_BYTES_MAX,
            stderr_bytes_max=REPLY_BYTES_MAX,
            env={
                "PYTHONPATH": os.pathsep.join(filter(None, sys.path)),
                "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
                "PYTHONUTF8": "1",
                "PATH": _PATH,
                RECORDING_VARIABLE: "1",
            },
        )
        if status:
            _log.error(
                "discovery failed with status %d: %s", status, errors.decode(errors="replace")
            )
            raise Unreachable("discovery failed on the host; see that node's daemon log")
        try:
            recorded = msgspec.msgpack.decode(output, type=RecordedReply)
        except msgspec.DecodeError:  # any other reply, which must not be repeated
            return output
        self._last_check.store(data, asked_at, recorded)
        return recorded.reply
