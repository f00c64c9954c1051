"""Steps that `croncord cluster init` and `croncord join` share: settings, files and the service."""

import argparse
import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Literal

from croncord.cli.output import echo, note, print_json
from croncord.client.connection import find_connection
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.config.file import read_config_file
from croncord.config.loading import load_settings
from croncord.config.local_files import default_data_dir
from croncord.config.settings import Settings
from croncord.daemon.auto_tls import certificate_hosts
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.data_dir import DataDir, place_of
from croncord.daemon.renewal import node_tls
from croncord.daemon.setup import run_as, systemd_service
from croncord.daemon.setup.config_edit import Changes, edit_config
from croncord.daemon.setup.ownership import acting_as
from croncord.daemon.setup.run_as import HostUsers, service_users
from croncord.daemon.setup.stopped_node import SERVICE_CONFIG, claim_if_unused, node_user
from croncord.daemon.setup.systemd_service import SystemdService
from croncord.daemon.stored_ca import has_ca
from croncord.errors import ConfigError, Conflict
from croncord.storage.file_modes import user_name
from croncord.storage.private_file import write_private
from croncord.text.os_errors import os_error_text

CERTIFICATE_FILES: Final = {"tls_cert": "cert.pem", "tls_key": "key.pem", "tls_ca": "ca.pem"}
"""The settings for a certificate of the user's own CA, and the names of their copies."""
_TLS_SETTINGS: Final = ("tls_auto", "tls_ca_key", "tls_host", "tls_mode", *CERTIFICATE_FILES)
_SETTING_OPTIONS: Final = ("name", "data_dir", "http", "raft", "label", "tls_host")
_PATHS_HINT: Final = (
    "Run the command as root, check the disk, or choose other paths with --config and --data-dir."
)

TlsKind = Literal["automatic TLS", "its own certificate", "no TLS"]


