#!/usr/bin/python
"""Ansible module: describe the node on this host, however it was set up."""

from __future__ import annotations  # hosts may have an older Python beside CronCord's

import hashlib
import itertools
import json
import re
import shutil
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.croncord_api import send
from ..module_utils.croncord_files import (
    UNIT_FILE,
    USER_DEFAULTS,
    account_of,
    is_from_older_role,
    is_in_use,
    need_toml,
    node_user,
    old_data,
    settings_in,
    text_of,
)
from ..module_utils.croncord_service import is_working, unit_state

DOCUMENTATION = """
module: croncord_info
short_description: Describe the node on a host (internal to the role)
description: Changes nothing.
options:
  config_dir: {description: The configuration directory., type: path, required: true}
  data_dir: {description: The data directory of a new node., type: path, required: true}
  install_dir: {description: The directory of the releases., type: path, required: true}
  users: {description: More users to look up for C(accounts)., type: list, elements: str}
  release: {description: The name of the wanted release., type: str}
  is_packaged: {description: Whether that release is a system package., type: bool}
  python: {description: The Python that its virtual environment must use., type: str}
  credentials: {description: Return only the cluster secret and the first admin token., type: bool}
"""

_LOOPBACK = ("127.", "localhost:", "[::1]:")
_CERTIFICATE = r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----"
_SECRET_CHARACTERS_MIN = 16
_JOB_USER = "croncord"
_PACKAGE_HOME = Path("/usr/lib/croncord")
_WHICH_PYTHON = "import os, sys; print(os.path.realpath(sys._base_executable))"
_DPKG = "--showformat=${db:Status-Status} ${Package}_${Version}_${Architecture}.deb"
_RPM = "--queryformat=installed %{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}.rpm"


def main() -> None:
    """Run the module."""
    path = {"type": "path", "required": True}
    module = AnsibleModule(
        {
            **dict.fromkeys(("config_dir", "data_dir", "install_dir"), path),
            "users": {"type": "list", "elements": "str", "default": []},
            "release": {"type": "str"},
            "is_packaged": {"type": "bool"},
            "python": {"type": "str"},
            "credentials": {"type": "bool"},
        },
        supports_check_mode=True,
    )
    config_dir = Path(module.params["config_dir"])
    config_file = config_dir / "croncord.toml"
    if config_file.exists():
        need_toml(module)
    try:
        node = describe(config_dir, Path(module.params["data_dir"]))
    except ValueError as error:
        module.fail_json(f"Cannot read {config_file} or the node's records: {error}")
    credentials = node.pop("credentials")
    if module.params["credentials"]:
        module.exit_json(**credentials)
    module.exit_json(**node, **_service(module, node, config_file), **_software(module))


def describe(config_dir: Path, data_dir: Path) -> dict[str, Any]:
    """Return what the files say. Only `credentials` contains secrets. Raises ValueError."""
    config_file = config_dir / "croncord.toml"
    settings = settings_in(text_of(config_file))
    settings.pop("join_token", None)
    configured = Path(settings.get("data_dir", "/var/lib/croncord"))
    if _former_role(configured) or ("data_dir" in settings and not _former_role(data_dir)):
        data_dir = configured
    was = _former_role(data_dir)
    has_ca_key = (data_dir / "tls/ca.encrypted").exists()
    requires_tls = (data_dir / "ca.pem").exists()
    if has_ca_key and requires_tls and not settings.keys() & {"tls_cert", "no_tls"}:
        settings.setdefault("tls_auto", True)  # the node's address implies it
    identity = _json(data_dir / "node.json")
    record = _json(config_dir / "ansible.json")
    is_older = is_from_older_role(config_file)
    is_adopted = not is_older and record.get("is_adopted", bool(was))

    def file(setting: str, default: Path | None = None) -> str:
        path = settings.get(setting, default)
        return text_of(Path(path)).strip() if path else ""

    line = text_of(Path(settings.get("secret_file") or data_dir / "cluster.secret"))
    is_truncated = len(line) < _SECRET_CHARACTERS_MIN and not line.endswith("\n")
    secret = "" if is_truncated else line.strip()
    token = text_of(config_dir / "bootstrap-token").strip()
    was_reachable = not identity.get("raft", "127.").startswith(_LOOPBACK)
    return {
        "data_dir": str(data_dir),
        "old_data": list(map(str, old_data(data_dir))),
        "was": was,
        "was_removed": (data_dir / "removed.json").exists(),
        "is_restoring": (data_dir / "restoring").exists(),
        "is_observer": settings.get("role") == "observer",
        "cluster_id": _json(data_dir / "cluster.json").get("cluster_id", ""),
        "name": identity.get("name") or (settings.get("name", "") if was else ""),
        "settings": settings,
        # A node that was started with options has a file without its settings, or none.
        "has_settings": config_file.exists()
        and (not was_reachable or bool(settings.keys() & {"raft", "peer", "join"})),
        "is_adopted": is_adopted,
        "is_from_older_role": is_older,
        "is_managed": is_older or bool(record),
        "has_role_certificate": record.get("has_role_certificate", is_older),
        "managed": record.get("settings", []),
        "recorded_run_as": record.get("run_as", ""),
        **_users(data_dir),
        "older_files": [
            str(path)
            for path in (UNIT_FILE, config_dir / "environment", config_dir / "join.env")
            if is_from_older_role(path)
        ],
        "kept": _kept(settings, identity, was) if is_adopted else {},
        "secret_digest": digest(secret),
        "accepted_digest": digest(file("accept_secret_file")),
        "has_token": bool(token),
        "has_key": (data_dir / "worker.key").exists(),
        "has_ca_key": has_ca_key,
        "ca": file("tls_ca", data_dir / "cluster-ca.pem"),
        "certificate": "".join(re.findall(_CERTIFICATE, file("tls_cert"))[:1]),
        "credentials": {"secret": secret, "token": token},
    }


