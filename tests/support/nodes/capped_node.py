"""A real node with 512 MiB of memory, and a job that starts every second."""

import contextlib
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import psutil

from tests.support.nodes.fleet import FleetNode, wait_for

CAP_BYTES = 512 * 2**20
_CGROUPS = Path("/sys/fs/cgroup")


@contextlib.contextmanager
def memory_cgroup():
    """Yield a command prefix that enters a capped cgroup; empty if this user cannot create one."""
    own = dict(it.split(":", 2)[1:] for it in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        parent, limit = _CGROUPS / "memory" / own["memory"].lstrip("/"), "memory.limit_in_bytes"
    else:  # with cgroup v2, a cgroup that has processes cannot limit its children
        parent, limit = _CGROUPS / Path(own[""].lstrip("/")).parent, "memory.max"
    group = parent / f"capped-{os.getpid()}"
    try:
        group.mkdir()
        if "memory" not in own:
            (parent / "cgroup.subtree_control").write_text("+memory")
        (group / limit).write_text(str(CAP_BYTES))
        prefix = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    except OSError:
        prefix = []
    try:
        yield prefix
    finally:
        wait_for(lambda: _remove(group), what="the cgroup to be empty")


def _remove(group: Path) -> bool:
    with contextlib.suppress(OSError):
        for directory, _, _ in os.walk(group, topdown=False):
            Path(directory).rmdir()
    return not group.exists()


def start_tick(node: FleetNode) -> Path:
    """Create the job `tick`, and return the file to which its scripts write."""
    starts = node.fleet.directory / "starts"
    starts.touch()
    script = f'echo "$CRONCORD_NOMINAL_TIME $EPOCHREALTIME" >> {starts}'
    job = {"name": "tick", "schedule": "@every 1s", "script": script, "overlap": "allow"}
    node.post("/api/v1/jobs", job | {"misfire": {"policy": "run_all"}})
    wait_for(starts.read_text, what="the first run")
    return starts


def delays_since(first: float, starts: Path) -> dict[float, float]:
    """Return how late each script started, by its scheduled time."""
    runs = map(str.split, starts.read_text().splitlines())
    started = {datetime.fromisoformat(due).timestamp(): float(at) for due, at in runs}
    return {due: at - due for due, at in started.items() if due >= first}


def _resident_bytes(daemon: psutil.Process) -> int:
    """Count the daemon and its descendants. Until it execs, a child shows its parent's memory."""
    total, command = daemon.memory_info().rss, daemon.cmdline()
    for child in daemon.children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            total += child.memory_info().rss if child.cmdline() not in (command, []) else 0
    return total


@contextlib.contextmanager
def ticking_below_cap(node: FleetNode, starts: Path):
    """Require that the node stays below the cap, and starts `tick` for each second of the block."""
    daemon, done, first = psutil.Process(node.process.pid), threading.Event(), int(time.time()) + 1

    def peak_bytes():
        peak = 0
        while not done.wait(0.1):
            peak = max(peak, _resident_bytes(daemon))
        return peak

    with ThreadPoolExecutor() as pool:
        peak = pool.submit(peak_bytes)
        try:
            yield
        finally:
            done.set()
    assert node.is_alive, f"the node ended with status {node.process.returncode}"
    assert "MemoryError" not in node.log.read_text()
    assert peak.result() < CAP_BYTES
    due = set(range(first, int(time.time()) + 1))
    wait_for(lambda: due <= set(delays_since(first, starts)), what="a run for each second")
    wait_for(
        lambda: any(it < 1 for it in delays_since(first, starts).values()), what="a run on time"
    )
