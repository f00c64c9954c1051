"""A time of day that all processes of a fleet share. It can skip a wait, and run slowly.

    python shifted_clock.py CLOCK_FILE serve ...   runs `croncord` with it

Unlike libfaketime, it costs almost nothing, and a skip leaves the monotonic clock alone.
"""

import mmap
import os
import selectors
import sys
import time
from pathlib import Path
from typing import Any

from pysyncobj import syncobj

from croncord.clock import SystemClock

_OFFSET_BYTES = 8
_SLOWDOWN = "FLEET_SLOWDOWN"


def slow_down(factor: float) -> None:
    """Stretch each second in this process, and in its children that install a `ShiftedClock`."""
    if factor == 1:
        return
    os.environ[_SLOWDOWN] = str(factor)
    monotonic, sleep, select = time.monotonic, time.sleep, selectors.DefaultSelector.select

    def select_slowly(selector: Any, timeout: float | None = None) -> Any:
        return select(selector, timeout and timeout * factor)

    time.monotonic = lambda: monotonic() / factor
    syncobj.monotonicTime = time.monotonic
    time.sleep = lambda seconds: sleep(float(seconds) * factor)
    selectors.DefaultSelector.select = select_slowly  # type: ignore[method-assign, assignment]


class ShiftedClock:
    def __init__(self, path: Path) -> None:
        with path.open("a+b") as file:
            file.truncate(_OFFSET_BYTES)
            self._offset_ns = memoryview(mmap.mmap(file.fileno(), _OFFSET_BYTES)).cast("q")

    def now_ns(self) -> int:
        return int(1e9 * time.monotonic()) + self._offset_ns[0]

    def now(self) -> float:
        return self.now_ns() / 1e9

    def skip_to(self, instant: float) -> None:
        self._offset_ns[0] += round(1e9 * (instant - self.now()))

    def sleep_until(self, instant: float) -> None:
        time.sleep(max(0.0, instant - self.now()))

    def install(self) -> None:
        """Make it the clock of this process. A skip looks like a suspend, which needs no confirmation."""
        slow_down(float(os.environ.get(_SLOWDOWN, "1")))
        before = self._offset_ns[0]

        def boottime(_clock: SystemClock) -> float:
            return time.monotonic() + (self._offset_ns[0] - before) / 1e9

        SystemClock.boottime = boottime  # type: ignore[method-assign, assignment]
        time.time_ns, time.time = self.now_ns, self.now


if __name__ == "__main__":
    ShiftedClock(Path(sys.argv.pop(1))).install()
    from croncord.__main__ import main

    sys.exit(main())
