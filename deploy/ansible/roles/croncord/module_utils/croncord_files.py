"""A node's configuration file and data directory."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import contextlib
import fcntl
import json
import os
import pwd
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.respawn import probe_interpreters_for_module, respawn_module

if sys.version_info >= (3, 11):  # noqa: UP036 - see the first import
    import tomllib

UNIT_FILE = Path("/etc/systemd/system/croncord.service")
NODE_FILES = (
    *("ledger", "logs", "audit", "sources", "age", "introduced", "reserve", "admin.token"),
    *("address", "tls", "agent.journal", "agent.new", "worker.key", "ca.pem"),
    *("cluster-ca.pem", "node.json", "vault.json", "restoring"),
    # These come last, so that the directory still counts as used if a move is interrupted.
    *("raft", "cluster.json", "removed.json", "cluster.secret"),
)
"""Those that `--replace-data` moves, as in croncord/config/data_files.py."""
RUN_FILES = (
    "runs",
    *("autonomous.journal", "autonomous.new", "autonomous.damaged", "autonomous.refused"),
)
"""What the host has started and not yet reported. A node that is restored or joins again needs them."""
USER_DEFAULTS = "unix-users.json"


def need_toml(module: AnsibleModule) -> None:
    """Run the module again with a Python that reads TOML, if this one is too old."""
    if "tomllib" in globals():
        return
    pythons = [f"{module.params['install_dir']}/current/bin/python"]
    pythons += [f"/usr/bin/python3.{minor}" for minor in range(11, 20)]
    python = probe_interpreters_for_module(pythons, "tomllib")
    if python is None:
        module.fail_json("This host has a CronCord configuration, but no Python 3.11 or newer.")
    respawn_module(python)


def text_of(path: Path) -> str:
    """Return the contents of a file; empty if it does not exist."""
    try:
        return path.read_text(encoding="utf-8-sig", errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return ""


def is_from_older_role(path: Path) -> bool:
    """Whether the role of a release before 0.5 wrote the whole file."""
    return text_of(path).startswith(("# Managed by Ansible. ", "# Written by Ansible"))


def settings_in(text: str) -> dict[str, Any]:
    """Return the settings of a configuration file. Raises ValueError."""
    found = tomllib.loads(text) if text.strip() else {}
    return {key.replace("-", "_"): value for key, value in found.items()}


def with_settings(text: str, settings: dict[str, Any]) -> str:
    """Set these settings, and delete those that are None. All other lines stay as they are."""
    kept = []
    statement = ""
    present = settings_in(text)
    changed = {key: value for key, value in settings.items() if present.get(key) != value}
    if not changed:
        return text
    for line in text.split("\n"):
        statement += line + "\n"
        try:
            names = settings_in(statement).keys()
        except ValueError:  # the value continues on the next line
            continue
        if not names & changed.keys():
            kept.append(statement)
        statement = ""
    lines = ["".join(kept).rstrip("\n")]
    # JSON strings, numbers, booleans and lists are also valid TOML.
    lines += [
        f"{key} = {json.dumps(value, ensure_ascii=False)}"
        for key, value in changed.items()
        if value is not None
    ]
    return "\n".join(lines).lstrip("\n") + "\n"


@contextlib.contextmanager
def as_owner_of(data_dir: Path) -> Iterator[None]:
    """Act as the directory's owner: jobs can replace its entries with links to root's files."""
    status = data_dir.stat()
    node = data_dir / "node.json"
    # A node can run as root in a directory that the package created for another user.
    if os.geteuid() != 0 or (os.path.lexists(node) and node.lstat().st_uid == 0):
        yield
        return
    os.setegid(status.st_gid)
    os.seteuid(status.st_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def account_of(name: str) -> pwd.struct_passwd | None:
    """Return the user with that name or number."""
    try:
        return pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
    except KeyError:
        return None


def node_user(data_dir: Path) -> pwd.struct_passwd | None:
    """Return the owner of the node's files: root, or the service user of a release before 0.8."""
    try:
        return account_of(str((data_dir / "node.json").lstat().st_uid))
    except (FileNotFoundError, NotADirectoryError):
        return None


def is_in_use(data_dir: Path) -> bool:
    """Whether a running node has locked the directory."""
    try:
        with (data_dir / "lock").open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        pass
    return False


def set_aside(data_dir: Path) -> Path | None:
    """Move the node's files into a new subdirectory, which also works on a mount point.

    This includes `RUN_FILES`, so it is only for an uninstallation.
    """
    names = (*RUN_FILES, *NODE_FILES)
    if not any(os.path.lexists(data_dir / name) for name in names):
        return None
    target = data_dir / f"replaced-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    with as_owner_of(data_dir):
        target.mkdir(mode=0o700)
        for name in names:
            if os.path.lexists(data_dir / name):
                (data_dir / name).rename(target / name)
    return target


def copy_entries(names: tuple[str, ...], source: Path, target: Path) -> None:
    for path in (source / name for name in names):
        if path.is_dir():
            shutil.copytree(path, target / path.name)
        elif path.exists():
            shutil.copy2(path, target / path.name)


def delete(path: Path) -> None:
    """Delete a file, a link or a whole directory, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def automatic_backups(directory: Path) -> list[Path]:
    """Return the node's files in a backup directory, which can also hold the user's."""
    return sorted([*directory.glob("[0-9]*T*Z_*_*_*_*.backup"), *directory.glob(".croncord")])


def old_data(data_dir: Path) -> list[Path]:
    """Return the directories into which a restore or a removal has moved the node's data."""
    beside = [f"{data_dir.name}.{kind}-[0-9]*Z" for kind in ("before", "left")]  # before 0.5
    found = [path for pattern in beside for path in data_dir.parent.glob(pattern)]
    return sorted([*found, *data_dir.glob("replaced-*")])
