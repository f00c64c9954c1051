"""Holds a real host's next change of an entry, with the lock that each such change takes."""

import shlex
import subprocess
from contextlib import contextmanager

from tests.support.system.ssh_hosts import wait_for

HOLDER = """
import fcntl, os, sys, time

os.makedirs("/var/backups/croncord/released", 0o700, exist_ok=True)
lock = os.open("/var/backups/croncord/released", os.O_RDONLY)

def waiting():
    with open("/proc/locks") as locks:
        rows = [line.split() for line in locks if "->" in line]
    return [row[5] for row in rows if row[6].endswith(f":{os.fstat(lock).st_ino}")]

def next_order():
    # Crontabs are changed only in the middle of a minute.
    deadline = time.monotonic() + 120
    while not (10 <= time.time() % 60 < 42 and (pids := waiting())):
        assert time.monotonic() < deadline, "no order arrived"
        time.sleep(0.05)
    return pids[0]

fcntl.flock(lock, fcntl.LOCK_EX)
print("locked", flush=True)
for _ in range(int(sys.argv[1])):
    pid = next_order()
    fcntl.flock(lock, fcntl.LOCK_UN)
    while not any(f"WRITE {pid} " in line and "->" not in line for line in open("/proc/locks")):
        if not os.path.exists(f"/proc/{pid}"):
            break
        time.sleep(0.002)
    fcntl.flock(lock, fcntl.LOCK_EX)
print(next_order(), flush=True)
sys.stdin.read()
"""


class HeldChange:
    """The process that a node has started for its orders, and that waits for the lock."""

    def __init__(self, host, holder):
        self._host, self._holder = host, holder
        self._pid = None

    def wait(self):
        self._pid = int(self._holder.stdout.readline())

    def kill(self):
        """Kill it, unless its node has: a worker does so when it loses its member."""
        self._host(f"kill -9 {self._pid} || ! test -d /proc/{self._pid}")

    def let_go(self):
        self._holder.stdin.close()

    def wait_for_end(self):
        """Wait for its exit. It stays a zombie while the node is frozen."""
        state = f"ps -o state= -p {self._pid} || true"
        wait_for(lambda: self._host(state).stdout.strip() in ("", "Z"), 60, "the host's change")


@contextmanager
def held_change(host, *, after=0):
    """Let a number of orders pass, and hold the next one."""
    command = [host.lab.program, "ssh", host.name, f"python3 -c {shlex.quote(HOLDER)} {after}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"locked\n"
        yield HeldChange(host, holder)
