"""What a node needs from systemd: whether the host is booting or stopping, and lines in its unit.

At shutdown, once the node has stopped, the unit `croncord-mounts.service` sends SIGTERM to background
processes and to the scripts of a stopped daemon, and waits up to 20 seconds. The cgroup controllers are
off while the service is stopped, and the next start restores the limits of active runs.
"""

import asyncio
import logging
import os
import re
import time
from pathlib import Path
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.config.systemctl import run_systemctl
from croncord.node.shim.spawn import OOM_SCORE_STEP

log = logging.getLogger(__name__)

HOST_LINES: Final = rf"""# When memory runs out, scripts are killed before the daemon. They run with the default score.
OOMScoreAdjust=-{OOM_SCORE_STEP}
# A second unit keeps the mounts at shutdown until the node and its scripts have stopped. With After=
# in this unit, a hung mount would keep the node from starting; the daemon waits for mounts by itself.
ExecStartPost=-+/bin/sh -c 'umask 022; unit=/run/systemd/system/$$0; [ -e $$unit ] || {{ printf "%%s\\n" "$$@"; \
  systemctl list-unit-files --full --no-legend "*.mount" "*.automount" | sed "s/ .*//; s/^/After=/"; \
  }} >$$unit; systemctl start --no-block --job-mode=ignore-dependencies $$0' %N-mounts.service \
  '[Service]' Type=oneshot RemainAfterExit=yes TimeoutStopSec=20 \
  'ExecStop=/bin/sh -c "systemctl is-system-running | grep -q stopping || exit 0; \
    systemctl kill -s STOP %n; systemctl kill -s TERM %n; systemctl kill -s CONT %n; \
    while systemctl show -p ControlGroup %n | grep -q =/; do sleep 1; done"' \
  '[Unit]' 'Description=File systems for %n' IgnoreOnIsolate=yes Before=%n \
  'After=remote-fs.target network.target autofs.service dbus.service docker.service'
# systemd cannot start the next daemon in a cgroup that passes controllers down to running scripts.
ExecStopPost=-+/bin/sh -c 'off() {{ for group in "$$1"/*/; do [ ! -d "$$group" ] || off "$$group"; done; \
  read -r names <"$$1/cgroup.subtree_control"; \
  for name in $$names; do echo "-$$name" >"$$1/cgroup.subtree_control"; done; }}; \
  own=/sys/fs/cgroup$$(sed -n "s/^0:://p" /proc/self/cgroup); \
  case $$own in */.control) [ ! -d "$$own" ] || off "$$own/..";; esac'
"""
"""For the [Service] section. They do not call CronCord, so that root runs none of its files."""
START_WAIT_SECONDS: Final = 60
"""How long the daemon's start waits for mounts. Runs wait without a limit."""
RUNTIME_UNITS: Final = Path("/run/systemd/system")

_MOUNT_UNITS: Final = ("remote-fs.target", "autofs.service", "nss-user-lookup.target")
"""What Debian's cron and cronie wait for."""
_POLL_SECONDS: Final = 1.0


def _starting(*units: str) -> list[str]:
    """Return those of the units that systemd is about to start. Raises OSError."""
    if not RUNTIME_UNITS.exists():
        return []
    jobs = map(str.split, run_systemctl("list-jobs", "--full", "--no-legend", *units).splitlines())
    return [job[1] for job in jobs if job[2:3] == ["start"]]


def is_host_stopping() -> bool:
    """Blocks."""
    try:
        return bool(_starting("shutdown.target"))
    except OSError as error:
        log.warning("cannot determine whether the host is shutting down: %s", error)
        return False


class MountWait:
    """The wait for the host's network mounts and user lookup at boot. The constructor blocks.

    After `START_WAIT_SECONDS`, the node takes part in the cluster but runs no jobs. `on_boot` jobs
    start when the wait is over.
    """

    def __init__(self) -> None:
        self.reason = ""
        """Completes "The node is ..."; empty once the wait is over."""
        self._polling = asyncio.Lock()
        self._look()

    def _look(self) -> None:
        try:
            units = " and ".join(_starting(*_MOUNT_UNITS))
        except TimeoutError:  # a busy boot
            units = "systemd"
        except OSError as error:
            log.warning("cannot determine whether the host's mounts are ready: %s", error)
            return
        self.reason = units and f"waiting for the host's mounts and users ({units})"

    def block(self) -> None:
        """Wait for at most `START_WAIT_SECONDS`."""
        until = time.monotonic() + START_WAIT_SECONDS
        while self.reason and time.monotonic() < until:
            time.sleep(_POLL_SECONDS)
            self._look()

    async def wait(self, clock: Clock) -> None:
        async with self._polling:
            while self.reason:
                await clock.sleep(_POLL_SECONDS)
                await asyncio.to_thread(self._look)


class OwnUnit(NamedTuple):
    """The system service of this process."""

    name: str = ""
    """Empty unless this is known to be its main process."""
    fault: str = ""
    """Why the node cannot follow the host's boot and shutdown."""

    @property
    def is_main(self) -> bool:
        return bool(self.name)


def find_own_unit(cgroup: Path = Path("/proc/self/cgroup")) -> OwnUnit:
    """Blocks."""
    if not RUNTIME_UNITS.exists() or os.getppid() != 1:
        return OwnUnit()
    found = re.search(r"/([^/\n]+\.service)(/daemon)?$", cgroup.read_text(), re.MULTILINE)
    try:
        if not found or unit_property(found[1], "MainPID") != str(os.getpid()):
            return OwnUnit()
    except OSError as error:
        return OwnUnit(fault=f"the node cannot detect a boot or a shutdown: {error}")
    return OwnUnit(name=found[1])


def unit_property(unit: str, name: str) -> str:
    return run_systemctl("show", "--value", f"--property={name}", unit).strip()
