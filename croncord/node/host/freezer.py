"""Suspends this node's daemon with SIGSTOP for a failover drill.

The daemon cannot resume itself, so it starts two watcher processes (`freezer_worker`) in a separate
session. Either one resumes it on time, even if the request is cancelled. Scripts, shims and the
runner are separate processes and keep running.
"""

import asyncio
import logging
import os
import sys
from asyncio.subprocess import DEVNULL
from pathlib import Path

from croncord.domain.node_model import FreezeOrder
from croncord.errors import Conflict
from croncord.node.host import freezer_worker

_log = logging.getLogger(__name__)


class Freezer:
    """Handles one freeze request at a time."""

    def __init__(self) -> None:
        self._under_way: asyncio.Task[None] | None = None

    async def freeze(self, order: FreezeOrder) -> None:
        """Suspend this process in half a second. Raises Conflict if a freeze is in progress."""
        if self._under_way is not None and not self._under_way.done():
            raise Conflict(
                "a failover drill is already freezing this node",
                hint="Wait until the drill has finished.",
            )
        _log.warning(
            "freezing this node for %d s in a failover drill requested by %s",
            order.seconds,
            order.by or "an unknown user",
        )
        path = str(Path(freezer_worker.__file__))
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-I", "-S", path, str(os.getpid()), str(order.seconds)),
            stdin=DEVNULL,
            stdout=DEVNULL,
            stderr=DEVNULL,
            start_new_session=True,
        )
        self._under_way = asyncio.create_task(self._watch(process))

    async def _watch(self, process: asyncio.subprocess.Process) -> None:
        if await process.wait() == 0:
            _log.warning("the failover drill has finished; this node has resumed")
        else:
            # PID 1 in a container ignores the signal, so nothing was frozen.
            _log.warning(
                "the failover drill could not freeze this node: SIGSTOP did not suspend the daemon process"
            )
