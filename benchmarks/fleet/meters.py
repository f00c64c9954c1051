"""Reads what processes use from outside, so that both versions are measured alike."""

import contextlib
import mmap
import re
import signal
import struct
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from comparing import cpu_ms
from hosts import Hosts

Figures = dict[str, float]

_LMDB_HEADER = struct.Struct("16x I 124x Q")
"""The magic number and the transaction ID, in each of a file's first two pages."""
_LMDB_MAGIC = 0xBEEFC0DE
_PROFILE_LINES = 120


class Meter:
    """Counts from its creation. Disk figures are the mean of the members."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts, self._members = hosts, hosts.leader_first()
        self.reset()

    def reset(self) -> None:
        self._before = self._totals()

    def read(self) -> Figures:
        return {name: it - self._before[name] for name, it in self._totals().items()}

    def _totals(self) -> Figures:
        leader, *followers = pids = [it.process.pid for it in self._members]
        stores = [
            path for it in self._members for path in it.data_dir.rglob("*mdb") if path.is_file()
        ]
        stores = [it for it in stores if "raft" not in it.relative_to(self._hosts.directory).parts]
        return {
            "seconds": time.monotonic(),
            "leader_ms": cpu_ms(leader),
            "follower_ms": sum(map(cpu_ms, followers)) / len(followers),
            "workers_ms": sum(cpu_ms(it.process.pid) for it in self._hosts.workers),
            "wchar_kb": sum(_io_kb(it, "wchar") for it in pids) / len(pids),
            "write_bytes_kb": sum(_io_kb(it, "write_bytes") for it in pids) / len(pids),
            "commits": sum(map(_commits, stores)) / len(pids),
            "stored_kb": sum(it.stat().st_blocks for it in stores) * 0.512 / len(pids),
        }


def _io_kb(pid: int, name: str) -> float:
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields[name]) / 1000


def _commits(store: Path) -> int:
    with store.open("rb") as file:
        pages = file.read(2 * mmap.PAGESIZE).ljust(2 * mmap.PAGESIZE)
    headers = (_LMDB_HEADER.unpack_from(pages, at) for at in (0, mmap.PAGESIZE))
    return max((int(number) for magic, number in headers if magic == _LMDB_MAGIC), default=0)


def sent_bytes(pid: int) -> Counter[str]:
    """Return what a process has sent on each of its open connections, without TCP/IP headers."""
    listing = subprocess.check_output(["ss", "-tinpHO", "src", "127.0.0.1"], text=True)
    found = re.findall(rf"(\S+) +(\S+) +users:.*pid={pid},.* bytes_acked:(\d+)", listing)
    return Counter({f"{own} {peer}": int(count) for own, peer, count in found})


@contextlib.contextmanager
def profiled(hosts: Hosts, directory: Path | None, phase: str) -> Iterator[None]:
    """Sample the leader, a follower and some workers with py-spy, if there is a directory."""
    if directory is None:
        yield
        return
    directory.mkdir(parents=True, exist_ok=True)
    leader, follower, _ = hosts.leader_first()
    spies = {}
    roles = ("leader", "follower", "workers")
    for role, node in zip(roles, (leader, follower, *hosts.workers), strict=False):
        path = directory / f"{hosts.plan.members.name}-{hosts.plan.size}-{phase}-{role}.stacks"
        command = ["py-spy", "record", "--nonblocking", "--gil", "--function", "--rate", "97"]
        command += ["--format", "raw", "--pid", str(node.process.pid), "--output", str(path)]
        spies[path] = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        for spy in spies.values():
            spy.send_signal(signal.SIGINT)
            spy.wait()
    for path in spies:
        path.with_suffix(".txt").write_text(_summary(path.read_text(errors="replace")))


def _summary(stacks: str) -> str:
    own, inclusive = Counter[str](), Counter[str]()
    for line in stacks.splitlines():
        stack, _, count = line.rpartition(" ")
        if count.isdigit():  # a sample of a running process can be garbled
            frames = stack.split(";")
            own[frames[-1]] += int(count)
            inclusive.update(dict.fromkeys(frames, int(count)))
    lines = [f"{own.total()} samples of threads that held the GIL"]
    for title, counts in (("With callees", inclusive), ("Without callees", own)):
        lines += ["", title]
        lines += (
            f"{it / own.total():6.1%} {name}" for name, it in counts.most_common(_PROFILE_LINES)
        )
    return "\n".join(lines) + "\n"
