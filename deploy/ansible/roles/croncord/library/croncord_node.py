#!/usr/bin/python
"""Ansible module: give a node its release and files, and restart it if that is necessary."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import contextlib
import grp
import json
import os
import pwd
import time
from pathlib import Path
from typing import Any, NamedTuple

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import ARGUMENTS, LocalApi, why_not_ready
from ..module_utils.croncord_files import (
    UNIT_FILE,
    account_of,
    as_owner_of,
    is_from_older_role,
    need_toml,
    node_user,
    settings_in,
    text_of,
    with_settings,
)
from ..module_utils.croncord_service import (
    UNIT,
    is_working,
    unit_state,
    wait_until_working,
)

DOCUMENTATION = """
module: croncord_node
short_description: Apply the release, settings and files of a node (internal to the role)
description:
  - Outside of its turn, a working node that needs a restart is left unchanged, and C(needs_turn) is returned.
  - If the release rejects the settings, the previous files are put back.
options:
  node: {description: The C(node) result of croncord_plan., type: dict, required: true}
  files:
    description: A list. Each has a C(path), and a C(content) or C(link) unless it must be absent.
    type: json
    required: true
  home: {description: The directory of the wanted release., type: path, required: true}
  install: {description: The command that installs the package if it is due., type: list, elements: str}
  groups: {description: The groups that the running node must have., type: list, elements: str}
  is_turn: {description: Whether the node may restart now., type: bool}
  force: {description: Restart the node even if the cluster loses its quorum., type: bool}
  config_dir: {description: The configuration directory., type: path, required: true}
  data_dir: {description: The data directory., type: path, required: true}
  install_dir: {description: The directory of the releases., type: path, required: true}
  seconds: {description: How long to wait for the node., type: int, default: 120}
