"""The state of croncord.service on the host that a module runs on."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import re
import time
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

from .croncord_api import why_not_ready

UNIT = "croncord.service"
_PROPERTIES = (
    "LoadState,ActiveState,UnitFileState,NeedDaemonReload,User,ExecStart,Environment,NRestarts,"
    "MainPID,StatusText,ExecMainStatus,ExecMainStartTimestampMonotonic"
)
_ELECTION_SECONDS = 10
_STARTS_MAX = 5
"""A service that has ended so often since the wait began does not recover by itself."""


def unit_state(module: AnsibleModule) -> dict[str, str]:
    """Return the unit's properties, and its command line as `command`."""
    command = ["systemctl", "show", UNIT, f"--property={_PROPERTIES}"]
    _, shown, _ = module.run_command(command, check_rc=True)
    unit = dict(line.split("=", 1) for line in shown.splitlines())
    started_with = re.search(r"argv\[\]=(.*?) ; ", unit.get("ExecStart", ""))
    return {**unit, "command": started_with[1] if started_with else ""}


def _why_not_working(unit: dict[str, str], data_dir: Path, *, is_worker: bool) -> str:
    """Return why the node is not a ready member or a connected worker; empty if it is."""
    if unit["ActiveState"] != "active":
        return f"the service is {unit['ActiveState']}"
    if is_worker and unit["StatusText"].startswith("connected to "):
        return ""
    if is_worker or not (data_dir / "address").exists():
        return f"status: {unit['StatusText']}"
    return why_not_ready((data_dir / "address").read_text().strip())


def is_working(module: AnsibleModule, data_dir: Path, *, is_worker: bool) -> bool:
    """Whether the node is ready. An election must not make all members look broken."""
    deadline = time.monotonic() + _ELECTION_SECONDS
    while True:
        unit = unit_state(module)
        if not _why_not_working(unit, data_dir, is_worker=is_worker):
            return True
        if unit["ActiveState"] != "active" or time.monotonic() > deadline:
            return False
        time.sleep(0.5)


def wait_until_working(module: AnsibleModule, *, is_worker: bool) -> str:
    """Return why the node did not become ready, with the end of its log; empty if it did."""
    seconds = module.params["seconds"]
    data_dir = Path(module.params["data_dir"])
    deadline = time.monotonic() + seconds
    restarts = int(unit_state(module)["NRestarts"])
    while True:
        unit = unit_state(module)
        reason = _why_not_working(unit, data_dir, is_worker=is_worker)
        if not reason:
            return ""
        if unit["ActiveState"] in ("failed", "inactive"):
            reason = f"the service stopped with exit code {unit['ExecMainStatus']}"
        elif int(unit["NRestarts"]) >= restarts + _STARTS_MAX:
            reason = "the service keeps restarting"
        elif time.monotonic() > deadline:
            reason = f"timed out after {seconds} seconds ({reason})"
        else:
            time.sleep(0.5)
            continue
        journal = ["journalctl", f"--unit={UNIT}", "--lines=12", "--output=cat", "--no-pager"]
        _, log, _ = module.run_command(journal)
        return f"The node is not ready: {reason}. End of the daemon log:\n{log}"
