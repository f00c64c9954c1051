"""The executor interface: the part of an attempt that depends on where its work runs.

Every executor uses a run directory and a shim, so logs, masking, artifacts, kill requests and
adoption after a restart are the same for all of them.
"""

from typing import Protocol

from croncord.node.process.launcher import Answer
from croncord.node.process.supervision import Supervision
from croncord.protocol.ports import LaunchRequest


class Executor(Protocol):
    async def start(self) -> None:
        """Start the zygote and any background work. Raises OSError."""

    async def launch(self, request: LaunchRequest, now_ms: int, supervision: Supervision) -> Answer:
        """Write the run directory and request a shim. Raises StartRefused, OSError."""

    async def stop(self) -> None:
        """Release all resources. Running attempts continue."""
