"""Cleanup of a container whose shim died. It needs only the run directory, not the settings."""

import asyncio
import signal
import time
from pathlib import Path
from typing import Any

from croncord.clock.own_thread import in_own_thread
from croncord.node.executors.container_driver import (
    CALLS_TO_END,
    Driver,
    Report,
    cleanup_note,
    result_fields,
)
from croncord.node.shim import rundir
from croncord.node.shim.kill import is_running, look, send
from croncord.node.shim.order import Order

_POLL_SECONDS = 0.05


async def end_container(directory: Path, order: Order, *, has_rebooted: bool) -> dict[str, Any]:
    """Stop and remove the container, and return the fields for the attempt's result."""
    if not has_rebooted:
        await _wait_for_driver(directory, order)
    stored = rundir.read_json(str(directory), rundir.CONTAINER) or {}
    report = Report(**{name: stored[name] for name in Report._fields if name in stored})
    if not report.is_complete:  # the file may be out of date after a power failure or a full disk
        driver = Driver(order, str(directory), report._replace(may_exist=True, may_run=True))
        await in_own_thread(driver.recover)
        report = driver.report
    return result_fields(report) | {"unseen": cleanup_note(order, report)}


async def _wait_for_driver(directory: Path, order: Order) -> None:
    """Wait for a surviving driver, which stops the container when its shim dies."""
    main = rundir.read_json(str(directory), rundir.MAIN)
    driver = look(main["pid"]) if main else None
    if main is None or driver is None or driver.started != main["started"]:
        return
    send(driver, signal.SIGCONT)
    call_seconds = order["container"]["runtime"]["call_seconds"]
    deadline = time.monotonic() + order["kill_grace_seconds"] + CALLS_TO_END * call_seconds
    while is_running(driver.pid, driver.started) and time.monotonic() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
    send(driver, signal.SIGKILL)
