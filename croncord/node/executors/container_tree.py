"""A container's processes and cgroup as the host sees them.

The runtime signals only a container's first process and does not report a process limit. The host
can do both, unless the container runs in a virtual machine or belongs to another user.

A run that reaches `limits.processes` ends with the script's exit code instead of `limit_processes`
if the node cannot see the cgroup, as in a container. The same happens if the script exits at once
and there is no watch: with Docker, or at `fs.inotify.max_user_instances`.

Imported by the container shim: standard library only.
"""

import contextlib
import ctypes
import os
import signal
import struct

from croncord.node.executors.container_runtime import State
from croncord.node.shim.cgroup import MEMORY, PROCESSES, Cgroup
from croncord.node.shim.kill import Process, below, is_running, look, send

_INIT_NAMES = ("podman-init", "docker-init", "init")
_IN_MODIFY = 2
_EVENT = struct.Struct("iIII")
_libc = ctypes.CDLL(None)


class ChangeWatch:
    """An inotify watch on one file, which reports a change even after the file is removed."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._events = 0

    def has_changed(self) -> bool:
        with contextlib.suppress(BlockingIOError):
            for _, mask, _, _ in _EVENT.iter_unpack(os.read(self._descriptor, 4096)):
                self._events |= mask
        return bool(self._events & _IN_MODIFY)


class ContainerTree:
    def __init__(self, init: Process, places: dict[str, str]) -> None:
        self._init = init
        self._places = places
        self.group = Cgroup(places)

    @property
    def is_alive(self) -> bool:
        return is_running(self._init.pid, self._init.started)

    def watch_process_limit(self) -> ChangeWatch | None:
        """Watch the count of refused forks, which the runtime removes when the container exits.

        Returns None if the host allows no watch, which leaves only polling.
        """
        place = self._places.get(PROCESSES)
        if not place or (descriptor := _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)) < 0:
            return None
        if _libc.inotify_add_watch(descriptor, os.fsencode(f"{place}/pids.events"), _IN_MODIFY) < 0:
            os.close(descriptor)
            return None
        return ChangeWatch(descriptor)

    def terminate(self) -> bool:
        """Send SIGTERM to every process except init, which would forward a second one.

        Returns False if nothing was sent.
        """
        if not self.is_alive or _read(self._init.pid, "comm").strip() not in _INIT_NAMES:
            return False
        try:
            os.kill(self._init.pid, 0)
        except OSError:
            return False
        processes = list(below([self._init.pid]))
        for process in processes:
            send(process, signal.SIGTERM)
            send(process, signal.SIGCONT)
        return bool(processes)

    def kill(self) -> None:
        """Kill init, upon which the kernel kills everything in its PID namespace."""
        send(self._init, signal.SIGKILL)


def find_tree(state: State) -> ContainerTree | None:
    """Return None unless the reported PID belongs to that container on this host."""
    init = look(state.pid) if state.pid else None
    if init is None:
        return None
    places = {}
    # The line of cgroup v2 has the number 0, so a v1 controller overrides it.
    for line in sorted(_read(init.pid, "cgroup").splitlines()):
        _, controller, path = line.split(":", 2)
        for role in (MEMORY, PROCESSES):
            if state.id in path and controller in ("", role):
                places[role] = f"/sys/fs/cgroup/{controller}{path}"
    # Rootless Podman may have no control groups, but it mounts files from the container's directory.
    if places or f"/{state.id}/userdata/" in _read(init.pid, "mountinfo"):
        return ContainerTree(init, places)
    return None


def _read(pid: int, name: str) -> str:
    try:
        with open(f"/proc/{pid}/{name}", errors="replace") as file:  # noqa: PTH123  no pathlib in a shim
            return file.read()
    except OSError:  # the process has exited
        return ""
