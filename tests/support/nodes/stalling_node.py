"""A node program whose event loop a test can block, while its other threads continue."""

import signal

from tests.support.nodes.fleet import FleetNode, wait_for

STALLING = (
    "-c",
    """
import os, signal, sys, time
from croncord.__main__ import main

marker = sys.argv[sys.argv.index("--data-dir") + 1] + ".stalled"

def stall(*_):
    open(marker, "w").close()
    while os.path.exists(marker):
        time.sleep(0.02)

signal.signal(signal.SIGUSR2, stall)
raise SystemExit(main())
""",
)
"""For `Fleet.running`. Python runs signal handlers in the main thread, which is the event loop's."""


class Stalled:
    """Blocks the event loop of a node that runs `STALLING`; use as a context manager."""

    def __init__(self, node: FleetNode) -> None:
        self._node = node
        self._marker = node.data_dir.with_suffix(".stalled")

    def __enter__(self) -> None:
        self._node.signal(signal.SIGUSR2)
        wait_for(self._marker.exists, what="the event loop to stall")

    def __exit__(self, *_error) -> None:
        self._marker.unlink()
