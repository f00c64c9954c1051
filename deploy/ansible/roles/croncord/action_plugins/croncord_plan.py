"""Ansible action: decide a host's settings and files, or why it must not be changed.

The role manages only the settings that the inventory sets, and deletes them when the inventory no
longer does. A node that someone else set up also keeps its addresses and certificates.
"""

from __future__ import annotations

import hashlib
import re
from pathlib import Path
from typing import Any

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action import ActionBase

ROLLING_LEVEL = 7
"""The lowest cluster feature level from which the members can be upgraded one at a time."""
RESERVED = {
    "name": "croncord_name",
    "data_dir": "croncord_data_dir",
    "role": "croncord_role",
    "tls_mode": "croncord_tls_mode",
    "secret_file": "croncord_secret",
    "accept_secret_file": "croncord_accept_secret",
    "bootstrap_token_file": "croncord_bootstrap_token",
    **dict.fromkeys(("peer", "join_token", "join_token_file"), "the inventory's hosts"),
}
"""The role has to check changes of these settings, so they cannot be passed through."""
FILES = {
    "accept_secret_file": ("accept-secret", "restart"),
    "oidc_client_secret_file": ("oidc.secret", "restart"),
    "vault_ca": ("vault-ca.pem", "none"),
    "vault_token_file": ("vault.token", "none"),
    "vault_secret_id_file": ("vault.secret-id", "none"),
    "join_token_file": ("join-token", "none"),
}
"""The files that the role writes for a setting, and what a change needs."""
_ADDRESSES = ("http", "raft", "advertise_http", "advertise_raft")
_USER_SETTINGS = ("job_user", "allow_other_users", "helper_user", "trust_editors")
_NEED_RUNTIME = ("container_volume", "container_network")
_CERTIFICATE = ("tls_auto", "tls_cert", "tls_key", "tls_ca")
_ROTATION = "See /docs/operate/ansible#rotating-the-cluster-secret in the manual."
_UPGRADE_STEPS = (
    "No host was changed. Take a backup with backup.yml, run `systemctl stop croncord` on all "
    "members, and run site.yml for all hosts. It upgrades the members together, and then the "
    "workers. To roll back, you must restore the backup. For a rolling upgrade instead, first run "
    "upgrade.yml with release 0.7.0 and croncord_hold_level=false."
)


