"""A host in namespaces of this machine, with its own processes, accounts, crontabs and /srv."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil

from tests import ROOT

BOOT = """
set -e
mount -t tmpfs none /dev/shm
for it in /run /srv /var/spool /var/backups /var/log; do mount -t tmpfs -o mode=755 none $it; done
for it in /etc /usr/sbin; do
  mkdir -p /run/upper$it /run/work$it
  mount -t overlay -o lowerdir=$it,upperdir=/run/upper$it,workdir=/run/work$it none $it
done
rm -rf /etc/crontab /etc/anacrontab /etc/cron.*/* /etc/security/limits.d/* /usr/sbin/sendmail
mkdir -p /var/spool/cron/crontabs
echo booted
exec env --ignore-signal=CHLD cat
"""


class PrivateHost:
    def __init__(self, init: int) -> None:
        self._init = Path(f"/proc/{init}")
        self.prefix = ["nsenter", f"--target={init}", "--mount", "--pid", "--wd"]

    def path(self, name: str) -> Path:
        return self._init / "root" / name.lstrip("/")

    def write(self, name: str, text: str, mode: int = 0o644) -> None:
        path = self.path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)  # a link would lead out of the host
        path.write_text(text)
        path.chmod(mode)

    def run(self, script: str) -> None:
        subprocess.run([*self.prefix, "sh", "-ec", script], check=True)

    def processes(self) -> list[psutil.Process]:
        """Return its live processes except the first, each with its `info`."""
        own, found = (self._init / "ns/pid").readlink(), []
        for pid in set(psutil.pids()) - {int(self._init.name)}:
            with contextlib.suppress(OSError, psutil.Error):
                if Path(f"/proc/{pid}/ns/pid").readlink() == own:
                    process = psutil.Process(pid)
                    process.info = process.as_dict(["name", "cmdline", "environ", "uids", "status"])
                    found.append(process)
        return [it for it in found if it.info["status"] != psutil.STATUS_ZOMBIE]


@contextlib.contextmanager
def private_host() -> Iterator[PrivateHost]:
    """All its processes end with it."""
    assert not ROOT.is_relative_to("/srv"), "The test host hides /srv. Move the checkout."
    command = ["unshare", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-c", BOOT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline() == b"booted\n"
        (init,) = psutil.Process(parent.pid).children()
        yield PrivateHost(init.pid)
