#!/usr/bin/python
"""Ansible module: move a stopped node's data aside, or delete it."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import errno
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_files import delete, old_data, set_aside

DOCUMENTATION = """
module: croncord_data
short_description: Move a node's data aside, or delete it (internal to the role)
description: Works on a mount point. Returns the directories with old data that remain as C(old_data).
options:
  data_dir: {description: The data directory., type: path, required: true}
  state: {description: What happens to the data., type: str, choices: [aside, absent], required: true}
"""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            "data_dir": {"type": "path", "required": True},
            "state": {"type": "str", "choices": ["aside", "absent"], "required": True},
        }
    )
    data_dir = Path(module.params["data_dir"])
    if module.params["state"] == "aside":
        is_changed = set_aside(data_dir) is not None
        module.exit_json(changed=is_changed, old_data=list(map(str, old_data(data_dir))))
    is_changed = delete_data(data_dir)
    copies = data_dir.parent.glob(f"{data_dir.name}[._-]*/raft")
    module.exit_json(changed=is_changed, old_data=sorted(str(it.parent) for it in copies))


def delete_data(data_dir: Path) -> bool:
    """Delete the directory and the old data beside it. Returns whether there was anything."""
    found = [*old_data(data_dir), *data_dir.glob("*")]
    found = [path for path in found if path.name != "lost+found"]
    for path in found:
        delete(path)
    try:
        data_dir.rmdir()
    except OSError as error:
        # A mount point stays, as does a link to the directory.
        if error.errno not in (errno.ENOENT, errno.EBUSY, errno.ENOTEMPTY, errno.ENOTDIR):
            raise
        return bool(found)
    return True


if __name__ == "__main__":
    main()
