"""A time of day that all processes of a fleet share. It runs at normal speed, but can skip a wait.

    python shifted_clock.py CLOCK_FILE serve ...   runs `croncord` with it

Unlike libfaketime, it leaves the monotonic clock alone and costs almost nothing.
"""

import mmap
import sys
import time
from pathlib import Path

from croncord.clock import SystemClock

_OFFSET_BYTES = 8


class ShiftedClock:
    def __init__(self, path: Path) -> None:
        with path.open("a+b") as file:
            file.truncate(_OFFSET_BYTES)
            self._offset_ns = memoryview(mmap.mmap(file.fileno(), _OFFSET_BYTES)).cast("q")

    def now_ns(self) -> int:
        return time.clock_gettime_ns(time.CLOCK_REALTIME) + self._offset_ns[0]

    def now(self) -> float:
        return self.now_ns() / 1e9

    def skip_to(self, instant: float) -> None:
        self._offset_ns[0] += round(1e9 * (instant - self.now()))

    def sleep_until(self, instant: float) -> None:
        time.sleep(max(0.0, instant - self.now()))

    def install(self) -> None:
        """Make it the clock of this process. A skip looks like a suspend, which needs no confirmation."""
        before = self._offset_ns[0]

        def boottime(_clock: SystemClock) -> float:
            return time.clock_gettime(time.CLOCK_BOOTTIME) + (self._offset_ns[0] - before) / 1e9

        SystemClock.boottime = boottime  # type: ignore[method-assign, assignment]
        time.time_ns, time.time = self.now_ns, self.now


if __name__ == "__main__":
    ShiftedClock(Path(sys.argv.pop(1))).install()
    from croncord.__main__ import main

    sys.exit(main())
