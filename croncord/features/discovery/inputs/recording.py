"""Records which files a check reads, so that no list of them has to be maintained.

This hooks into the whole interpreter, which is therefore only done in the subprocess.
"""

import os
import sys
import time
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.inputs.status import (
    PROCESSES,
    Inputs,
    Status,
    active_timers,
    digest_of,
    status_of,
)

_UNAUDITED: Final = ("stat", "lstat", "access", "readlink")
"""The functions of `os` that read a file's status without an audit event."""
_USER_DATABASE: Final = ("/etc/passwd", "/etc/group", "/etc/nsswitch.conf")
"""The C library reads them."""
_PID_FILES: Final = ("/run/crond.pid", "/run/cron.pid")
"""cron writes one of them when it starts."""
_TICK_NS: Final = 20 * 10**6
_COARSE_TICK_NS: Final = 2 * 10**9


class Recording:
    """Takes the status of each file before it is first read, so a later change cannot be missed."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._statuses: dict[bytes, Status] = {}
        self._is_reliable = True
        self._is_paused = False
        for name in _UNAUDITED:
            setattr(os, name, self._noting(getattr(os, name)))
        sys.addaudithook(self._on_event)
        for name in (*_USER_DATABASE, *_PID_FILES):
            self._note(machine.path(name))
        self._cron = self._cron_program()
        if self._cron:
            self._statuses[self._cron] = status_of(self._cron)
        self._timers = self._active_timers()

    def inputs(self) -> Inputs | None:
        """End the recording. Return None if the status might not show a change."""
        has_same_daemons = (self._cron, self._timers) == (
            self._cron_program(),
            self._active_timers(),
        )
        self._is_paused = True
        if not (self._is_reliable and has_same_daemons):
            return None
        digest = digest_of([*self._statuses.values()])
        return Inputs(paths=b"\0".join(self._statuses), digest=digest, timers=self._timers)

    def _cron_program(self) -> bytes:
        """Return the link in /proc that exists while cron runs; empty if it does not run."""
        process = CronDaemon(self._machine).process
        return bytes(process.program) if process else b""

    def _active_timers(self) -> list[str] | None:
        try:
            return active_timers() if systemd.is_booted(self._machine) else None
        except OSError:  # the check itself reports what is wrong with systemd
            self._is_reliable = False
            return None

    def _noting(self, function: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(function)
        def noting(path: Any, *arguments: Any, **options: Any) -> Any:
            self._note(path)
            return function(path, *arguments, **options)

        return noting

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            self._note(arguments[0])
        elif event in ("os.scandir", "os.listdir"):
            self._note(arguments[0], b"/")

    def _note(self, name: object, suffix: bytes = b"") -> None:
        if self._is_paused or not isinstance(name, str | bytes | os.PathLike):  # a descriptor
            return
        path = os.fsencode(name) + suffix
        # `_cron_program` stands for /proc, where the check only looks for cron.
        if path in self._statuses or (path + b"/").startswith(PROCESSES) or b"\0" in path:
            return
        self._is_paused = True
        try:
            status = self._statuses[path] = status_of(path)
        finally:
            self._is_paused = False
        if _is_fresh(status):
            self._is_reliable = False


def _is_fresh(status: Status) -> bool:
    """Whether another change could still get the same time. Some file systems count seconds."""
    tick_ns = _TICK_NS if status.changed_ns % 10**9 else _COARSE_TICK_NS
    return abs(time.time_ns() - status.changed_ns) < tick_ns
