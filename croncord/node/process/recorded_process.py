"""Reads the files of a run directory that name a process, which the daemon may then signal."""

import os
from pathlib import Path
from typing import Any

from croncord.node.shim import rundir


def read_process(directory: Path, name: str) -> dict[str, Any] | None:
    """Return `meta` or `main`. It matches no process that the file's owner could not signal.

    A shim from before an upgrade has the job user's rights, so a job can write these files.
    """
    try:
        descriptor = rundir.open_file(f"{directory}/{name}", os.O_RDONLY)
    except (FileNotFoundError, rundir.NotAFile):
        return None
    try:
        owner = os.fstat(descriptor).st_uid
        found = rundir.read_object(descriptor)
    finally:
        os.close(descriptor)
    if not found or owner in (0, os.geteuid()) or owner == _real_uid(found.get("pid")):
        return found
    return found | {"started": None}


def _real_uid(pid: object) -> int | None:
    if not isinstance(pid, int):
        return None
    try:
        status = Path(f"/proc/{pid}/status").read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return int(status.partition(b"\nUid:")[2].split()[0])
