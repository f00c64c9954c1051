"""The zygote: a small, single-threaded, preloaded process from which shims are forked.

The daemon starts it with one end of a socket pair, and it forks one shim per request. It exits when
the daemon's end closes, while its shims keep running. It loads the daemon's copy of the code
(`croncord.node.process.shim_code`), so both always run the same release.

- Request: the request number, a run directory and a cgroup (may be empty), each terminated by a NUL
  byte.
- Response: JSON with the keys "event" ("ready", "failed" or "gone"), "wish" (the request number),
  "detail" and "meta".

The shim itself sends "ready" when its script is running or its start failure is recorded. "meta" is
then the content of its `meta` file.

The daemon does not fork shims itself, because copying its page tables is slow (20 ms at 500 MB, 1
ms here), and because its threads and open LMDB environments are not fork-safe.
"""

import contextlib
import functools
import gc
import json
import os
import select
import signal
import socket
import sys
from typing import Any

from croncord.node.shim import MESSAGE_BYTES
from croncord.node.shim.cgroup import make_group
from croncord.node.shim.cgroup_fork import fork_into
from croncord.node.shim.kill import boot_id
from croncord.node.shim.spawn import IGNORED, close_from
from croncord.node.shim.supervisor import Shim, become_shim


class Zygote:
    """Forks one shim per request."""

    def __init__(self, daemon: socket.socket, kind: type[Shim]) -> None:
        self._kind = kind
        self._daemon = daemon
        self._children: dict[int, str] = {}

    def serve(self) -> None:
        """Serve requests until the daemon closes the socket."""
        woken, wake = os.pipe()
        for end in (woken, wake):
            os.set_blocking(end, False)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        poll = select.poll()
        poll.register(woken, select.POLLIN)
        poll.register(self._daemon, select.POLLIN)
        while True:
            for descriptor, _ in poll.poll():
                if descriptor == woken:
                    with contextlib.suppress(BlockingIOError):
                        os.read(woken, 512)
                elif not self._serve_one():
                    return
            self._reap()

    def _serve_one(self) -> bool:
        try:
            request = self._daemon.recv(MESSAGE_BYTES).decode(errors="surrogateescape")
        except ConnectionError:  # the daemon died without reading the last message
            request = ""
        if not request:
            return False
        request_id, directory, *more = request.split("\0")
        group = more[0]
        try:
            pid, is_inside = _fork(group)
        except OSError as error:
            self._send_event(
                "failed", request_id, f"cannot create a process for the script: {error.strerror}"
            )
            return True
        if pid:
            self._children[pid] = request_id
        else:
            self._run_child(request_id, directory, is_inside=is_inside)
        return True

    def _run_child(self, request_id: str, directory: str, *, is_inside: bool) -> None:
        """Become a shim in the forked child. Never returns."""
        signal.set_wakeup_fd(-1)
        try:
            # Keep the socket for the ready message, and close the zygote's other descriptors.
            os.dup2(self._daemon.fileno(), 3, inheritable=False)
            close_from(4)
            self._daemon.detach()
            self._daemon = socket.socket(fileno=3)
            become_shim(
                directory,
                functools.partial(self._send_final_event, request_id),
                is_inside=is_inside,
                kind=self._kind,
            )
        # The child must never return to the zygote's loop. The traceback goes to the shim's error
        # file.
        except BaseException:  # noqa: BLE001
            sys.excepthook(*sys.exc_info())
        finally:
            os._exit(1)

    def _send_final_event(self, request_id: str, failure: str, meta: dict[str, Any]) -> None:
        self._send_event("failed" if failure else "ready", request_id, failure, meta)
        self._daemon.close()

    def _reap(self) -> None:
        with contextlib.suppress(ChildProcessError):
            while (pid := os.waitpid(-1, os.WNOHANG)[0]) != 0:
                self._send_event("gone", self._children.pop(pid, ""))

    def _send_event(
        self, event: str, request_id: str, detail: str = "", meta: dict[str, Any] | None = None
    ) -> None:
        message = {"event": event, "wish": request_id, "detail": detail, "meta": meta}
        with contextlib.suppress(ConnectionError):  # the daemon is gone; the next recv detects it
            self._daemon.send(json.dumps(message).encode())


def _fork(group: str) -> tuple[int, bool]:
    """Fork, and return the PID and whether the child was created in the cgroup."""
    if group:
        with contextlib.suppress(OSError):  # unavailable; the script joins the cgroup later
            make_group(group)
            return fork_into(group), True
    return os.fork(), False


def main(kind: type[Shim] = Shim) -> None:
    """Serve on the file descriptor given as the first argument."""
    # The daemon may have inherited ignored signals, which scripts must not inherit in turn.
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        with contextlib.suppress(OSError):  # the C library reserves two signals
            signal.signal(number, signal.SIG_IGN if number in IGNORED else signal.SIG_DFL)
    boot_id()  # cache it for all shims
    # Freeze existing objects so that their pages stay shared with every shim (copy-on-write).
    gc.collect()
    gc.freeze()
    Zygote(socket.socket(fileno=int(sys.argv[1])), kind).serve()
