#!/usr/bin/python
"""Ansible module: run `croncord cluster restore` on a member, and undo it if it fails."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import json
import shlex
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS
from ..module_utils.croncord_files import NODE_FILES, as_owner_of, copy_entries, delete, text_of
from ..module_utils.croncord_service import UNIT, wait_until_working

DOCUMENTATION = """
module: croncord_restore
short_description: Restore a backup on the first member (internal to the role)
description:
  - A rehearsal restores into a temporary directory while the node runs. It meets the same errors
    as the real restore, including a full disk.
  - Otherwise the stopped node's data is moved aside, and put back unless the restored node becomes ready.
  - Returns C(terms), the labels and reservation of each other node in the backup.
options:
  command: {description: The restore command with its options., type: list, elements: str, required: true}
  is_rehearsal: {description: Whether to discard the result., type: bool, default: false}
  data_dir: {description: The data directory., type: path, required: true}
  seconds: {description: How long to wait for the node., type: int, default: 120}
"""

OWN_FILES = ("cluster.secret", "node.json", "cluster-ca.pem", "tls")
"""The node keeps its secret, name, addresses and CA."""


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            "command": {"type": "list", "elements": "str", "required": True},
            "is_rehearsal": {"type": "bool", "default": False},
        },
        supports_check_mode=True,
    )
    data_dir = Path(module.params["data_dir"])
    if module.params["is_rehearsal"]:
        try:
            _rehearse(module, data_dir)
        except (OSError, RuntimeError) as error:
            module.fail_json(f"The backup cannot be restored, so nothing was changed.\n{error}")
        module.exit_json(changed=False)
    try:
        answer = _restore(module, data_dir, "--replace-data")
    except (OSError, RuntimeError) as error:
        module.fail_json(str(error))
    aside = Path(answer["replaced_dir"]) if answer["replaced_dir"] else None
    module.run_command(["systemctl", "start", UNIT])
    if failure := wait_until_working(module, is_worker=False):
        module.run_command(["systemctl", "stop", UNIT], check_rc=True)
        put_back(aside, data_dir)
        module.fail_json(failure)
    module.exit_json(
        changed=True,
        terms=terms_in(answer.pop("join_token_commands")),
        summary=(
            f"Restored {answer['jobs']} jobs from {answer['at']}. Runs marked as lost: "
            f"{answer['lost']}; as skipped: {answer['not_launched'] + answer['skipped']}. "
            "The users and API tokens of the backup now apply."
        ),
    )


def _interrupted_move(data_dir: Path) -> str:
    """Return the subdirectory to which an unfinished --replace-data has moved the node's files."""
    return str(json.loads(text_of(data_dir / "restoring") or "{}").get("directory", ""))


def _rehearse(module: AnsibleModule, data_dir: Path) -> None:
    scratch = data_dir / "replaced-rehearsal"  # the node leaves this prefix alone
    with as_owner_of(data_dir):
        delete(scratch)
        scratch.mkdir(mode=0o700)
    try:
        with as_owner_of(data_dir):
            moved = data_dir / _interrupted_move(data_dir)
            for name in OWN_FILES:
                copy_entries((name,), moved if (moved / name).exists() else data_dir, scratch)
        _restore(module, scratch)
    finally:
        with as_owner_of(data_dir):
            delete(scratch)


def _restore(module: AnsibleModule, target: Path, *options: str) -> dict[str, Any]:
    """Run the command for `target`. Raises RuntimeError."""
    command = [*module.params["command"], *options, "--data-dir", str(target), "--json"]
    status, output, errors = module.run_command(command, cwd="/")
    if status:
        raise RuntimeError((errors or output).strip())
    return dict(json.loads(output))


def put_back(aside: Path | None, data_dir: Path) -> None:
    with as_owner_of(data_dir):
        for name in NODE_FILES:
            delete(data_dir / name)
        if aside is not None:
            _merge(aside, data_dir)


def _merge(source: Path, target: Path) -> None:
    """Move a directory's entries. Both can have `runs`, because those of autonomous jobs stay."""
    for path in source.iterdir():
        if path.is_dir() and not path.is_symlink() and (target / path.name).is_dir():
            _merge(path, target / path.name)
        else:
            path.rename(target / path.name)
    source.rmdir()


def terms_in(commands: list[str]) -> dict[str, dict[str, Any]]:
    """Return the labels and reservations in `cluster join-token` commands, by node name."""
    terms = {}
    for command in commands:
        words = shlex.split(command.partition("  # settings: ")[0])
        values = {
            option: [words[at + 1] for at, word in enumerate(words) if word == option]
            for option in ("--name", "--label", "--only-for")
        }
        labels = dict(label.split("=", 1) for label in values["--label"])
        for name in values["--name"]:
            terms[name] = {"labels": labels, "only_for": values["--only-for"]}
    return terms


if __name__ == "__main__":
    main()