class Plan:
    """`node` is from croncord_info, `cluster` from croncord_survey, and `wanted` from vars/main.yml."""

    def __init__(
        self, node: dict[str, Any], cluster: dict[str, Any], wanted: dict[str, Any]
    ) -> None:
        self._node = node
        self._cluster = cluster
        self._wanted = wanted
        self._present = node["settings"]
        self._is_adopted = node["is_adopted"]
        self._role = wanted["role"] or "auto"
        self._is_worker = self._role == "worker"
        self._extra = {key.replace("-", "_"): it for key, it in wanted["extra_settings"].items()}
        self._has_lost_key = node["was"] == "worker" and not (
            node["has_key"] or node["secret_digest"]
        )
        self._action = "keep" if node["was"] and not self._has_lost_key else "join"
        if wanted["host"] == cluster["founder"]:
            self._action = "init"
        self._is_kept = self._action == "keep"
        self._is_promoted = self._is_kept and node["was"] == "worker" and not self._is_worker
        minor = _minor_version(wanted["release"])
        self._is_before_0_8 = minor is not None and minor < 8
        """Such a release runs jobs as the user of the unit, and rejects newer settings."""
        self._credential = self._choose_credential()
        self._problems: list[str] = []
        self._files: list[dict[str, Any]] = []
        self._settings: dict[str, Any] = {"data_dir": wanted["data_dir"]}
        """None deletes a setting."""

    def _choose_credential(self) -> str:
        """Return `secret`, `key`, or nothing if the host's credentials must stay as they are."""
        if not self._is_worker:
            return "secret"
        if not self._is_kept:
            return "key"
        # The cluster decides, because a compromised worker can fake the files on its disk.
        known = self._cluster["nodes"].get(self._wanted["name"])
        if not known or known["role"] != "worker":
            return ""
        if known["credential"] != "key":
            return "secret"
        return "" if self._is_adopted else "key"

    def result(self) -> dict[str, Any]:
        self._check_release()
        self._check_host()
        managed = self._inventory_settings()
        self._addresses()
        self._secret()
        certificates = self._tls()
        self._settings |= {key: it for key, it in self._extra.items() if key != "tls_auto"}
        users = self._single_user() if self._is_before_0_8 else self._separate_users()
        self._unused_files()
        self._give_named_files()
        run_as = "root" if users["allows_others"] else users["job_user"]
        wanted = self._wanted
        only_for = wanted["only_for"]
        return {
            "problems": self._problems,
            "node": {
                "name": wanted["name"],
                "action": self._action,
                "unit_user": run_as if self._is_before_0_8 else "root",
                "is_worker": self._is_worker,
                "is_or_was_worker": self._is_worker or self._is_promoted,
                "settings": self._settings,
                "backup_dir": "" if self._is_worker else self._extra.get("backup_dir") or "",
                "record": {
                    "is_adopted": self._is_adopted,
                    "settings": managed,
                    "run_as": run_as,
                    "has_role_certificate": certificates == "node",
                },
            },
            "users": {**users, "is_single_user": self._is_before_0_8},
            "files": self._files,
            "certificates": certificates,
            "terms": {
                "name": wanted["name"],
                "role": self._role,
                "labels": self._labels(managed),
                "only_for": None if only_for in (None, "") else list(map(str, only_for)),
            },
            "needs_token": self._action == "join" or self._is_promoted,
            "must_start": not (self._is_kept and self._node["is_ready"]) or self._is_promoted,
            "replaces_data": self._has_lost_key,
            "drops_secret": bool(self._node["accepted_digest"])
            and self._settings.get("accept_secret_file", "") is None,
            "has_only_key": self._credential == "key",
        }

    def _check_release(self) -> None:
        """Refuse an unsupported release, and a rolling upgrade that would stop at its first member.

        Below `ROLLING_LEVEL`, an upgraded member is not ready until a majority is upgraded. If no
        member is ready, the feature level is unknown, and all members start together anyway.
        """
        release = self._wanted["release"]
        minor = _minor_version(release)
        level = self._cluster["level"]
        reaches_rolling_level = minor == 7 and not self._wanted["holds_level"]
        if minor is not None and minor < 7:
            self._problems.append(
                f"This role installs CronCord 0.7.0 or newer. For {release}, use the playbooks of "
                "that release."
            )
        elif 0 < level < ROLLING_LEVEL and not reaches_rolling_level:
            self._problems.append(
                f"The cluster is at feature level {level}, but a rolling upgrade needs feature "
                f"level {ROLLING_LEVEL}. {_UPGRADE_STEPS}"
            )

    def _check_host(self) -> None:
        node = self._node
        wanted = self._wanted
        add = self._problems.append
        if node["conflict"]:
            add(node["conflict"])
        if node["was"] and node["data_dir"] != wanted["data_dir"]:
            add(
                f"The node's data is in {node['data_dir']}, not in {wanted['data_dir']}. Correct "
                "croncord_data_dir, or stop the node and move the data."
            )
        if node["was"] and node["name"] not in ("", wanted["name"]):
            add(f"The node is named {node['name']} and cannot be renamed. Correct croncord_name.")
        if node["was"] == "worker" and self._role == "auto":
            add(
                "This host is a worker, but its croncord_role is auto. Set croncord_role to worker "
                "to keep it a worker, or to voter or observer to make it a member."
            )
        if self._action == "join" and self._cluster["is_local"]:
            add("The cluster listens on loopback only. Run `croncord cluster init` on its host.")
        for key in sorted(self._extra.keys() & RESERVED.keys()):
            add(f"croncord_settings cannot contain {key}. Use {RESERVED[key]} instead.")

    def _inventory_settings(self) -> list[str]:
        """Apply the variables that stand for one setting each. Returns the managed settings."""
        contents = self._file_contents()
        self._check_vault_ca(contents["vault_ca"])
        # An empty content deletes the setting: `croncord_vault_ca_cert: ""` deletes `vault_ca`.
        given: dict[str, Any] = {key: None for key, it in contents.items() if it == ""}
        given |= self._variables()
        given |= self._add_setting_files(contents)
        # What the role has set before is deleted, unless `given` sets it again below.
        self._settings |= dict.fromkeys(self._managed_before(contents))
        if not self._will_have_runtime(given):
            # Volumes and networks are often set for a whole group, also for hosts without a runtime.
            given = {key: it for key, it in given.items() if not (it and key in _NEED_RUNTIME)}
        self._settings |= given
        # Without its address or certificate, a node would be cut off, so these are never just deleted.
        return sorted({*given, *self._extra} - {*_ADDRESSES, *_CERTIFICATE})

    def _file_contents(self) -> dict[str, Any]:
        """Return the inventory's content for each setting that names a file; None if it is unset."""
        contents = dict(self._wanted["contents"])
        if not self._is_worker:
            contents |= self._wanted["member_contents"]
        if self._credential == "key":  # a worker with a key of its own gets no cluster secret
            contents["accept_secret_file"] = None
        return contents

    def _check_vault_ca(self, content: str | None) -> None:
        if content and "-----BEGIN CERTIFICATE-----" not in content:
            self._problems.append(
                "croncord_vault_ca_cert must contain a PEM certificate, not a path. Read the file "
                "with lookup('file', PATH)."
            )

    def _add_setting_files(self, contents: dict[str, Any]) -> dict[str, str]:
        """Add a file for each content that is not empty. Returns the settings that name the files."""
        paths = {}
        for key, content in contents.items():
            if not content:
                continue
            name, effect = FILES[key]
            paths[key] = self._path(name)
            if key == "accept_secret_file" and self._credential != "secret":
                continue  # it is a cluster secret, and this worker's credentials stay as they are
            if key == "vault_ca":
                self._files.append({"path": paths[key], "content": content, "effect": effect})
            else:
                self._add_file(paths[key], content, effect)
        return paths

    def _managed_before(self, contents: dict[str, Any]) -> list[str]:
        """Return the settings that an earlier playbook run has set on this host."""
        if not self._node["is_from_older_role"]:
            return list(self._node["managed"])
        # The older role kept no list of them, so every setting that has a variable counts.
        wanted = self._wanted
        known = {*wanted["settings"], *wanted["member_settings"], *contents, "peer", "role"}
        return [key for key in self._present if key in known or key.startswith("oidc_")]

    def _will_have_runtime(self, given: dict[str, Any]) -> bool:
        """Whether the node has a container runtime once all changes are applied."""
        settings = self._present | self._settings | given | self._extra
        return settings.get("container_runtime") not in (None, "none")

    def _variables(self) -> dict[str, Any]:
        wanted = self._wanted
        given = {"role": wanted["role"] or None, **wanted["settings"]}
        if not self._is_worker:
            given |= wanted["member_settings"]
            given |= {f"oidc_{key}": value for key, value in wanted["oidc"].items()}
        return {key: _as_setting(key, it) for key, it in given.items() if it is not None}

    def _final(self, key: str) -> Any:
        """Return a setting as it is once all changes are applied."""
        return (self._present | self._settings).get(key)

    def _run_as(self) -> str:
        """Return `croncord_run_as`, or else what the host had before it lost its data."""
        node = self._node
        if self._wanted["run_as"]:
            return str(self._wanted["run_as"])
        if node["user"] or not node["is_managed"]:
            return ""
        return str(node["recorded_run_as"] or node["unit_user"])

    def _separate_users(self) -> dict[str, Any]:
        """Apply `croncord_run_as` like the option --run-as. Returns the resulting users."""
        defaults = dict(self._node["user_defaults"])
        runtime = self._final("container_runtime") or "none"
        has_commands = self._final("secret_command") or self._final("notify_command")
        if self._node["user"] not in ("", "root") and (runtime != "none" or has_commands):
            defaults["helper_user"] = self._node["user"]

        def effective(key: str) -> Any:
            return defaults[key] if self._final(key) is None else self._final(key)

        run_as = self._run_as()
        wanted: dict[str, Any] = {"allow_other_users": run_as == "root"} if run_as else {}
        if run_as not in ("", "root"):
            wanted["job_user"] = run_as
        if runtime == "podman" and self._wanted["run_as"] not in (None, "", "root"):
            wanted["helper_user"] = run_as
        for key, value in wanted.items():
            if key not in self._extra and effective(key) != value:
                self._settings[key] = None if value == defaults[key] else value
        helper = effective("helper_user")
        return {
            "job_user": effective("job_user"),
            "allows_others": effective("allow_other_users"),
            "podman_user": helper if runtime == "podman" and helper != "root" else "",
        }

    def _single_user(self) -> dict[str, Any]:
        """Like `_separate_users`, for a release that would reject those settings."""
        node = self._node
        present = node["user_defaults"] | self._present
        user = self._run_as() or ("root" if present["allow_other_users"] else present["job_user"])
        if node["user"] not in ("", user):
            self._problems.append(
                f"{self._wanted['release']} would run the jobs as {node['user']}, who owns the "
                f"node's files, and not as {user}. To accept that, set croncord_run_as to "
                f"{node['user']}."
            )
        self._settings |= dict.fromkeys(_USER_SETTINGS)
        is_rootless = self._final("container_runtime") == "podman" and user != "root"
        return {
            "job_user": user,
            "allows_others": user == "root",
            "podman_user": user if is_rootless else "",
        }

    def _labels(self, managed: list[str]) -> dict[str, str] | None:
        if self._is_adopted and "label" not in managed:
            return None
        pairs = (text.split("=", 1) for text in self._settings.get("label") or [] if "=" in text)
        return {key.strip(): value.strip() for key, value in pairs}

    def _addresses(self) -> None:
        wanted = self._wanted
        settings = self._settings
        if not (self._is_adopted and self._is_kept):
            settings["name"] = wanted["name"]
        others = [it for name, it in self._cluster["nodes"].items() if name != wanted["name"]]
        urls = sorted(it["http"] for it in others if it["role"] != "worker")
        # Without it, a member that has lost its data but not its secret would found a new cluster.
        if urls and not self._is_adopted:
            settings["join"] = urls
        if self._is_promoted:
            settings["join_token_file"] = self._path(FILES["join_token_file"][0])
        elif self._present.get("join_token_file") == self._path(FILES["join_token_file"][0]):
            settings["join_token_file"] = None
        if not self._is_worker:
            settings |= self._member_addresses()
        elif self._credential == "key":
            settings |= dict.fromkeys((*_ADDRESSES, "bootstrap_token_file"))

    def _member_addresses(self) -> dict[str, str]:
        """Of an adopted node's addresses, change only the parts that the inventory changes."""
        kept = self._node["kept"]
        parts = {
            it: str(self._wanted[it]) for it in ("listen", "address", "http_port", "raft_port")
        }
        changed = {name for name, value in parts.items() if value != str(kept.get(name))}
        for name in ("listen", "address"):  # Raft may use a network of its own
            parts[f"raft_{name}"] = parts[name] if name in changed else kept[f"raft_{name}"]
        for name in ("address", "raft_address"):
            parts[name] = f"[{parts[name]}]" if ":" in parts[name] else parts[name]
        scheme = "https" if self._wanted_tls() == "require" else "http"
        found = {}
        url = self._present.get("advertise_http")
        if url and self._wanted_tls() != self._present_tls():
            found["advertise_http"] = re.sub("^https?", scheme, url)
        if changed - {"raft_port"} or not self._node["has_settings"]:
            found["http"] = f"{parts['listen']}:{parts['http_port']}"
            found["advertise_http"] = f"{scheme}://{parts['address']}:{parts['http_port']}"
        if changed - {"http_port"} or not self._node["has_settings"]:
            found["raft"] = f"{parts['raft_listen']}:{parts['raft_port']}"
            found["advertise_raft"] = f"{parts['raft_address']}:{parts['raft_port']}"
        return found

    def _secret(self) -> None:
        """Write a secret only if the inventory gives it, or a member has it. Never generate one."""
        wanted = self._wanted
        node = self._node
        if self._credential == "key":
            self._settings |= dict.fromkeys(("secret_file", "accept_secret_file"))
            self._files.append({"path": self._path("bootstrap-token")})
        if self._credential != "secret":
            return
        if wanted["token"] and not self._is_worker:
            self._add_file(self._path("bootstrap-token"), wanted["token"], "none")
        own_file = f"{wanted['data_dir']}/cluster.secret"
        path = self._present.get("secret_file", own_file)
        if self._action == "init":
            self._settings["bootstrap_token_file"] = self._path("bootstrap-token")
            if wanted["secret"]:
                self._add_file(path, wanted["secret"], "restart")
            elif not node["secret_digest"]:
                self._settings["secret_file"] = None
            return
        if self._action == "join" or (self._is_promoted and not node["secret_digest"]):
            return  # the cluster sends it
        secret = wanted["secret"] or wanted["cluster_secret"]
        self._check_secret(secret)
        if wanted["secret"] or not (self._is_adopted and node["secret_digest"]):
            self._add_file(path, secret, "restart")
        if path == own_file and not self._is_adopted:  # the documented path of the secret
            self._files.append({"path": self._path("secret"), "link": own_file})

    def _check_secret(self, secret: str) -> None:
        """Hosts restart in turn, so restarted nodes and the others must accept each other's secret."""
        node = self._node
        given = _digest(secret)
        known = self._cluster["secret_digests"]
        accepted = _digest(self._wanted["contents"]["accept_secret_file"] or "")
        own = node["secret_digest"]
        if not secret or (not own and known and given not in known):
            self._problems.append(
                "This member has data, but its cluster secret is missing. Set croncord_secret to "
                "the cluster's secret, or restore the file."
            )
        elif not self._wanted["secret"] and len(known) > 1:
            self._problems.append(
                "The members have different cluster secrets, so a rotation was interrupted. Repeat "
                f"the unfinished step with the same variables. {_ROTATION}"
            )
        elif own and own != given and (given != node["accepted_digest"] or own != accepted):
            self._problems.append(
                "The node's cluster secret differs from the requested one, so a restart would "
                f"disconnect it from the other nodes. {_ROTATION}"
            )

    def _present_tls(self) -> str:
        has_certificate = self._present.get("tls_auto") or "tls_cert" in self._present
        return str(self._present.get("tls_mode", "require")) if has_certificate else "no"

    def _wanted_tls(self) -> str:
        if not self._wanted["tls"]:
            return "no"
        return str((self._present | self._settings).get("tls_mode") or "require")

    def _tls(self) -> str:
        """Return what croncord_certificate has to provide: `node`, `ca`, `ca_key` or nothing."""
        node = self._node
        settings = self._settings
        is_running_member = node["was"] == "member" and node["has_settings"]
        is_abrupt = {self._present_tls(), self._wanted_tls()} == {"no", "require"}
        if is_running_member and is_abrupt and not self._wanted["force"]:
            self._problems.append(
                f"The node {'does not use' if self._present_tls() == 'no' else 'requires'} TLS now, "
                "so restarting it with the new TLS setting would disconnect it from the other "
                "nodes. Run the playbook on all hosts with croncord_tls=true and "
                "croncord_tls_mode=allow first."
            )
        if self._credential == "key":
            settings |= {"tls_cert": None, "tls_key": None, "tls_host": None}
        kind = self._tls_kind()
        self._record_tls_choice()
        if kind == "none":
            settings |= dict.fromkeys((*_CERTIFICATE, "tls_host", "tls_mode"))
            if self._is_worker:
                received = f"{self._wanted['data_dir']}/cluster-ca.pem"
                self._files.append({"path": received, "effect": "restart"})
            return ""
        if kind == "auto":
            return self._auto_tls()
        if kind == "own":
            self._own_certificate()
            return ""
        settings |= {"tls_auto": None, "tls_host": None, "tls_ca": self._path("ca.pem")}
        if self._credential != "secret":
            return "ca"
        settings |= {"tls_cert": self._path("cert.pem"), "tls_key": self._path("key.pem")}
        return "node"

    def _record_tls_choice(self) -> None:
        """Set `no_tls` for `croncord_tls: false`, unless that is only an adopted cluster's default."""
        if self._wanted["tls"] or self._is_worker or self._is_before_0_8:
            self._settings["no_tls"] = None
        elif self._cluster["default_tls"]:
            self._settings["no_tls"] = True

    def _tls_kind(self) -> str:
        """Return who issues the certificates: `auto`, the `role`, the user (`own`), or `none`."""
        wanted = self._wanted
        cluster = self._cluster
        wants_auto = self._extra.get("tls_auto")
        if not wanted["tls"]:
            return "none"
        was_placed = "tls_cert" in self._present and not self._node["has_role_certificate"]
        if "tls_cert" in self._extra or (was_placed and not self._is_kept):
            return "own"
        signer = "".join(wanted["ca"].split()).partition("-----END")[0]
        if cluster["ca"] and signer not in "".join(cluster["ca"].split()):
            self._problems.append(
                f"The CA in {wanted['ca_source']} is not this cluster's CA, and its certificates "
                "would disconnect the nodes. Provide the cluster's CA, or move this one away."
            )
        if wants_auto or (cluster["has_auto_tls"] and wants_auto is None):
            return "auto"
        if wanted["ca"]:
            return "role"
        if cluster["has_tls"] and not (cluster["has_role_tls"] or cluster["has_auto_tls"]):
            return "own"
        if cluster["has_tls"]:
            self._missing_ca()
        # Running members need the same CA before any of them can pass it on.
        is_new = cluster["founder"] and self._wanted_tls() == "require"
        return "auto" if is_new and wants_auto is None else "role"

    def _missing_ca(self) -> None:
        self._problems.append(
            f"The nodes already have certificates, but their CA is not in {self._wanted['ca_source']}. "
            "Copy ca.pem and ca.key from the control node that created them, or set "
            "croncord_tls_ca_cert and croncord_tls_ca_key."
        )

    def _own_certificate(self) -> None:
        merged = self._present | self._extra
        if "tls_cert" in self._extra:
            self._settings |= {"tls_auto": None, "tls_host": None}
        if not self._is_worker and "tls_cert" not in merged:
            self._problems.append(
                "The cluster uses certificates from your own CA. Copy one to this host, and set "
                "tls_cert and tls_key in its croncord_settings."
            )

    def _auto_tls(self) -> str:
        node = self._node
        ca = self._cluster["ca"]
        lacks_ca = self._is_worker and self._is_kept and not node["ca"]
        if ca and (lacks_ca or not self._is_adopted):
            self._files.append({"path": self._path("ca.pem"), "content": ca})
        if not self._is_worker:
            return self._auto_tls_of_member()
        if "tls_ca" not in self._present and node["was"] != "member":
            self._settings["tls_auto"] = True
        if lacks_ca:  # it joined while the cluster had no TLS
            self._settings["tls_ca"] = self._path("ca.pem")
        return "ca" if lacks_ca and not ca else ""

    def _auto_tls_of_member(self) -> str:
        wanted = self._wanted
        cluster = self._cluster
        settings = self._settings
        settings |= {"tls_auto": True, "tls_cert": None, "tls_key": None}
        if "tls_cert" in self._present:
            settings["tls_ca"] = None
        if wanted["tls_hosts"] is not None or not self._is_adopted:
            settings["tls_host"] = [wanted["host"], *(wanted["tls_hosts"] or [])]
        if self._action == "init":
            return "ca_key" if wanted["ca"] else ""
        if self._action == "join" or self._is_promoted:
            if not cluster["founder"] and not cluster["has_auto_tls"]:
                self._problems.append("Switch to automatic TLS first, then add this member.")
            return ""
        if self._node["has_ca_key"]:
            return ""
        if cluster["has_tls"] and not wanted["ca"]:
            self._missing_ca()
        return "ca_key"

    def _unused_files(self) -> None:
        in_use = [*(self._present | self._settings).values()]
        for key, (name, _) in FILES.items():
            is_ours = not self._is_adopted or key in (*self._node["managed"], "join_token_file")
            was_in_use = self._present.get(key) == self._path(name)
            if is_ours and was_in_use and self._path(name) not in in_use:
                self._files.append({"path": self._path(name)})
        self._files += [{"path": it, "effect": "restart"} for it in self._node["older_files"]]

    def _give_named_files(self) -> None:
        """Keep the credentials that the node does not read for root, such as `bootstrap-token`."""
        read = [*(self._present | self._settings).values()]
        read.append(f"{self._wanted['data_dir']}/cluster.secret")
        for file in self._files:
            file["is_for_node"] = file.get("mode") == 0o600 and file["path"] in read

    def _path(self, name: str) -> str:
        return f"{self._wanted['config_dir']}/{name}"

    def _add_file(self, path: str, content: str, effect: str) -> None:
        self._files.append({"path": path, "content": content, "mode": 0o600, "effect": effect})


