"""Edits of a node's configuration file that keep its comments and other settings."""

import pwd
from pathlib import Path
from typing import Any

import tomlkit

from croncord.storage.private_file import write_private
from croncord.text.files import read_text

Changes = dict[str, Any]
"""New values of settings; None removes a setting from the file."""


def edit_config(config_file: Path, values: Changes, user: pwd.struct_passwd) -> None:
    """Write the file for a node that runs as `user`. Raises OSError."""
    path = config_file.resolve()
    status = path.stat() if path.exists() else None
    text = read_text(path) if status else ""
    if user.pw_uid == 0:
        owner = (0, 0)
        mode = status.st_mode & 0o770 if status else 0o600
    elif status is None or (values.get("join_token") and status.st_mode & 0o007):
        owner = (0, user.pw_gid)
        mode = 0o640
    else:
        owner = (status.st_uid, status.st_gid)
        mode = status.st_mode & 0o777
    write_private(path, _edited(text, values).encode(), owner=owner, mode=mode)


def _edited(text: str, values: Changes) -> str:
    document = tomlkit.parse(text)
    spellings = {key.replace("-", "_"): key for key in document}
    for name, value in values.items():
        if value is not None:
            document[spellings.get(name, name)] = value
        elif name in spellings:
            del document[spellings[name]]
    return tomlkit.dumps(document)
