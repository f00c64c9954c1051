"""Cleanup and result for an attempt whose shim exited without writing a result.

The causes are a host reboot (`lost`) or a killed shim (`runner_killed`). The run counts as lost in
both cases. The script's remaining processes are terminated, because they are no longer supervised
and a new attempt may start on another node.
"""

import asyncio
import logging
import os
import signal
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from croncord.clock.identity import Identity
from croncord.domain.runs.record import milliseconds
from croncord.node.process.recorded_process import read_process
from croncord.node.shim import rundir
from croncord.node.shim.cgroup import Cgroup, group_of
from croncord.node.shim.kill import KillSequence, Process, boot_id, find_processes, marks_of, send
from croncord.node.shim.order import read_order
from croncord.protocol.ports import LogKey

log = logging.getLogger(__name__)

_ERROR_BYTES = 4000
_INIT_PID = 1


def plain_result(outcome: str, detail: str, finished_ms: int) -> dict[str, Any]:
    """Return a minimal result, without start time, exit status or resource usage."""
    return {
        "outcome": outcome,
        "started_ms": None,
        "finished_ms": finished_ms,
        "exit_code": None,
        "signal": None,
        "cpu_seconds": None,
        "max_rss_bytes": None,
        "signalled_ms": None,
        "survivors": [],
        "unseen": "",
        "detail": detail,
    }


async def conclude(
    directory: Path,
    key: LogKey,
    meta: dict[str, Any] | None,
    killed_at: datetime | None,
    cli: Identity,
) -> dict[str, Any]:
    """Terminate the remaining processes of an attempt whose shim died, and return its result.

    `meta` is the content of the shim's `meta` file. `killed_at` is set if the daemon killed the
    shim because it did not respond. `cli` calls the container runtime.
    """
    started_ms = (rundir.read_json(str(directory), rundir.MAIN) or {}).get("started_ms")
    order = read_order(str(directory))
    has_rebooted = (meta or {}).get("boot") != boot_id()
    outcome = "runner_killed"
    detail = "the run's supervisor process was killed"
    if has_rebooted:
        outcome = "lost"
        detail = "the host rebooted during the run"
    elif errors := _shim_errors(directory):
        log.error("the supervisor process (shim) of run %s reported: %r", key.run_id, errors)
        detail += " or crashed (see the node's log)"
    cleanup: dict[str, Any] = {}
    if "container" in order:
        # Nodes without container jobs do not load this code.
        from croncord.node.executors.container_recovery import end_container  # noqa: PLC0415

        cleanup = await end_container(directory, key, order, cli, has_rebooted=has_rebooted)
    elif not has_rebooted:
        group = _group(directory)
        find = _finder(directory, key, group)
        ending = await _end(find, order.get("kill_grace_seconds", 0), group)
        cleanup = {"survivors": list(ending.survivors), "unseen": ending.unseen}
        if ending.asked:
            detail += f"; {ending.asked} of the script's processes were terminated"
    if killed_at is not None:
        detail = "the run's supervisor process did not respond and was killed along with the script"
    result = plain_result(outcome, detail, time.time_ns() // 1_000_000)
    result |= {"started_ms": started_ms, **cleanup}
    if sigterm := rundir.read_json(str(directory), rundir.SIGTERM):
        result["sigterm_from"] = sigterm.get("sigterm_from")
    if has_rebooted and (stopped_ms := _shutdown_ms(directory, result.get("sigterm_from"))):
        result["finished_ms"] = max(stopped_ms, started_ms or 0)
    if killed_at is not None:
        result |= {"outcome": "killed", "signalled_ms": milliseconds(killed_at)}
    return result


def _shutdown_ms(directory: Path, sigterm_from: int | None) -> int | None:
    """Return when a shutdown terminated the script. Such a run is not lost, so it has a duration."""
    names = (rundir.STOPPED, rundir.SIGTERM) if sigterm_from == _INIT_PID else (rundir.STOPPED,)
    markers = (directory / name for name in names)
    return max((it.stat().st_mtime_ns // 1_000_000 for it in markers if it.exists()), default=None)


def _shim_errors(directory: Path) -> str:
    """Return the end of the shim's standard error, which is deleted with the run directory."""
    try:
        descriptor = rundir.open_file(f"{directory}/{rundir.ERRORS_FILE}", os.O_RDONLY)
        with os.fdopen(descriptor, "rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - _ERROR_BYTES))
            return file.read(_ERROR_BYTES).decode(errors="replace").strip()
    except OSError:  # the compiled shim creates none
        return ""


async def end_shim(directory: Path, shim: Process, key: LogKey, grace_seconds: int) -> None:
    """Kill an unresponsive shim and all its descendants. A container is left to `conclude`."""
    if "container" not in read_order(str(directory)):
        group = _group(directory)
        await _end(_finder(directory, key, group, shim), grace_seconds, group)
    send(shim, signal.SIGKILL)


async def _end(
    find: Callable[[], Iterator[Process]], grace_seconds: float, group: Cgroup | None
) -> KillSequence:
    ending = KillSequence(find, grace_seconds, group)
    while not ending.is_over:
        await asyncio.sleep(max(0.0, ending.next_step_at - time.monotonic()))
        ending.step()
    return ending


def _finder(
    directory: Path, key: LogKey, group: Cgroup | None, shim: Process | None = None
) -> Callable[[], Iterator[Process]]:
    marks = marks_of(key.run_id, key.attempt)
    main_info = read_process(directory, rundir.MAIN)
    main = (main_info["pid"], main_info["started"]) if main_info else None
    roots = () if shim is None else (shim.pid,)
    return lambda: find_processes(marks, roots=roots, main=main, group=group)


def _group(directory: Path) -> Cgroup | None:
    return group_of(read_order(str(directory)))