def add_setup_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `cluster init` and `join` share."""
    add = parser.add_argument
    add("--name", help="name of this node (default: the host name)")
    add("--label", action="append", metavar="KEY=VALUE", help="node label; repeatable")
    add("--http", metavar="HOST:PORT", help="listen address for the web UI and HTTP API")
    add("--raft", metavar="HOST:PORT", help="listen address for Raft traffic between members")
    add("--data-dir", metavar="DIR", help="data directory (default: /var/lib/croncord)")
    add(
        "--config",
        type=Path,
        default=SERVICE_CONFIG,
        metavar="FILE",
        help=f"configuration file to edit; other settings in it are kept (default: {SERVICE_CONFIG})",
    )
    add(
        "--no-service",
        action="store_true",
        help="do not use systemd; print the command that starts the node instead",
    )
    add("--run-as", metavar="USER", help=run_as.HELP)
    add("--json", action="store_true", help="print the result as JSON")
    add = parser.add_argument_group("TLS").add_argument
    add("--no-tls", action="store_true", help="do not encrypt HTTP traffic")
    add(
        "--tls-host",
        action="append",
        metavar="HOST",
        help="additional host name or IP address for the automatic certificate; repeatable",
    )
    add(
        "--tls-cert",
        type=Path,
        metavar="FILE",
        help="use this certificate from your own CA; the files are copied next to the configuration file",
    )
    add("--tls-key", type=Path, metavar="FILE", help="private key of that certificate")
    add("--tls-ca", type=Path, metavar="FILE", help="certificate of your CA")


class HostSetup:
    """The configuration file, the data directory and the service of this host's node."""

    def __init__(self, args: argparse.Namespace) -> None:
        """Read the current state without changing anything. Raises ConfigError."""
        self._args = args
        self.config_file: Path = args.config.absolute()
        self.present = self._read_config()
        """The settings in the file."""
        self.data_dir = self._find_data_dir()
        self.node_dir = DataDir(self.data_dir)
        self.service = None if args.no_service else SystemdService(self.config_file, self.data_dir)
        self._user_changes = {} if args.run_as is None else self._run_as(args.run_as)
        keeps_unit_user = self.service is not None and args.run_as is None
        of_unit = systemd_service.unprivileged_user() if keeps_unit_user else None
        self.user = node_user(self.data_dir, of_unit)
        """The user that the node's files are written for."""

    @property
    def is_running(self) -> bool:
        """Whether the service runs or is about to restart."""
        return self.service is not None and not systemd_service.is_stopped()

    def _run_as(self, name: str) -> Changes:
        if os.geteuid() != 0:
            if name != user_name(os.geteuid()):
                raise ConfigError(
                    f"only root can set up a node for the user {name}",
                    hint="Run the command as root, or omit --run-as.",
                )
            return {}
        changes = run_as.settings_for(name)
        if self.service is not None:
            systemd_service.check_run_as(changes, self.config_file)
        return changes

    def _read_config(self) -> dict[str, Any]:
        with _explaining_os_errors():
            if not self.config_file.exists():
                return {}
        return read_config_file(self.config_file, Settings.__struct_fields__)

    def _find_data_dir(self) -> Path:
        configured = self.present.get("data_dir")
        path = _expanded(self._args.data_dir or configured or default_data_dir(os.environ))
        with _explaining_os_errors():
            nearest = next(it for it in (path, *path.parents) if it.exists())
            before = _expanded(configured or path)
            is_abandoned = before.resolve() != path.resolve() and DataDir(before).was_used
        if not nearest.is_dir():
            raise ConfigError(
                f"data_dir: {nearest} is not a directory", hint="Choose another --data-dir."
            )
        if is_abandoned:
            raise Conflict(
                f"{self.config_file} belongs to the node whose data is in {before}",
                hint=f"Omit --data-dir. To use {path}, stop the node and move the data there first.",
            )
        return path

    def tls_in_use(self) -> TlsKind:
        """Return this member's TLS setup, even if it came from options instead of the file."""
        if (configured := tls_kind(self.present)) != "no TLS":
            return configured
        if self.present.get("no_tls") or self.node_dir.place().scheme != "https":
            return "no TLS"
        if has_ca(self.node_dir):
            return "automatic TLS"
        return "its own certificate" if (self.data_dir / "ca.pem").exists() else "no TLS"

    def keeping_tls(self, changes: Changes) -> Changes:
        """Return the changes for a member of a running cluster.

        Raises Conflict if they alter TLS.
        """
        in_use = self.tls_in_use()
        changes = ({"tls_auto": True} if in_use == "automatic TLS" else {}) | changes
        if (wanted := tls_kind(self.present | changes)) != in_use:
            raise Conflict(
                f"this node already runs with {in_use}, and its cluster could not reach it with {wanted}",
                hint="Use the same TLS options as before. To change TLS in a running cluster, see "
                "/docs/secure/tls in the manual.",
            )
        return changes

    def requested_changes(self) -> Changes:
        """Return the settings that were given as options."""
        names = (*_SETTING_OPTIONS, *CERTIFICATE_FILES)
        changes = {name: value for name in names if (value := getattr(self._args, name))}
        changes |= self._user_changes
        # The default data directory depends on the user, which --run-as can change to root.
        needs_path = self._args.run_as and not str(self.present.get("data_dir")).startswith("/")
        if "data_dir" in changes or not self.present or needs_path:
            changes["data_dir"] = str(self.data_dir)
        if "tls_cert" in changes:
            changes |= {"tls_auto": None, "tls_ca_key": None, "tls_host": changes.get("tls_host")}
            changes["no_tls"] = None
        if self._args.no_tls:
            changes = dict.fromkeys(_TLS_SETTINGS) | changes | {"no_tls": True}
        return changes

    def settings_with(self, changes: Changes, *, data_dir: Path | None = None) -> Settings:
        """Return the settings with these changes applied.

        Raises ConfigError if they are invalid.
        """
        self._with_copies(changes)  # fails now if a file cannot be read
        merged = self.present | changes | {"data_dir": str(data_dir or self.data_dir)}
        settings = load_settings(merged, {}, None, place_of=place_of)
        if settings.tls_auto:
            certificate_hosts(settings)
        node_tls(
            settings, SystemClock(), received_ca_file=DataDir(settings.data_dir).authority_file
        )
        return settings

    def _with_copies(self, changes: Changes) -> tuple[Changes, dict[Path, bytes]]:
        """Return the values for the file, and the certificate files that have to be written."""
        values = dict(changes)
        copies = {}
        for setting, name in CERTIFICATE_FILES.items():
            if source := changes.get(setting):
                copy = self.config_file.with_name(name)
                values[setting] = str(copy)
                with _explaining_os_errors(
                    f"Check the file passed to --{setting.replace('_', '-')}."
                ):
                    content = source.read_bytes()
                    if not copy.exists() or copy.read_bytes() != content:
                        copies[copy] = content
        return values, copies

    def save(self, changes: Changes) -> None:
        """Stop the node and edit its configuration, if that changes anything. Raises ConfigError."""
        values, copies = self._with_copies(changes)
        if job_user := values.get("job_user"):
            run_as.create_missing_user(job_user)
        if not copies and all(self.present.get(key) == it for key, it in values.items()):
            return
        self.check_can_save()
        if self.service is not None:
            systemd_service.stop()
        with _explaining_os_errors():
            for path, content in copies.items():
                if path.exists():
                    note(f"Kept the previous {path.name} as {path.replace(f'{path}.old')}.")
                write_private(path, content, owner=(self.user.pw_uid, self.user.pw_gid), mode=0o600)
            edit_config(self.config_file, values, self.user)
        self.present = self._read_config()
        note(f"Wrote {self.config_file}.")

    def check_can_save(self) -> None:
        """Raise ConfigError if the files cannot be written, or a node runs outside the service."""
        with _explaining_os_errors():
            self._prepare_config_directory()
        if not os.access(self.config_file.parent, os.W_OK):
            raise ConfigError(
                f"{self.config_file.parent} is not writable",
                hint="Run the command as root, or choose another file with --config.",
            )
        if not self.is_running:
            with self.stopped_node():  # fails if another process holds the lock
                pass

    def _prepare_config_directory(self) -> None:
        directory = self.config_file.parent
        if not directory.exists():
            directory.mkdir(mode=0o750, parents=True)
            directory.chmod(0o750)
            if os.geteuid() == 0:
                os.chown(directory, 0, self.user.pw_gid)

    @contextlib.contextmanager
    def stopped_node(self) -> Iterator[None]:
        """Stop the service, lock the data directory, and act as the node's user."""
        if self.service is not None:
            systemd_service.stop()
        with _explaining_os_errors():
            claim_if_unused(self.data_dir, self.user)
            with acting_as(self.user), prepare_data_dir(self.data_dir):
                self.node_dir.delete_member_stores()
                yield

    def local_client(self) -> Transport:
        """Return a client for this host's node, which must be running."""
        environment = {"CRONCORD_DATA_DIR": str(self.data_dir)}
        return Transport(find_connection(None, None, environment))

    def start(self) -> str:
        """Start the service and return its status once the node is ready; empty without a service."""
        if self.service is None:
            return ""
        if not self.is_running:
            self.check_can_save()
        self.service.install()
        if self._user_changes and not systemd_service.is_root():
            systemd_service.stop()
            systemd_service.start_as_root()
        systemd_service.enable()
        return systemd_service.start()

    def report(self, result: Mapping[str, Any], lines: list[str], next_step: str) -> None:
        """Print the result: the fields for --json, otherwise the lines and the step after the start."""
        settings = self.settings_with({})
        users = service_users(settings) if self.service else HostUsers.of(settings, self.user)
        common = {**users.fields(), "config": str(self.config_file)}
        if self._args.json:
            print_json({**result, **common, "started": self.service is not None})
            return
        first, *others = lines
        echo(first)
        if self.service is not None:
            echo("croncord.service starts at boot.")
        echo("\n".join(users.lines()))
        for line in others:
            echo(line)
        if self.service is None:
            starter = user_name(os.geteuid())
            next_step = f"Start it as {starter}: croncord serve --config {self.config_file}"
        echo(next_step)


def tls_kind(settings: Mapping[str, Any]) -> TlsKind:
    if settings.get("tls_auto"):
        return "automatic TLS"
    return "its own certificate" if settings.get("tls_cert") else "no TLS"


def _expanded(path: object) -> Path:
    try:
        return Path(str(path)).expanduser().absolute()
    except RuntimeError:
        raise ConfigError(f"data_dir: {path} names the home of an unknown user") from None


@contextlib.contextmanager
def _explaining_os_errors(hint: str = _PATHS_HINT) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigError(
            f"{error.filename or 'cannot write'}: {os_error_text(error)}",
            hint=hint,
        ) from None
