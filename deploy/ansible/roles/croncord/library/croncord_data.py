#!/usr/bin/python
"""Ansible module: move a stopped node's data aside, or delete it."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import errno
import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_files import (
    NODE_FILES,
    RUN_FILES,
    USER_DEFAULTS,
    automatic_backups,
    delete,
    old_data,
    set_aside,
)

DOCUMENTATION = """
module: croncord_data
short_description: Move a node's data aside, or delete it (internal to the role)
description:
  - Works on a mount point. Returns the directories with old data that remain as C(old_data).
  - Deletes automatic backups only with the data, and only in the data directory. Returns the directories
    that still have some as C(backups).
options:
  config_dir: {description: The configuration directory., type: path, required: true}
  data_dir: {description: The data directory., type: path, required: true}
  backup_dir: {description: The setting of that name., type: path}
  job_home: {description: The home directory that is deleted with the data., type: path}
  state: {description: What happens to the data., type: str, choices: [aside, absent], required: true}
"""

CONFIG_FILES = (
    *("croncord.toml", "ansible.json", "ansible.env", "secret", "accept-secret", "join-token"),
    *("bootstrap-token", "oidc.secret", "vault.token", "vault.secret-id", "vault-ca.pem"),
)


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            "config_dir": {"type": "path", "required": True},
            "data_dir": {"type": "path", "required": True},
            "backup_dir": {"type": "path"},
            "job_home": {"type": "path"},
            "state": {"type": "str", "choices": ["aside", "absent"], "required": True},
        }
    )
    data_dir = Path(module.params["data_dir"])
    if module.params["state"] == "aside":
        is_changed = set_aside(data_dir) is not None
        left = old_data(data_dir)
    else:
        is_changed, left = delete_node(data_dir, Path(module.params["config_dir"]))
        # A home that is the data directory may be a mount point.
        if module.params["job_home"] not in (None, str(data_dir)):
            is_changed |= _delete_existing([Path(module.params["job_home"])])
    places = {data_dir / "backups", data_dir / (module.params["backup_dir"] or "backups")}
    backups = sorted(str(it) for it in places if automatic_backups(it))
    module.exit_json(changed=is_changed, old_data=list(map(str, left)), backups=backups)


def delete_node(data_dir: Path, config_dir: Path) -> tuple[bool, list[Path]]:
    """Return whether anything was deleted, and the directories that remain."""
    host_files = ("lock", USER_DEFAULTS)
    own = [*old_data(data_dir), *(data_dir / it for it in (*NODE_FILES, *RUN_FILES, *host_files))]
    backups = data_dir / "backups"
    if not backups.is_symlink():
        files = automatic_backups(backups)
        own += [backups] if files and files == sorted(backups.iterdir()) else files
    deleted = clear(data_dir, own)
    deleted |= clear(config_dir, [config_dir / name for name in CONFIG_FILES])
    left = [it for it in (data_dir, config_dir) if _entries(it)]
    left += sorted(it.parent for it in data_dir.parent.glob(f"{data_dir.name}[._-]*/raft"))
    return deleted, left


def clear(directory: Path, own: list[Path]) -> bool:
    """Delete CronCord's files, and the directory if it is CronCord's. Returns whether any existed."""
    # A node may have been set up in /etc or in someone's home directory.
    if "croncord" not in directory.name:
        return _delete_existing(own)
    deleted = _delete_existing([*own, *_entries(directory)])
    try:
        directory.rmdir()
    except OSError as error:
        # A mount point stays, as does a link to the directory.
        if error.errno not in (errno.ENOENT, errno.EBUSY, errno.ENOTEMPTY, errno.ENOTDIR):
            raise
        return deleted
    return True


def _delete_existing(paths: list[Path]) -> bool:
    """Return whether any of them existed."""
    found = [it for it in paths if os.path.lexists(it)]
    for path in found:
        delete(path)
    return bool(found)


def _entries(directory: Path) -> list[Path]:
    return [path for path in directory.glob("*") if path.name != "lost+found"]


if __name__ == "__main__":
    main()
