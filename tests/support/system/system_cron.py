"""The system's own cron as a process of a test, which sees no crontab but the one that it is given."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil

from tests.support.nodes.fleet import wait_for
from tests.support.system.processes import has_ended

PLACES = """
set -e
mount --make-rprivate /
for it in "$1"/etc/*; do [ ! -e "$it" ] || mount --bind "$it" "/etc/${it##*/}"; done
mount --bind "$1/crontab" /etc/crontab
mount --bind "$1/none" /etc/cron.d
mount --bind "$1/none" /var/spool/cron/crontabs
mount -t tmpfs none /run
shift
exec "$@"
"""


def can_run() -> bool:
    """Whether there is one, and this user may start it."""
    return os.geteuid() == 0 and bool(shutil.which("cron")) and Path("/etc/crontab").exists()


def isolated(place: Path, crontab: str) -> list[str]:
    """Return the prefix of a command that sees only this crontab, and the entries of `place/etc` in /etc."""
    (place / "none").mkdir(parents=True, exist_ok=True)
    (place / "crontab").write_text(crontab)
    return ["unshare", "--mount", "sh", "-c", PLACES, "sh", str(place)]


@contextlib.contextmanager
def system_cron(place: Path, crontab: str, **environment: str) -> Iterator[subprocess.Popen]:
    """Have it run the lines of a system crontab, in mounts of its own."""
    command = [*isolated(place, crontab), "cron", "-f"]
    daemon = subprocess.Popen(command, env={**os.environ, **environment})
    try:
        yield daemon
    finally:
        daemon.terminate()
        daemon.wait()


def finish_commands(daemon: subprocess.Popen) -> None:
    """Stop cron, and wait until the commands that it has started have ended."""
    cron = psutil.Process(daemon.pid)
    cron.suspend()
    try:
        wait_for(
            lambda: all(map(has_ended, cron.children())),
            what="the commands of cron to end",
        )
    finally:
        daemon.kill()
