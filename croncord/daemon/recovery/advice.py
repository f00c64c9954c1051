"""Recovery instructions for a member's damaged data directory, with the commands for this node."""

import os
import shlex
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.features.backups.files import BackupFile, automatic_backups
from croncord.node.host.daemon_process import is_main_process_of_container
from croncord.raft.tail import TAIL_BYTES
from croncord.text.os_errors import os_error_text
from croncord.text.timestamps import iso_utc

_CONTAINER_GUIDE: Final = "/docs/operate/container-recovery"
_RESTORE_OPTIONS: Final = ("name", "http", "raft", "peer", "secret_file")
_RESTORE_VARIABLES: Final = (
    *("advertise_http", "advertise_raft"),
    *("no_tls", "tls_auto", "tls_mode", "tls_cert", "tls_key", "tls_ca", "tls_ca_key"),
)
"""Settings that decide the node's addresses, and for which `cluster restore` has no option."""


def _command(*words: object) -> str:
    return f"`{shlex.join(map(str, words))}`"


class Advice:
    """Builds the hints. `flags` are the parsed options of `croncord serve`."""

    def __init__(self, settings: Settings, flags: Mapping[str, Any]) -> None:
        self._settings = settings
        self._flags = flags
        self._node_dir = DataDir(settings.data_dir)
        self._is_service = "NOTIFY_SOCKET" in os.environ

    @property
    def _has_container_guide(self) -> bool:
        """Whether the node runs as in the Helm chart or the Compose file."""
        is_compose = bool(self._settings.peers) and is_main_process_of_container()
        return is_compose or bool(self._settings.pod_uid)

    @property
    def is_alone(self) -> bool:
        """Whether no other member has a copy of this node's state."""
        record = self._node_dir.record()
        if record.cluster_id:
            return not record.members
        return not self._settings.join and len(self._settings.peers) <= 1

    @property
    def has_backup(self) -> bool:
        try:
            return self._newest_backup() is not None
        except OSError:  # the next backup reports this
            return False

    def for_lost_state(self) -> str:
        if self.is_alone:
            return (
                f"No other member has a copy. {self.restore()} To start an empty cluster instead, "
                "move the data directory aside. Do not delete it: it may hold the only backups and "
                "the cluster secret."
            )
        return (
            "If only a minority of the members is intact, see /docs/operate/high-availability#loss-of-quorum "
            "in the manual. If every member has lost its data, restore only the one with the newest backup. "
            f"{self.restore()} If another member was already restored, join it as in "
            "/docs/operate/recovery#replacing-a-lost-or-damaged-data-directory."
        )

    def for_corrupted_state(self, at: datetime) -> str:
        if self.is_alone:
            return self.for_lost_state()
        if self._has_container_guide:
            return (
                f"If the other members have a quorum, see {_CONTAINER_GUIDE}#replacing-one-member in the "
                f"manual. {self.for_lost_state()}"
            )
        move = _command("mv", self._settings.data_dir / "raft", self._node_dir.replaced_dir(at))
        return (
            f"If the other members have a quorum, run {move} and {self._start()}: it copies all data "
            f"from them. {self.for_lost_state()}"
        )

    def for_lost_tail(self) -> str:
        journal = self._node_dir.journal_dir
        return (
            "If the node had shut down normally, that file held nothing: run "
            f"{_command('truncate', '-s', TAIL_BYTES, journal / 'tail')} as the node's user and "
            f"{self._start()}. After a crash, that could repeat the latest runs, so restore a backup. "
            f"{self.restore()}"
        )

    def for_lost_secret(self) -> str:
        path = shlex.quote(str(self._node_dir.secret_file))
        source = "your copy of the file" if self.is_alone else "the file from another member"
        hint = (
            f"Put {source} there, readable only by the node's user, and {self._start()}. If the node "
            "ran with --secret-file, pass the same file as before."
        )
        if not self.is_alone:
            return hint
        return (
            f"{hint} If the secret is lost, run `(umask 077; head -c 32 /dev/urandom | base64 > {path})` "
            "as the node's user. Jobs stay, but you must set all secrets again, and workers must join again."
        )

    def for_lost_ca(self) -> str:
        delete = _command("rm", "-rf", self._node_dir.tls_dir, self._node_dir.authority_file)
        return (
            "If you changed the cluster secret, start the node once with the previous secret in "
            "--accept-secret-file. Otherwise put back your copies of that file and of the cluster secret. "
            f"To create a new CA, run {delete} and {self._start()}; clients and workers then need the "
            f"new cluster-ca.pem. A restore also brings the CA back. {self.restore()}"
        )

    def restore(self) -> str:
        """Name the newest automatic backup and the command that restores it."""
        directory = self._settings.backup_directory
        backup = None
        found = f"{directory} has no automatic backup, so use one of your own as FILE."
        try:
            backup = self._newest_backup()
        except OSError as error:
            found = f"Cannot list the backups in {directory}: {os_error_text(error)}."
        return self.for_backup(backup) if backup else self._restore_steps(found, Path("FILE"))

    def for_backup(self, backup: BackupFile) -> str:
        found = f"The newest automatic backup is from {iso_utc(backup.at)}."
        return self._restore_steps(found, backup.path)

    def _restore_steps(self, found: str, file: Path) -> str:
        if self._has_container_guide:
            return f"{found} Restore {file} as in {_CONTAINER_GUIDE} in the manual."
        stop = " with `systemctl stop croncord`" if self._is_service else ""
        where = " in a container with this node's volume" if is_main_process_of_container() else ""
        return (
            f"{found} To restore it, stop all members{stop}, run {self._restore_command(file)}{where}, "
            "and follow the steps that it prints."
        )

    def _newest_backup(self) -> BackupFile | None:
        backups = automatic_backups(self._settings.backup_directory)
        cluster_id = self._node_dir.record().cluster_id
        of_cluster = [it for it in backups if it.cluster_id == cluster_id]
        of_node = [it for it in backups if it.node == self._settings.name]
        return next(iter(of_cluster or of_node), None)

    def _restore_command(self, file: Path) -> str:
        options = ["--replace-data", "--data-dir", self._settings.data_dir]
        if config := self._flags.get("config"):
            options += ["--config", config.absolute()]
        for name, value in self._given(_RESTORE_OPTIONS).items():
            option = f"--{name.replace('_', '-')}"
            if isinstance(value, tuple):  # a repeatable option
                for each in value:
                    options += [option, each]
            else:
                options += [option, value]
        variables = [
            f"CRONCORD_{name.upper()}={value}"
            for name, value in self._given(_RESTORE_VARIABLES).items()
        ]
        prefix = ["env", *variables] if variables else []
        return _command(*prefix, "croncord", "cluster", "restore", file, *options)

    def _given(self, names: tuple[str, ...]) -> dict[str, Any]:
        """Return the settings that a command in the user's shell would not get from a file."""
        return {
            name: getattr(self._settings, name)
            for name in names
            if self._flags.get(name) or os.environ.get(f"CRONCORD_{name.upper()}")
        }

    def _start(self) -> str:
        return "then `systemctl restart croncord`" if self._is_service else "start the node again"
