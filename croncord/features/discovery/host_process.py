"""Answers requests about this host in a subprocess.

A file system that hangs then cannot block the daemon, and a worker does not load the importers.
"""

import asyncio
import logging
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from croncord.clock import Clock
from croncord.clock.bounded_process import TooMuchOutput, run_bounded
from croncord.config.settings import Settings
from croncord.errors import Unreachable
from croncord.features.discovery.host import RELEASED_LOCALLY
from croncord.protocol.host_requests import READ_SECONDS, REPLY_BYTES_MAX
from croncord.text.os_errors import os_error_text

_log = logging.getLogger(__name__)

CHANGE_SECONDS: Final = 60.0
_READS_MAX: Final = 3
_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
_NOTICE_SECONDS: Final = 10
"""How long a member may need to check a node that has connected."""
_WAITING: Final = "waiting for the cluster to pause the jobs of released entries"


class Gate(Protocol):
    """Keeps a node from starting runs; see `croncord.node.host.vitals`."""

    withheld: str
    pressure: str


async def wait_after_local_release(
    settings: Settings, gate: Gate, has_cluster: Callable[[], bool], clock: Clock
) -> None:
    """Start no runs at first: those that queued up while the node was stopped may be cron's."""
    flag = (settings.discovery_samples or Path("/")) / RELEASED_LOCALLY
    if gate.withheld or not os.access(flag, os.F_OK):
        return
    gate.withheld = gate.pressure = _WAITING
    seconds = 0
    while seconds < _NOTICE_SECONDS:
        await clock.sleep(1)
        seconds = seconds + 1 if has_cluster() else 0
    if gate.withheld == _WAITING:
        gate.withheld = ""
    try:
        flag.unlink(missing_ok=True)
    except OSError as error:
        _log.warning("cannot delete %s: %s", flag, os_error_text(error))


class HostProcess:
    def __init__(self, settings: Settings) -> None:
        mode = settings.discovery
        if mode == "adopt" and not settings.run_jobs:
            mode = "no-jobs"  # type: ignore[assignment]  # see `Machine.mode`
        self._arguments = (settings.name, mode, str(settings.discovery_samples or ""))
        self._reads = asyncio.Semaphore(_READS_MAX)
        self._changes = asyncio.Lock()
        """Keeps changes in the order of their arrival, so an older order never undoes a newer one."""

    async def answer(self, data: bytes, is_change: bool) -> bytes:  # noqa: FBT001 - a message field
        """Return the reply to an encoded `Scan` or `Move`. Raises Unreachable."""
        seconds = CHANGE_SECONDS if is_change else READ_SECONDS
        try:
            async with asyncio.timeout(seconds), self._changes if is_change else self._reads:
                status, reply, errors = await run_bounded(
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
                    },
                )
        except TimeoutError:
            raise Unreachable(f"the host did not finish within {seconds:g} s") from None
        except TooMuchOutput:
            size = REPLY_BYTES_MAX // 2**20
            raise Unreachable(f"the reply exceeds {size} MiB; select fewer entries") from None
        except OSError as error:
            raise Unreachable(f"cannot start a process: {os_error_text(error)}") from None
        if status:
            _log.error(
                "discovery failed with status %d: %s", status, errors.decode(errors="replace")
            )
            raise Unreachable("discovery failed on the host; see that node's daemon log")
        return reply
