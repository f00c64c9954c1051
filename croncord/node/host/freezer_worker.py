"""Suspends a process for a while: `freezer_worker.py PID SECONDS`. Standard library only.

It forks before it sends SIGSTOP, and both processes send SIGCONT when the time is up, so one of
them may be killed. SIGTERM is ignored, because a service that is stopped while frozen must be
resumed to receive the signal. The target's start time guards against PID reuse. The exit status is
0 if the target was seen stopped.
"""

import os
import signal
import sys
import time
from pathlib import Path

DELAY_SECONDS = 0.5
"""Time for the response to reach the client."""
SEEN_SECONDS = 0.1


def main(pid: int, seconds: float) -> int:
    """Suspend the process, wait and resume it."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    begun = look(pid)[1]
    over = time.monotonic() + DELAY_SECONDS + seconds
    is_first = os.fork() != 0
    stood_still = False
    try:
        if is_first:
            time.sleep(DELAY_SECONDS)
            send(pid, begun, signal.SIGSTOP)
            time.sleep(SEEN_SECONDS)
            stood_still = look(pid)[0] in ("t", "T")
        time.sleep(max(0.0, over - time.monotonic()))
    finally:
        send(pid, begun, signal.SIGCONT)
    return 0 if stood_still else 1


def send(pid: int, begun: str, number: int) -> None:
    """Send the signal unless the PID now belongs to another process."""
    if look(pid)[1] == begun != "":
        os.kill(pid, number)


def look(pid: int) -> tuple[str, str]:
    """Return a process's state letter and start time from proc(5); empty if it is gone."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return "", ""
    return fields[0], fields[19]


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), float(sys.argv[2])))
