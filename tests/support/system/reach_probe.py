#!/usr/bin/env python3.11
"""What a job can reach of its node. Opens files and sends signal 0, so it changes nothing.

    reach_probe.py list PATH...    as root: store the node's files below the paths, its processes and cgroups
    reach_probe.py                 as a job: try all that is in TARGETS, and print each success

It runs on test hosts and in containers, with only the standard library.
"""

import contextlib
import json
import os
import socket
import sys
from pathlib import Path

TARGETS = "/dev/shm/targets.json"  # noqa: S108
OF_JOBS = {"job-home", ".ssh", ".config", ".local", ".docker", ".pgpass", "script", "files"}


def entries(top):
    if top.exists() and top.name not in OF_JOBS and not top.is_symlink():
        yield str(top)
        for path in top.iterdir() if top.is_dir() else ():
            yield from entries(path)


def node_processes():
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            command = (process / "cmdline").read_text()
            if "croncord\0serve" in command or "/croncord/node/" in command:
                yield int(process.name)


def list_targets(paths):
    units = Path("/sys/fs/cgroup").glob("**/system.slice/croncord.service")
    return {
        "files": [it for path in paths for it in entries(Path(path))],
        "processes": list(node_processes()),
        "cgroups": [it for unit in units for it in entries(unit)],
    }


def write(path):
    if not os.path.isdir(path):  # noqa: PTH112 - Path.is_dir raises PermissionError
        os.close(os.open(path, os.O_WRONLY | os.O_NONBLOCK))
    elif not os.access(path, os.W_OK):
        raise PermissionError


def read(path):
    os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))


def connect(path):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(path)


def signal(pid):
    os.kill(pid, 0)


def attempts(targets):
    for path in targets["files"]:
        yield from ((action, path) for action in (read, write, connect))
    for pid in {*targets["processes"], os.getppid()}:  # the parent is this run's shim
        yield signal, pid
        yield from ((read, f"/proc/{pid}/{name}") for name in ("environ", "mem"))
    yield from ((write, path) for path in targets["cgroups"])


def main():
    if sys.argv[1:2] == ["list"]:
        Path(TARGETS).write_text(json.dumps(list_targets(sys.argv[2:])))
        Path(TARGETS).chmod(0o644)
        return
    for action, target in attempts(json.loads(Path(TARGETS).read_text())):
        with contextlib.suppress(OSError):
            action(target)
            print(action.__name__, target)  # noqa: T201
    print("done")  # noqa: T201


if __name__ == "__main__":
    main()