def _users(data_dir: Path) -> dict[str, Any]:
    """Return the owner of the node's files, and its defaults as in croncord/daemon/unix_users.py."""
    owner = node_user(data_dir)
    defaults = {"job_user": _JOB_USER, "allow_other_users": False, "helper_user": ""}
    if owner and owner.pw_uid != 0:
        defaults["job_user"] = owner.pw_name
    elif (data_dir / USER_DEFAULTS).exists():
        defaults |= _json(data_dir / USER_DEFAULTS)
    else:
        defaults["allow_other_users"] = bool(owner) and (data_dir / "runs").exists()
    return {"user": owner.pw_name if owner else "", "user_defaults": defaults}


def digest(secret: str) -> str:
    return secret and hashlib.sha256(secret.encode()).hexdigest()[:16]


def _json(path: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(text_of(path) or "{}"))
    except ValueError as error:
        raise ValueError(f"{path} is damaged ({error}). See `journalctl -u croncord`.") from None


def _former_role(data_dir: Path) -> str:
    """Return what the directory has been in a cluster: `member`, `worker` or nothing."""
    if (data_dir / "raft/journal").exists():
        return "member"
    record = _json(data_dir / "cluster.json")
    role = record.get("role")
    if role == "worker" or (data_dir / "removed.json").exists():
        return "worker"
    # It was admitted but has not started yet, or a restore was interrupted.
    if role or (data_dir / "restoring").exists():
        return "member"
    # It has lost its journal; as in `DataDir.had_state`.
    has_traces = any((data_dir / it).exists() for it in ("introduced", "raft/snapshot"))
    had_state = (has_traces or record.get("cluster_id")) and not record.get("joins_anew")
    return "member" if had_state else ""


def _kept(settings: dict[str, Any], identity: dict[str, Any], was: str) -> dict[str, Any]:
    """Return the role's variables as they describe the node that someone else set up."""
    found = {key: value for key, value in {**identity, **settings}.items() if value}
    kept = {"name": found["name"]} if "name" in found else {}
    if was == "worker" or not found.keys() >= {"http", "raft"}:
        return kept
    listen, _, http_port = found["http"].rpartition(":")
    raft_listen, _, raft_port = found["raft"].rpartition(":")
    return {
        **kept,
        "raft_listen": raft_listen,
        "raft_address": urlsplit(f"//{found.get('advertise_raft', raft_listen)}").hostname,
        "listen": listen,
        "address": urlsplit(found.get("advertise_http", f"//{listen}")).hostname,
        "http_port": int(http_port),
        "raft_port": int(raft_port),
    }


def _service(module: AnsibleModule, node: dict[str, Any], config_file: Path) -> dict[str, Any]:
    unit = unit_state(module)
    data_dir = Path(node["data_dir"])
    is_loaded = unit["LoadState"] == "loaded"
    job_user = node["settings"].get("job_user") or node["user_defaults"]["job_user"]
    unit_user = account_of(unit["User"] or "root") if is_loaded else None
    unit_user_name = unit_user.pw_name if unit_user else ""
    names = {*module.params["users"], job_user, unit_user_name, node["recorded_run_as"], "root"}
    is_ready = is_working(module, data_dir, is_worker=node["was"] == "worker")
    program = unit["command"].partition(" serve")[0].split()
    return {
        "unit_user": unit_user_name,
        "accounts": sorted(filter(account_of, names)),
        "own_account": _own_account(job_user, data_dir),
        "has_unit": is_loaded,
        "program": program,
        "needs_repair": not (is_ready or (program and _output(module, *program, "--help"))),
        "is_active": unit["ActiveState"] not in ("inactive", "failed"),
        "is_ready": is_ready,
        "cluster": _cluster(data_dir) if is_ready and node["was"] == "member" else {},
        "conflict": _conflict(unit, node, config_file),
    }


