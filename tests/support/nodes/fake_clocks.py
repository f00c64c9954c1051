"""Nodes with clocks of their own: libfaketime reads from a file how far off each is.

`SleepyMachine` is for nodes whose machine sleeps: see `sleepy_machine.c`.
"""

import os
import subprocess
import time
from email.utils import parsedate_to_datetime
from pathlib import Path

from tests.support.nodes.fleet import Fleet, FleetNode, wait_for
from tests.support.prerequisites import needs, require

FAKETIME = "libfaketimeMT.so.1"
LOOK_SECONDS = 1  # how often a program reads how far off its clock is
_UNIT_SECONDS = {"m": 60, "h": 3600, "d": 86400}
needs_faketime = needs(FAKETIME)


class ClockFleet(Fleet):
    """A cluster whose machines' clocks can be set while it runs."""

    def start_nodes(self) -> None:
        for node in self.nodes:
            self.set_clock(node, "+0")
            self.start(node)

    def start(self, node: FleetNode) -> None:
        """Start a node that sees its own clock."""
        node.start(environment={**os.environ, **self.clock_of(node.name)})

    def clock_of(self, name: str) -> dict[str, str]:
        """Return variables with which a program sees a node's clock."""
        return {
            "LD_PRELOAD": require(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(self.directory / f"{name}.clock"),
            # Read anew at each look, the file would cost a busy node's threads 0.2 ms a look.
            "FAKETIME_CACHE_DURATION": str(LOOK_SECONDS),
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def set_clock(self, node: FleetNode, off: str) -> None:
        """Have a machine's clock off by so much: `+2d`, `-0.3`. Returns when the node shows that time.

        A running node shows whole seconds only: stop it for a smaller change.
        """
        aside = self.directory / f"{node.name}.new"
        aside.write_text(f"{off}\n")
        aside.replace(self.directory / f"{node.name}.clock")
        (self.directory / f"{node.name}.clock").chmod(0o644)
        if node.is_alive:
            seconds = float(off.rstrip("mhd")) * _UNIT_SECONDS.get(off[-1], 1)
            wait_for(lambda: _is_off_by(node, seconds), what=f"{node.name} to be off by {off}")


def _is_off_by(node: FleetNode, seconds: float) -> bool:
    before = time.time()
    shown = parsedate_to_datetime(node.call("GET", "/healthz").headers["Date"]).timestamp()
    return before - 1 <= shown - seconds <= time.time()


class SleepyMachine:
    """The machine of the processes that were started with its environment."""

    def __init__(self, directory: Path) -> None:
        compiler = require("cc")
        library, source = (
            directory / "sleepy_machine.so",
            Path(__file__).parent / "sleepy_machine.c",
        )
        subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self._slept = directory / "slept"
        self.sleep(0)
        self.environment = {"LD_PRELOAD": str(library), "SLEEPY_MACHINE": str(self._slept)}

    def sleep(self, seconds: int) -> None:
        """Have slept so long, in all."""
        aside = self._slept.with_suffix(".new")
        aside.write_text(f"{seconds}\n")
        aside.replace(self._slept)
