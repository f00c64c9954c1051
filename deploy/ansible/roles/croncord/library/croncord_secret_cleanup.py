#!/usr/bin/python
"""Ansible module: delete the cluster secret and its copies from a worker."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_files import is_in_use, old_data

DOCUMENTATION = """
module: croncord_secret_cleanup
short_description: Delete the cluster secret, its copies, and the node certificate from a worker (internal to the role)
description:
  - Searches the two directories and their copies, such as /var/lib/croncord.bak, and no subdirectory but job-home.
  - Outside the files that CronCord and the role create, deletes only files that contain nothing but the secret.
  - Skips a copy of the data directory in which a node is running.
options:
  config_dir: {description: The configuration directory., type: path, required: true}
  data_dir: {description: The data directory., type: path, required: true}
"""

SECRET_BYTES_MAX = 4096


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            "config_dir": {"type": "path", "required": True},
            "data_dir": {"type": "path", "required": True},
        },
        supports_check_mode=True,
    )
    files = find_files(Path(module.params["config_dir"]), Path(module.params["data_dir"]))
    if not module.check_mode:
        for path in files:
            path.unlink(missing_ok=True)
    module.exit_json(changed=bool(files), deleted=[str(path) for path in files])


def find_files(config_dir: Path, data_dir: Path) -> list[Path]:
    """Return the files to delete. The originals come last, because they identify the copies."""
    data_copies = [path for path in _copies(data_dir) if not is_in_use(path)]
    moved_aside = [path for path in old_data(data_dir) if not is_in_use(path)]
    originals = [path / "cluster.secret" for path in (*moved_aside, data_dir)]
    originals += [config_dir / "accept-secret", config_dir / "secret"]
    secrets = {_content(path) for path in originals} - {b""}
    copies = [
        path
        for directory in (config_dir, *_copies(config_dir), data_dir, *data_copies)
        for path in sorted((*directory.glob("*"), *directory.glob("job-home/*")))
        if secrets and path not in originals and _content(path) in secrets
    ]
    others = [path / "admin.token" for path in moved_aside]
    others += [config_dir / "key.pem", config_dir / "cert.pem"]
    return [path for path in (*copies, *others, *originals) if os.path.lexists(path)]


def _copies(directory: Path) -> list[Path]:
    found = directory.parent.glob(f"{directory.name}[._-]*")
    return sorted(path for path in found if path.is_dir() and not path.is_symlink())


def _content(path: Path) -> bytes:
    try:
        is_small = path.is_file() and path.stat().st_size <= SECRET_BYTES_MAX
        return path.read_bytes().strip() if is_small else b""
    except FileNotFoundError:  # the running worker replaces its files
        return b""


if __name__ == "__main__":
    main()
