"""Control of croncord.service, for `croncord cluster init` and `croncord join`."""

import os
import subprocess
import time
from pathlib import Path
from typing import Final

from croncord.cli.output import note
from croncord.cli.own_service import own_service, unit_properties
from croncord.daemon.data_dir import write_private
from croncord.daemon.setup import service_unit
from croncord.daemon.setup.ownership import owner_of, unit_user
from croncord.errors import ConfigError, CronCordError, NotReady

UNIT_FILE: Final = Path("/etc/systemd/system/croncord.service")
READY_SECONDS: Final = 120
_QUIET_SECONDS: Final = 15
_POLL_SECONDS: Final = 0.25
_READY: Final = ("this node is the leader", "leader is ", "connected to ")
"""Prefixes of the status line of a ready member or worker."""


class SystemdService:
    """The service that runs a node with a given configuration file."""

    def __init__(self, config_file: Path, data_dir: Path) -> None:
        """Raise ConfigError if the service cannot be managed, or does not read that file."""
        self._config_file, self._data_dir = config_file, data_dir
        unit = unit_properties("LoadState", "ExecStart", "User")
        if os.geteuid() != 0 or not unit:
            cause = "this command needs root" if os.geteuid() else "systemd is not running"
            raise ConfigError(
                f"cannot set up croncord.service: {cause}",
                hint="Run the command as root on a host with systemd. To only write the configuration, "
                "add --no-service.",
            )
        self._is_installed = unit["LoadState"] != "not-found"
        if unit["LoadState"] == "masked":
            raise ConfigError(
                "croncord.service is masked", hint="To enable it: systemctl unmask croncord"
            )
        if self._is_installed and f"{config_file} " not in unit.get("ExecStart", ""):
            raise ConfigError(
                f"croncord.service does not read {config_file}",
                hint="See `systemctl cat croncord`. Pass the service's configuration file with --config, "
                f"or stop the service and delete {UNIT_FILE} to get a new unit.",
            )
        user = unit_user(unit["User"]) if self._is_installed else owner_of(data_dir)
        if user is None:
            raise ConfigError(
                f"croncord.service runs as the user {unit['User']}, who does not exist",
                hint="Create the user, or change User= with `systemctl edit croncord`.",
            )
        self.user = user

    @property
    def is_stopped(self) -> bool:
        """Whether the service neither runs nor is about to restart."""
        return unit_properties("ActiveState")["ActiveState"] in ("inactive", "failed")

    def stop(self) -> None:
        """Stop the node. Running scripts continue."""
        if not self.is_stopped:
            _systemctl("stop", "croncord")

    def start(self) -> str:
        """Enable and start the service, and return its status once the node is ready."""
        if not self._is_installed:
            self._install()
        if self.is_stopped:
            _keep_network_environment()
        _systemctl("enable", "--quiet", "croncord")
        _systemctl("start", "--no-block", "croncord")
        return _wait_until_ready()

    def _install(self) -> None:
        command = [*service_unit.program(), "serve", "--config", str(self._config_file)]
        unit = service_unit.write_unit(
            command, user=self.user.pw_name, directory=self._data_dir, environment={}
        )
        UNIT_FILE.write_text(unit + "\n", encoding="utf-8")
        UNIT_FILE.chmod(0o644)
        _systemctl("daemon-reload")
        note(f"Installed {UNIT_FILE}.")


def _keep_network_environment() -> None:
    """Give the service this shell's proxy and CA variables, unless it has its own."""
    variables, path = service_unit.network_environment(os.environ), service_unit.ENVIRONMENT_FILE
    if variables and not path.exists():
        path.parent.mkdir(exist_ok=True)
        write_private(path, service_unit.environment_file_text(variables).encode())
        note(f"Saved {', '.join(variables)} for the service in {path}.")


def _wait_until_ready() -> str:
    started, shown = time.monotonic(), ""
    while True:
        unit = unit_properties("ActiveState", "SubState", "StatusText", "Job")
        state, status = unit["ActiveState"], unit["StatusText"]
        if state == "active" and status.startswith(_READY):
            return status
        has_exited = state in ("inactive", "failed") or unit["SubState"].startswith("auto-restart")
        if has_exited and not unit["Job"] and (failure := own_service()):
            raise CronCordError(failure.message, hint=failure.advice)
        waited = time.monotonic() - started
        if waited > READY_SECONDS:
            raise NotReady(
                f"the node is not ready after {READY_SECONDS} s: {status or state}",
                hint="The service keeps trying. Check that firewalls allow the HTTP and Raft ports between "
                "the members in both directions, then run this command again or see `systemctl status croncord`.",
            )
        if waited > _QUIET_SECONDS and status and status != shown:
            note(f"Waiting for the node: {status}")
            shown = status
        time.sleep(_POLL_SECONDS)


def _systemctl(*arguments: str) -> None:
    command = ("systemctl", *arguments)
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if done.returncode:
        raise CronCordError(
            f"`{' '.join(command)}` failed: {done.stderr.strip()}",
            hint="For details, run: systemctl status croncord",
        )
