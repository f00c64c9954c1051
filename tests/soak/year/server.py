"""A small server: an installed node, PostgreSQL, and a clock that skips the time in which nothing runs.

The node and its scripts get the clock as in tests/in_ten_years.sh. The monotonic clock skips too,
because it paces retention, backups and other housekeeping.
"""

import mmap
import os
import platform
import pwd
import shlex
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Self

from tests import ROOT
from tests.soak.year import jobs
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.waiting import wait_until

USER = pwd.getpwnam("nobody")
AS_USER = ["setpriv", f"--reuid={USER.pw_uid}", f"--regid={USER.pw_gid}", "--clear-groups"]
_COMPILED = "import croncord; print(croncord.__path__[0] + '/node/compiled')"


class Server(Fleet):
    def __init__(self, directory: Path, python: Path, start: float) -> None:
        super().__init__(directory, 1)
        (self.node,) = self.nodes
        self.home = directory / "home"
        self.home.mkdir()
        (self.home / "activity").touch()
        for path in (directory, self.home, self.home / "activity"):
            os.chown(path, USER.pw_uid, USER.pw_gid)
        self._postgres = jobs.postgres_programs()
        self.database: subprocess.Popen | None = None
        self._inside = [*self._build_clock(python), *AS_USER, "env", f"--chdir={self.home}"]
        self.node.inside = [*self._inside, "sh", "-c", 'shift; exec "$0" -I "$@"', str(python)]
        self.set_clock(start)

    def _build_clock(self, python: Path) -> list[str]:
        """Return the beginning of a command that runs a program with the clock."""
        etc, shim, shift = (self.directory / it for it in ("etc", "shim", "shift"))
        shift.write_bytes(bytes(8))
        with shift.open("r+b") as file:
            self._shift_ns = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
        installed = subprocess.check_output([python, "-I", "-c", _COMPILED], text=True).strip()
        source = ROOT / "tests/support/system/shifted_clock.c"
        build = ["cc", "-std=gnu11", "-O2", f'-DSHIFT_FILE="{shift}"', source]
        etc.mkdir()
        subprocess.run([*build, "-shared", "-fPIC", "-o", etc / "clock.so", "-ldl"], check=True)
        (etc / "ld.so.preload").write_text("/etc/clock.so\n")
        shim_sources = (ROOT / "croncord/node/compiled").glob("*.c")
        subprocess.run([*build, "-DSTATIC", "-static", "-o", shim, *shim_sources], check=True)
        mounts = (
            ["mount", "--bind", str(shim), f"{installed}/zygote-{platform.machine()}"],
            ["mount", "-t", "overlay", "-o", f"lowerdir={etc}:/etc", "none", "/etc"],
        )
        steps = " && ".join([*map(shlex.join, mounts), 'exec "$@"'])
        return ["unshare", "--mount", "sh", "-c", steps, "sh"]

    def __enter__(self) -> Self:
        try:
            create = [
                self._postgres / "initdb",
                "-D",
                "database",
                "-U",
                "shop",
                "-A",
                "trust",
                "-N",
            ]
            subprocess.run([*AS_USER, *create], cwd=self.home, check=True, capture_output=True)
            self.start_database()
            done = self.run(jobs.in_home(self.home, jobs.SET_UP))
            assert done.returncode == 0, done.stderr
        except BaseException:
            self.close()
            raise
        return super().__enter__()

    def start_nodes(self) -> None:
        self.node.start(environment={"PATH": "/usr/sbin:/usr/bin", "HOME": str(self.home)})

    def close(self) -> None:
        super().close()
        if self.database and self.database.poll() is None:
            self.database.send_signal(signal.SIGCONT)
            self.stop_database()

    def run(self, script: str) -> subprocess.CompletedProcess:
        """Run a script outside CronCord."""
        command, variables = [*self._inside, "sh", "-c", script], {"PATH": "/usr/sbin:/usr/bin"}
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    def start_database(self) -> None:
        serve = [self._postgres / "postgres", "-D", "database", "-F", "-h", "", "-k", self.home]
        self.database = subprocess.Popen(
            [*AS_USER, *serve], cwd=self.home, stderr=subprocess.DEVNULL
        )
        check = [self._postgres / "pg_isready", "--quiet", "-h", self.home, "-U", "shop"]
        wait_for(lambda: subprocess.call(check) == 0, what="PostgreSQL")

    def stop_database(self) -> None:
        self.database.send_signal(signal.SIGINT)
        self.database.wait(HANG_SECONDS)

    def now(self) -> float:
        return time.time() + self._shift_ns[0] / 1e9

    def set_clock(self, instant: float) -> None:
        self._shift_ns[0] += max(0, round(1e9 * (instant - self.now())))

    def skip_to(self, instant: float) -> None:
        """Skip while the node is idle, and wait until it has handled the timers that became due."""
        if not self.node.is_alive:
            self.set_clock(instant)
            return
        self.wait_until_idle()
        self.set_clock(instant)
        self.node.call("GET", "/healthz")  # wakes the event loop
        self.wait_until_idle()

    def wait_until_idle(self) -> None:
        threads = Path(f"/proc/{self.node.process.pid}/task")

        def is_idle() -> bool:
            # Twice, because a thread can wake one that was already seen asleep.
            files = 2 * [it / "stat" for it in threads.iterdir()]
            with suppress(FileNotFoundError, ProcessLookupError):  # a thread has ended
                return all(b") S " in it.read_bytes() for it in files)
            return False

        wait_until(is_idle, "the node to be idle")
