"""Freezes this node's daemon for a drill. Real processes are stopped, and others start them again.

The daemon cannot end its own freeze, so it starts two watchers (`freezer_worker`) in a session of
their own. Both know when it is over; either is enough, and the end of the daemon or of the request
that asked changes nothing. Scripts, shims and the runner are other processes and go on.
"""

import asyncio
import logging
import os
import sys
from asyncio.subprocess import DEVNULL
from pathlib import Path

from croncord.domain.model import FreezeOrder
from croncord.errors import Conflict
from croncord.node.host import freezer_worker

_log = logging.getLogger(__name__)


class Freezer:
    """Takes one order at a time."""

    def __init__(self) -> None:
        self._under_way: asyncio.Task[None] | None = None

    async def freeze(self, order: FreezeOrder) -> None:
        """Have this process stopped half a second from now. Raises Conflict while one is under way."""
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
            # The first process of a container ignores the signal; nothing was frozen then.
            _log.warning(
                "the failover drill could not freeze this node: SIGSTOP did not suspend the daemon process"
            )
