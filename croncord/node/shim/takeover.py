"""Entry point of the Python shim when the compiled shim hands over to it.

The compiled shim execs it for work that it cannot do itself. The code comes from an already open
file, so upgrading or uninstalling CronCord in the meantime has no effect.
"""

import contextlib
import json
import os
import signal
import socket
import sys
from typing import Any, cast

from croncord.node.shim import rundir
from croncord.node.shim.order import Order
from croncord.node.shim.supervisor import (
    Files,
    Shim,
    hold_sigterm,
    redirect_descriptors,
    set_process_name,
)


def main() -> None:
    """Resume from the JSON state in the first argument."""
    handoff: dict[str, Any] = json.loads(sys.argv[1])
    signal.signal(signal.SIGCHLD, lambda *_: None)
    hold_sigterm()
    set_process_name()
    with contextlib.suppress(OSError):  # the script removed its directory
        redirect_descriptors()
    order = cast("Order", rundir.read_object(handoff["order"]) or {})
    files = Files(handoff["result"], handoff["spool"], socket.socket(fileno=handoff["server"]))
    shim = Shim(order, files, is_inside=bool(handoff["is_inside"]))
    if handoff["main"]:
        shim.go_on(handoff)
    else:
        shim.supervise(lambda: _report_ready(handoff))
    os._exit(0)


def _report_ready(handoff: dict[str, Any]) -> None:
    meta = rundir.read_json(".", rundir.META)
    message = {"event": "ready", "wish": handoff["wish"], "detail": "", "meta": meta}
    with socket.socket(fileno=handoff["daemon"]) as daemon:
        try:
            daemon.send(json.dumps(message).encode())
        except ConnectionError:  # the daemon is gone, and finds the run directory after its restart
            return
