"""The Unix users of nodes in tests."""

import os
import shlex
import sys
from pathlib import Path

from croncord.node.process.job_users import JobUsers
from tests import ROOT

ANY_USER = JobUsers(allows_others=os.geteuid() == 0)
"""Runs scripts as the user of the tests, or as any user that they name."""


def use_default_users(monkeypatch) -> None:
    """Remove the settings of `conftest.py` from this process."""
    for name in os.environ.keys() - with_default_users().keys():
        monkeypatch.delenv(name)


def with_default_users(environment=os.environ) -> dict[str, str]:
    """Return an environment without the settings of `conftest.py`, as users have it."""
    settings = ("CRONCORD_TRUST_EDITORS", "CRONCORD_JOB_USER", "CRONCORD_ALLOW_OTHER_USERS")
    return {name: value for name, value in environment.items() if name not in settings}


JOB_UID = 54_321
AS_JOB_USER = ["setpriv", f"--reuid={JOB_UID}", f"--regid={JOB_UID}", "--init-groups"]


def reachable(directory: Path) -> Path:
    """Let other users traverse the directories that pytest has created."""
    parents = (it for it in directory.parents if it.name.startswith(("pytest-", "popen-")))
    for each in (directory, *parents):
        each.chmod(0o755)
    return directory


def host_with_job_user(directory: Path, home: Path) -> list[str]:
    """Return a prefix for commands that see the user `croncord`, who can run this checkout."""
    entries = {
        "passwd": f"croncord:x:{JOB_UID}:{JOB_UID}::{home}:/usr/sbin/nologin\n",
        "group": f"croncord:x:{JOB_UID}:\n",
    }
    steps = []
    for name, entry in entries.items():
        lines = Path("/etc", name).read_text().splitlines(keepends=True)
        others = (it for it in lines if not it.startswith("croncord:"))
        (directory / name).write_text("".join((*others, entry)))
        (directory / name).chmod(0o644)
        steps.append(["mount", "--bind", directory / name, f"/etc/{name}"])
    needed = [Path(sys.base_prefix).resolve(), ROOT.resolve()]
    closed = {it for path in needed for it in path.parents if not it.stat().st_mode & 0o001}
    for number, parent in enumerate(sorted(closed)):  # such as /root: show only what is needed
        (hidden := directory / f"closed-{number}").mkdir(exist_ok=True)
        steps.append(["mount", "--rbind", parent, hidden])
        steps.append(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", parent])
        for name in {it.relative_to(parent).parts[0] for it in needed if parent in it.parents}:
            steps.append(["mkdir", parent / name])
            steps.append(["mount", "--rbind", hidden / name, parent / name])
    script = "\n".join(shlex.join(map(str, step)) for step in steps)
    return ["unshare", "--mount", "sh", "-ec", f'{script}\ncd "$PWD"; exec "$@"', "sh"]
