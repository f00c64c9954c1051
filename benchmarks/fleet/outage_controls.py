"""Lets a benchmark cut off the workers of a process, and tell them that the clock has skipped.

    python outage_controls.py FLEET_DIRECTORY serve ...   runs `croncord` with it

Workers cannot connect while the file `CUT_OFF` exists. `LOOK` makes them check that and the time.
"""

import asyncio
import signal
import sys
from pathlib import Path
from typing import Any

from shifted_clock import ShiftedClock

from croncord.errors import Unreachable
from croncord.node.autonomous.local_jobs import LocalJobs
from croncord.node.task_set import TaskSet
from croncord.node.worker import connection
from croncord.node.worker.member_link import MemberLink, connect

CUT_OFF = "cut-off"
LOOK = signal.SIGWINCH


def install(directory: Path) -> None:
    wakeups: list[asyncio.Event] = []
    links: list[MemberLink] = []
    closing, run = TaskSet("the benchmark"), LocalJobs.run

    def look() -> None:
        while links and (directory / CUT_OFF).exists():
            closing.start(links.pop().close())
        for it in wakeups:
            it.set()

    async def run_and_listen(self: LocalJobs) -> None:
        wakeups.append(self._wakeup)
        asyncio.get_running_loop().add_signal_handler(LOOK, look)
        await run(self)

    async def connect_unless_cut_off(*arguments: Any, **options: Any) -> MemberLink:
        if (directory / CUT_OFF).exists():
            raise Unreachable("cut off by the benchmark")
        links.append(await connect(*arguments, **options))
        return links[-1]

    LocalJobs.run = run_and_listen  # type: ignore[method-assign]
    connection.connect = connect_unless_cut_off  # type: ignore[attr-defined]


if __name__ == "__main__":
    fleet_directory = Path(sys.argv.pop(1))
    ShiftedClock(fleet_directory / "clock").install()
    install(fleet_directory)
    from croncord.__main__ import main

    sys.exit(main())