def _as_setting(key: str, value: Any) -> Any:
    """Return a variable's value for the configuration file; None if it is empty."""
    if value in ("", [], {}):
        return None
    if isinstance(value, dict):
        names = sorted(value, key=lambda name: str(name).lower())
        return [f"{name}={value[name]}" for name in names]
    if key in ("run_jobs", "log_audit_entries", "password_sign_in"):
        return boolean(value)
    return str(value) if key.startswith("vault_") else value


def _digest(secret: str) -> str:
    """As in croncord_info."""
    return secret and hashlib.sha256(secret.strip().encode()).hexdigest()[:16]


def _minor_version(release: str) -> int | None:
    """Return N if the name of a release or package has the version 0.N. `croncord` has none."""
    found = re.match(r"(?:croncord[-_=])?0\.(\d+)", release)
    return int(found[1]) if found else None


class ActionModule(ActionBase):
    """Runs on the control node."""

    _requires_connection = False

    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:  # noqa: ARG002
        node, cluster, wanted = (self._task.args[it] for it in ("node", "cluster", "wanted"))
        directory = Path(wanted["tls_dir"])
        # Without its key, ca.pem is only the copy for clients.
        has_files = (directory / "ca.key").exists() and (directory / "ca.pem").exists()
        ca = wanted["ca_cert"] or ((directory / "ca.pem").read_text() if has_files else "")
        source = "croncord_tls_ca_cert" if wanted["ca_cert"] else str(directory)
        return Plan(node, cluster, {**wanted, "ca": ca, "ca_source": source}).result()
