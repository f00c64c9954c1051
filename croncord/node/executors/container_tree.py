"""A container's processes and cgroup as the host sees them.

The runtime signals only a container's first process and does not report a process limit. The host
can do both, unless the container runs in a virtual machine or belongs to another user.

Imported by the container shim: standard library only.
"""

import os
import signal

from croncord.node.executors.container_runtime import State
from croncord.node.shim.cgroup import MEMORY, PROCESSES, Cgroup
from croncord.node.shim.kill import Process, below, is_running, look, send

_INIT_NAMES = ("podman-init", "docker-init", "init")


class ContainerTree:
    def __init__(self, init: Process, group: Cgroup) -> None:
        self._init = init
        self.group = group

    @property
    def is_alive(self) -> bool:
        return is_running(self._init.pid, self._init.started)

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
    return ContainerTree(init, Cgroup(places)) if places else None


def _read(pid: int, name: str) -> str:
    try:
        with open(f"/proc/{pid}/{name}", errors="replace") as file:  # noqa: PTH123  no pathlib in a shim
            return file.read()
    except OSError:  # the process has exited
        return ""