"""

FIRST_START_SETTINGS = {"join", "join_token_file", "bootstrap_token_file"}
"""A running node does not restart for these."""


class File(NamedTuple):
    """The wanted state of a path."""

    path: Path
    content: str | None = None
    link: str | None = None
    uid: int = 0
    gid: int = 0
    mode: int = 0o644
    effect: str = "none"
    """What the node needs to notice a change: `restart`, `reload` or `none`."""

    @property
    def is_absent(self) -> bool:
        return self.content is None and self.link is None

    @property
    def backup(self) -> Path:
        return self.path.with_name(f".{self.path.name}.ansible-old")

    def differs(self) -> bool:
        if self.is_absent:
            return os.path.lexists(self.path)
        if self.link is not None:
            return not self.path.is_symlink() or str(self.path.readlink()) != self.link
        if not self.path.exists() or text_of(self.path).strip() != str(self.content).strip():
            return True
        status = self.path.stat()
        # Root's files stay root's: the node may be taking them from its former user right now.
        has_owner = status.st_uid in (0, self.uid)
        has_group = self.mode != 0o640 or status.st_gid in (0, self.gid)
        return not (has_owner and has_group and status.st_mode & 0o777 == self.mode)

    def apply(self) -> None:
        """Change the path atomically, and keep the previous file for `undo`."""
        self.path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        new = self.path.with_name(f".{self.path.name}.ansible-new")
        for leftover in (new, self.backup):
            leftover.unlink(missing_ok=True)
        if os.path.lexists(self.path):
            os.link(self.path, self.backup, follow_symlinks=False)
        if self.is_absent:
            self.path.unlink()
            return
        if self.link is not None:
            new.symlink_to(self.link)
        else:
            self._write(new)
        new.replace(self.path)

    def _write(self, new: Path) -> None:
        descriptor = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            os.fchown(descriptor, self.uid, self.gid)
            os.fchmod(descriptor, self.mode)
            file.write(str(self.content).strip() + "\n")
            file.flush()
            os.fsync(descriptor)
        if self.effect == "none" and self.path.exists():  # so that it does not look newer
            before = self.path.stat()
            os.utime(new, ns=(before.st_atime_ns, before.st_mtime_ns))

    def undo(self) -> None:
        if os.path.lexists(self.backup):
            self.backup.replace(self.path)
        else:
            self.path.unlink(missing_ok=True)


class Node:
    """One run of the module."""

    def __init__(self, module: AnsibleModule) -> None:
        self._module = module
        self._plan = module.params["node"]
        self._data_dir = Path(module.params["data_dir"])
        self._config_file = Path(module.params["config_dir"], "croncord.toml")
        self._current = Path(module.params["install_dir"], "current")
        self._program = str(self._current / "bin/croncord")
        self._is_new = self._plan["action"] != "keep"
        # In check mode, a new user does not exist yet.
        unit_user = account_of(self._plan["unit_user"]) or pwd.getpwuid(0)
        self._user = node_user(self._data_dir) or unit_user
        self._files = self._wanted_files()
        self._pending = [file for file in self._files if file.differs()]

    def _wanted_files(self) -> list[File]:
        plan = self._plan
        text = text_of(self._config_file)
        if is_from_older_role(self._config_file):
            text = text.partition("\n")[2]
        present = settings_in(text)
        changed = {key for key, value in plan["settings"].items() if present.get(key) != value}
        given = [self._file(**it) for it in json.loads(self._module.params["files"])]
        return [
            *given,
            File(
                self._config_file.with_name("ansible.json"),
                json.dumps(plan["record"], sort_keys=True),
            ),
            File(
                self._config_file.resolve(),
                with_settings(text, plan["settings"]),
                gid=self._user.pw_gid,
                mode=0o640,
                effect="restart" if changed - FIRST_START_SETTINGS else "none",
            ),
            File(self._current, link=self._module.params["home"], effect="restart"),
            File(Path("/usr/local/bin/croncord"), link=self._program),
        ]

    def _file(self, path: str, *, is_for_node: bool = False, **state: Any) -> File:
        return File(Path(path), uid=self._user.pw_uid if is_for_node else 0, **state)

    def run(self) -> dict[str, Any]:
        params = self._module.params
        unit = unit_state(self._module)
        restarts = self._needs_restart(unit)
        must_enable = not self._is_new and unit["UnitFileState"] != "enabled"
        is_incomplete = must_enable or self._lacks_backup_dir()
        result = {
            "changed": bool(self._pending or params["install"] or restarts or is_incomplete),
            "files": [str(file.path) for file in self._pending],
            "restart": restarts,
            "needs_turn": False,
        }
        if self._module.check_mode or not result["changed"]:
            return result
        if not restarts:
            self._apply()
            self._reload()
            return result
        is_ready_member = self._is_ready_member()
        # Members that are not ready start together, because none is ready without a quorum.
        restarts_in_turn = is_ready_member or self._plan["is_or_was_worker"]
        if restarts_in_turn and not params["is_turn"]:
            return {**result, "changed": False, "needs_turn": True}
        if is_ready_member:
            self._prepare_cluster()
        self._apply()
        self._restart()
        return result

    def _needs_restart(self, unit: dict[str, str]) -> bool:
        if self._is_new:  # `cluster init` or `join` starts it
            return False
        if self._module.params["install"]:
            return True
        return any(file.effect == "restart" for file in self._pending) or self._is_stale(unit)

    def _is_ready_member(self) -> bool:
        is_member = (self._data_dir / "raft/journal").exists()
        return is_member and is_working(self._module, self._data_dir, is_worker=False)

    def _is_stale(self, unit: dict[str, str]) -> bool:
        """Compare times, so that the next playbook run completes an interrupted one."""
        if unit["ActiveState"] != "active" or self._lacks_groups(unit):
            return True
        uptime = time.monotonic() - int(unit["ExecMainStartTimestampMonotonic"]) / 1e6
        watched = [file.path for file in self._files if file.effect == "restart"]
        times = [it.lstat().st_mtime for it in (*watched, self._config_file) if it.exists()]
        with contextlib.suppress(FileNotFoundError):  # a package sets the modification time
            times.append(Path(self._program).stat().st_ctime)
        return max(times, default=0) > time.time() - uptime

    def _lacks_groups(self, unit: dict[str, str]) -> bool:
        """Whether the node's jobs inherit its groups, and it started before it got one of them."""
        names = self._module.params["groups"]
        if not names or self._user.pw_uid == 0:
            return False
        status = text_of(Path("/proc", unit["MainPID"], "status"))
        present = status.partition("\nGroups:")[2].partition("\n")[0].split()
        return any(
            (it if it.isdecimal() else str(grp.getgrnam(it).gr_gid)) not in present for it in names
        )

    def _lacks_backup_dir(self) -> bool:
        directory = self._data_dir / self._plan["backup_dir"]
        # The node itself creates one in its data directory, where jobs can place links.
        if self._data_dir in (directory, *directory.parents):
            return False
        return not directory.exists()

    def _create_directory(self, directory: Path) -> None:
        if not directory.exists():
            directory.mkdir(mode=0o700, parents=True)
            os.chown(directory, self._user.pw_uid, self._user.pw_gid)

    def _prepare_cluster(self) -> None:
        """Check that the cluster keeps its quorum without this node, and give up leadership."""
        api = LocalApi(self._module)
        name = self._plan["name"]
        cluster = api.request("GET", "/cluster?stale=allow")
        voters = [it for it in cluster["nodes"] if it["role"] not in ("observer", "worker")]
        others = [it["http"] for it in voters if it["name"] != name]
        # One or two voters have no quorum during any restart.
        if len(voters) > max(2, len(others)) and not self._module.params["force"]:
            ready = sum(not why_not_ready(url) for url in others)
            if ready < cluster["majority"]:
                self._module.fail_json(
                    f"Restarting {name} would leave the cluster without a quorum (other voters "
                    f"ready: {ready}, required: {cluster['majority']}). Start the missing voters "
                    "first, or set croncord_force=true."
                )
        if others and cluster["leader"] == name:
            api.request("POST", "/cluster/transfer-leader", also_accept=409)
            api.wait_for_cluster(lambda it: "still the leader" if it["leader"] == name else "")

    def _apply(self) -> None:
        self._make_directories()
        done = []
        try:
            if self._lacks_backup_dir():
                self._create_directory(Path(self._plan["backup_dir"]))
            for file in self._pending:
                if not self._is_still_in_use(file):
                    with self._access_to(file):
                        file.apply()
                    done.append(file)
            self._activate()
        except (OSError, RuntimeError) as error:
            for file in filter(self._may_undo, reversed(done)):
                with self._access_to(file):
                    file.undo()
            self._module.run_command(["systemctl", "daemon-reload"])
            if self._module.params["install"] and not self._is_new:  # it has restarted the node
                self._module.run_command(["systemctl", "restart", UNIT])
            self._module.fail_json(f"{error}\nThe node has its previous files again.")
        for file in self._files:
            with self._access_to(file):
                file.backup.unlink(missing_ok=True)

    def _may_undo(self, file: File) -> bool:
        """Keep a rollback's `User=`: the older package may be installed, and would run jobs as root."""
        return file.path.name != "10-user.conf" or self._plan["unit_user"] == "root"

    @staticmethod
    def _is_still_in_use(file: File) -> bool:
        """Whether it is a credential that the node reads until it has restarted."""
        return file.is_absent and file.effect == "none"

    def _access_to(self, file: File) -> contextlib.AbstractContextManager[None]:
        is_inside = self._data_dir in file.path.parents
        return as_owner_of(self._data_dir) if is_inside else contextlib.nullcontext()

    def _make_directories(self) -> None:
        os.umask(0o022)
        if not self._plan["record"]["is_adopted"]:
            self._config_file.parent.mkdir(parents=True, exist_ok=True)
            self._config_file.parent.chmod(0o755)
        if self._is_new:
            self._create_directory(self._data_dir)

    def _activate(self) -> None:
        """Install the package, check the settings and load the unit. Raises RuntimeError."""
        if self._module.params["install"]:
            self._run("env", "DEBIAN_FRONTEND=noninteractive", *self._module.params["install"])
        if self._is_new:  # `cluster init` or `join` does the rest
            self._run("systemctl", "daemon-reload")
            return
        serve = [self._program, "serve", "--config", str(self._config_file)]
        self._run("runuser", "-u", self._plan["unit_user"], "--", *serve, "--check-config")
        if not UNIT_FILE.exists() and not Path("/usr/lib/systemd/system", UNIT).exists():
            UNIT_FILE.write_text(self._run("env", "-i", *serve, "--print-unit"))
        self._run("systemctl", "daemon-reload")
        if (command := unit_state(self._module)["command"]) != " ".join(serve):
            raise RuntimeError(
                f"A drop-in makes {UNIT} run `{command}`, so the role cannot choose the release. "
                "Remove its ExecStart lines; see `systemctl cat croncord`."
            )
        self._run(self._program, "service", "--update-unit")
        self._run("systemctl", "reenable", UNIT)

    def _restart(self) -> None:
        """Restart the node unless the package has."""
        if self._is_stale(unit_state(self._module)):
            # systemd retries a failed start, and the wait reports a lasting failure.
            self._module.run_command(["systemctl", "restart", UNIT])
        if self._module.params["is_turn"]:
            failure = wait_until_working(self._module, is_worker=self._plan["is_worker"])
            if failure:
                self._module.fail_json(failure, changed=True)
        self._delete_unused()

    def _reload(self) -> None:
        if not self._is_new and any(file.effect == "reload" for file in self._pending):
            self._run("systemctl", "reload", UNIT)
        self._delete_unused()

    def _delete_unused(self) -> None:
        for file in filter(self._is_still_in_use, self._pending):
            with self._access_to(file):
                file.path.unlink(missing_ok=True)

    def _run(self, *command: str) -> str:
        status, output, errors = self._module.run_command(list(command), cwd="/")
        if status:
            raise RuntimeError(f"`{' '.join(command)}` failed:\n{(errors or output).strip()}")
        return str(output)


def main() -> None:
    """Run the module."""
    module = AnsibleModule(
        {
            **ARGUMENTS,
            **{
                it: {"type": "path", "required": True}
                for it in ("home", "config_dir", "install_dir")
            },
            "node": {"type": "dict", "required": True},
            # One hidden value: Ansible's log would not recognize a key's lines inside a list.
            "files": {"type": "json", "required": True, "no_log": True},
            "install": {"type": "list", "elements": "str"},
            "groups": {"type": "list", "elements": "str"},
            "is_turn": {"type": "bool"},
            "force": {"type": "bool"},
        },
        supports_check_mode=True,
    )
    if Path(module.params["config_dir"], "croncord.toml").exists():
        need_toml(module)
    try:
        module.exit_json(**Node(module).run())
    except RuntimeError as error:
        module.fail_json(str(error), changed=True)


if __name__ == "__main__":
    main()
