"""Cleanup of a container whose shim died.

The job user may have written the launch spec of a run from before an upgrade. The container's name,
and the runtime's user and environment, therefore come from the node.
"""

import asyncio
import signal
import time
from pathlib import Path
from typing import Any

from croncord.clock.identity import Identity
from croncord.clock.own_thread import in_own_thread
from croncord.node.executors.container_driver import (
    CALLS_TO_END,
    Driver,
    Report,
    cleanup_note,
    result_fields,
)
from croncord.node.executors.container_options import container_name
from croncord.node.executors.container_runtime import Runtime
from croncord.node.process.recorded_process import read_process
from croncord.node.shim import rundir
from croncord.node.shim.kill import is_running, look, send
from croncord.node.shim.order import Order
from croncord.protocol.ports import LogKey

_POLL_SECONDS = 0.05


async def end_container(
    directory: Path, key: LogKey, order: Order, cli: Identity, *, has_rebooted: bool
) -> dict[str, Any]:
    """Stop and remove the container, and return the fields for the attempt's result."""
    order = _with_own_runtime(order, key, cli)
    if not has_rebooted:
        await _wait_for_driver(directory, order)
    stored = rundir.read_json(str(directory), rundir.CONTAINER) or {}
    report = Report(**{name: stored[name] for name in Report._fields if name in stored})
    if not report.is_complete:  # the file may be out of date after a power failure or a full disk
        driver = Driver(order, str(directory), report._replace(may_exist=True, may_run=True))
        await in_own_thread(driver.recover)
        report = driver.report
    return result_fields(report) | {"unseen": cleanup_note(order, report)}


def _with_own_runtime(order: Order, key: LogKey, cli: Identity) -> Order:
    """Keep the choice between the two programs, because the setting may have changed."""
    spec = order["container"]
    program = "docker" if spec["runtime"]["program"] == "docker" else "podman"
    runtime = Runtime(program, cli.variables, spec["runtime"]["call_seconds"], ids=cli.ids)
    own = order.copy()
    own["container"] = spec | {"runtime": runtime._asdict(), "name": container_name(key)}
    return own


async def _wait_for_driver(directory: Path, order: Order) -> None:
    """Wait for a surviving driver, which stops the container when its shim dies."""
    main = read_process(directory, rundir.MAIN)
    driver = look(main["pid"]) if main else None
    if main is None or driver is None or driver.started != main["started"]:
        return
    send(driver, signal.SIGCONT)
    call_seconds = order["container"]["runtime"]["call_seconds"]
    deadline = time.monotonic() + order["kill_grace_seconds"] + CALLS_TO_END * call_seconds
    while is_running(driver.pid, driver.started) and time.monotonic() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
    send(driver, signal.SIGKILL)
