"""What a compiled shim becomes when there is more to do than it can: the same process, now in Python.

It is started by exec with its code from an open file, so an upgrade meanwhile changes nothing, and
neither does the removal of the program.
"""

import contextlib
import json
import os
import signal
import socket
import sys
from typing import Any

from croncord.node.shim import rundir
from croncord.node.shim.supervisor import Files, Shim, redirect_descriptors, take_name


def main() -> None:
    """Go on with what the first argument says."""
    begun: dict[str, Any] = json.loads(sys.argv[1])
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, [])
    take_name()
    with contextlib.suppress(OSError):  # the script removed its directory
        redirect_descriptors()
    order = rundir.read_json("/proc/self/fd", str(begun["order"]))
    assert order is not None
    files = Files(begun["result"], begun["spool"], socket.socket(fileno=begun["server"]))
    shim = Shim(order, files, is_inside=bool(begun["is_inside"]))
    if begun["main"]:
        shim.go_on(begun)
    else:
        shim.see_through(lambda: _tell_ready(begun))
    os._exit(0)


def _tell_ready(begun: dict[str, Any]) -> None:
    meta = rundir.read_json(".", rundir.META)
    message = {"event": "ready", "wish": begun["wish"], "detail": "", "meta": meta}
    with socket.socket(fileno=begun["daemon"]) as daemon:
        try:
            daemon.send(json.dumps(message).encode())
        except ConnectionError:  # it is gone, and will find the directory
            return