def _own_account(name: str, data_dir: Path) -> dict[str, str]:
    """Return its name and home if the role, a package or the node has created the account."""
    account = account_of(name)
    if account is None or not account.pw_shell.endswith("nologin"):
        return {}
    has_own_home = account.pw_dir in (str(data_dir), "/var/lib/croncord-jobs")
    is_own = has_own_home or account.pw_gecos == "CronCord jobs"
    return {"name": account.pw_name, "home": account.pw_dir} if is_own else {}


def _cluster(data_dir: Path) -> dict[str, Any]:
    try:
        cluster = send(data_dir, "GET", "/cluster?stale=allow")
    except (OSError, HTTPException):
        return {}  # it has just stopped; another member can answer
    fields = ("name", "role", "state", "http", "credential")
    nodes = [{field: node.get(field) for field in fields} for node in cluster["nodes"]]
    # A cluster that reports no feature level is at the lowest, and the plan must refuse it.
    level = cluster["level"]["agreed"] if "level" in cluster else 1
    return {"leader": cluster["leader"], "level": level, "nodes": nodes}


def _conflict(unit: dict[str, str], node: dict[str, Any], config_file: Path) -> str:
    """Return why the role would not control this node by editing `config_file`."""
    if unit["LoadState"] == "masked":
        return "croncord.service is masked. Run `systemctl unmask croncord`."
    command = unit["command"]
    environment = unit["Environment"]
    is_own = node["is_managed"]
    if command and not is_own and not command.endswith(f" serve --config {config_file}"):
        return (
            f"croncord.service runs `{command}`. Move its options into {config_file}, and start it "
            "with only --config. If that is not its configuration file, set croncord_config_dir."
        )
    environment += text_of(config_file.with_name("environment"))
    if not is_own and "CRONCORD_" in environment:
        return f"croncord.service has CRONCORD_ variables. Move those settings into {config_file}."
    if unit["ActiveState"] in ("inactive", "failed") and is_in_use(Path(node["data_dir"])):
        return f"A node runs in {node['data_dir']} outside of croncord.service. Stop it first."
    return ""


def _software(module: AnsibleModule) -> dict[str, Any]:
    has_apt = shutil.which("apt-get") is not None
    query = ["dpkg-query", "--show", _DPKG] if has_apt else ["rpm", "--query", _RPM]
    shown = module.run_command([*query, "croncord"])[1] if shutil.which(query[0]) else ""
    state, _, package = shown.partition(" ")
    marks = Path(module.params["install_dir"]).glob("*/.complete")
    marks = (mark for mark in marks if not mark.parent.is_symlink())
    homes = [it.parent for it in sorted(marks, key=lambda it: -it.stat().st_mtime)]
    home, is_installed = release_home(module, homes)
    return {
        "has_apt": has_apt,
        "package": package if state == "installed" else "",
        "releases": [it.name for it in homes],
        "home": str(home),
        "is_installed": is_installed,
    }


def release_home(module: AnsibleModule, homes: list[Path]) -> tuple[Path, bool]:
    """Return the directory for the wanted release, and whether the release runs there.

    A release counts as installed only if its `croncord` command runs, with `croncord_python` if
    that is set. Otherwise a package is reinstalled, and a virtual environment is built again in
    RELEASE-buildN, beside its earlier builds, because a running node may still use them.
    """
    if module.params["is_packaged"]:
        return _PACKAGE_HOME, _runs(module, _PACKAGE_HOME)
    first = Path(module.params["install_dir"], module.params["release"] or "")
    current = first.with_name("current").resolve()
    builds = [it for it in homes if it == first or it.name.startswith(f"{first.name}-build")]
    for home in sorted(builds, key=lambda it: it.resolve() != current):
        if _runs(module, home) and _has_wanted_python(module, home):
            return home, True
    later = (Path(f"{first}-build{number}") for number in itertools.count(2))
    return next(it for it in itertools.chain([first], later) if it not in homes), False


def _runs(module: AnsibleModule, home: Path) -> bool:
    return bool(_output(module, f"{home}/bin/croncord", "--help"))


def _has_wanted_python(module: AnsibleModule, home: Path) -> bool:
    if not module.params["python"]:
        return True
    wanted = _output(module, module.params["python"], "-c", _WHICH_PYTHON)
    return wanted == _output(module, f"{home}/bin/python", "-c", _WHICH_PYTHON)


def _output(module: AnsibleModule, *command: str) -> str:
    """Return what the command prints; empty if it fails. With `env`, it need not exist."""
    status, output, _ = module.run_command(["env", *command], cwd="/")
    return "" if status else str(output)


if __name__ == "__main__":
    main()
