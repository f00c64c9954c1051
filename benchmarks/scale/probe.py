"""Starts a node whose event loop a benchmark can observe.

    python benchmarks/scale/probe.py serve ...

It takes the arguments of `croncord`, and answers requests on a Unix socket beside the data directory.
It changes only the standard library and aiohttp, so it works with any version of CronCord.
"""

import asyncio
import gc
import json
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

from aiohttp import web

PROGRAM = (__file__,)
_LONG_TIMER_SECONDS = 60


def ask(data_dir: Path, request: str, *arguments: float) -> Any:
    """Call a public method of a node's `Probe`."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(_address(data_dir)))
        connection.sendall(json.dumps([request, *arguments]).encode())
        return json.loads(connection.makefile().read())


def _address(data_dir: Path) -> Path:
    return data_dir.with_suffix(".probe")


class Probe:
    """Runs inside the node."""

    def __init__(self) -> None:
        self._longest = 0.0
        self._collection_began = 0.0
        self._routes: list[str] = []
        self._timers: dict[tuple[float, asyncio.TimerHandle], Any] = {}

    def cpu_seconds(self) -> float:
        """Return the CPU time of all threads."""
        return time.process_time()

    def longest_turn(self) -> float:
        """Return the CPU seconds of the longest loop iteration since the last call.

        A garbage collection counts in any thread, because it blocks the loop too.
        """
        longest, self._longest = self._longest, 0.0
        return longest

    def routes(self) -> list[str]:
        """Return the paths of all GET routes."""
        return self._routes

    def expire_timers(self, delay: float) -> int:
        """Fire the pending timers that were set for this many seconds; returns how many."""
        fired = 0
        for (seconds, timer), (loop, fire) in self._timers.copy().items():
            if round(seconds) == delay and not timer.cancelled() and timer.when() > loop.time():
                loop.call_soon_threadsafe(fire)
                fired += 1
        return fired

    def install(self) -> None:
        """Wrap the event loop, the garbage collector and the web application."""
        loop_class: Any = asyncio.BaseEventLoop
        application_class: Any = web.Application
        run_once, call_at = loop_class._run_once, loop_class.call_at  # noqa: SLF001
        freeze = application_class.freeze

        def timed_run_once(loop: asyncio.AbstractEventLoop) -> None:
            began = time.thread_time()
            run_once(loop)
            self._longest = max(self._longest, time.thread_time() - began)

        def noting_call_at(loop: Any, when: float, *call: Any, context: Any = None) -> Any:
            timer, delay = call_at(loop, when, *call, context=context), when - loop.time()
            if delay > _LONG_TIMER_SECONDS - 1:

                def fire() -> None:
                    if not timer.cancelled():
                        timer.cancel()
                        loop.call_soon(*call, context=context)

                self._timers = {
                    it: way for it, way in self._timers.items() if not it[1].cancelled()
                }
                self._timers[delay, timer] = loop, fire
            return timer

        def noting_freeze(app: web.Application) -> None:
            routes = (route for route in app.router.routes() if route.method == "GET")
            self._routes = sorted({route.resource.canonical for route in routes if route.resource})
            freeze(app)

        loop_class._run_once, loop_class.call_at = timed_run_once, noting_call_at  # noqa: SLF001
        application_class.freeze = noting_freeze
        gc.callbacks.append(self._time_collection)

    def _time_collection(self, phase: str, _info: object) -> None:
        if phase == "start":
            self._collection_began = time.thread_time()
        else:
            self._longest = max(self._longest, time.thread_time() - self._collection_began)

    def serve(self, listener: socket.socket) -> None:
        """Answer requests until the process ends."""
        while True:
            with listener.accept()[0] as connection:
                request, *arguments = json.loads(connection.recv(1024))
                connection.sendall(json.dumps(getattr(self, request)(*arguments)).encode())


def main() -> int:
    from croncord.__main__ import main as croncord  # noqa: PLC0415  # not needed by `ask`

    address = _address(Path(sys.argv[sys.argv.index("--data-dir") + 1]))
    address.unlink(missing_ok=True)
    listener = socket.create_server(str(address), family=socket.AF_UNIX)
    probe = Probe()
    probe.install()
    threading.Thread(target=probe.serve, args=(listener,), daemon=True).start()
    return croncord()


if __name__ == "__main__":
    sys.exit(main())
