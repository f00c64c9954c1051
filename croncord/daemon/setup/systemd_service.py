"""Control of croncord.service, for `croncord cluster init`, `join` and `service`."""

import os
import pwd
import re
import shlex
import time
from collections import defaultdict
from pathlib import Path
from typing import Final

from croncord.cli.output import note
from croncord.cli.own_service import own_service, unit_properties
from croncord.config.systemctl import SystemctlError, run_systemctl
from croncord.daemon.setup import drop_ins, service_unit
from croncord.daemon.setup.ownership import owner_of, unit_user
from croncord.errors import ConfigError, CronCordError, NotReady
from croncord.storage.private_file import write_private

UNIT_FILE: Final = Path("/etc/systemd/system/croncord.service")
READY_SECONDS: Final = 120
_QUIET_SECONDS: Final = 15
_POLL_SECONDS: Final = 0.25
_READY: Final = ("this node is the leader", "leader is ", "connected to ")
"""Prefixes of the status line of a ready member or worker."""


class SystemdService:
    """The service that runs a node with a given configuration file."""

    def __init__(self, config_file: Path, data_dir: Path, *, run_as: str | None = None) -> None:
        """Raise ConfigError if the service cannot be managed, or does not read that file."""
        self._config_file = config_file
        self._data_dir = data_dir
        unit = unit_properties("LoadState")
        if os.geteuid() != 0 or not unit:
            cause = "this command needs root" if os.geteuid() else "systemd is not running"
            raise ConfigError(
                f"cannot set up croncord.service: {cause}",
                hint="Run the command as root on a host with systemd. To only write the configuration, "
                "add --no-service.",
            )
        reload_if_edited()
        if is_installed():
            check_reads(config_file)
        self.user = owner_of(data_dir)
        """The user that the node's files are written for, until `run_as` takes effect."""
        if run_as is not None:
            self.user = running_user() or self.user
        elif _user_name() is not None:
            self.user = existing_user()

    def install(self) -> None:
        """Write the unit if there is none."""
        if is_installed():
            return
        command = [*service_unit.program(), "serve", "--config", str(self._config_file)]
        unit = service_unit.write_unit(
            command, user=self.user.pw_name, directory=self._data_dir, environment={}
        )
        UNIT_FILE.write_text(unit + "\n", encoding="utf-8")
        UNIT_FILE.chmod(0o644)
        reload_units()
        note(f"Installed {UNIT_FILE}.")


def is_installed() -> bool:
    """Raise ConfigError if the service is masked."""
    state = unit_properties("LoadState").get("LoadState", "not-found")
    if state == "masked":
        raise ConfigError(
            "croncord.service is masked", hint="To enable it: systemctl unmask croncord"
        )
    return state != "not-found"


def check_reads(config_file: Path) -> None:
    """Raise ConfigError if the service has another configuration file."""
    if f"{config_file} " not in unit_properties("ExecStart").get("ExecStart", ""):
        raise ConfigError(
            f"croncord.service does not read {config_file}",
            hint="See `systemctl cat croncord`. Pass the service's configuration file with --config, "
            f"or stop the service and delete {UNIT_FILE} to get a new unit.",
        )


def _command_line() -> str:
    found = re.search(r"argv\[\]=(.*?) ; ", unit_properties("ExecStart").get("ExecStart", ""))
    return found[1] if found else ""


def program() -> list[str]:
    """Return the command with which the service runs, or will run, this program."""
    command = _command_line().partition(" serve")[0]
    if not command:
        return service_unit.program()
    return [command] if Path(command).exists() else command.split()


def options() -> dict[str, str]:
    """Return the settings in the unit's variables and options, by name."""
    variables = shlex.split(unit_properties("Environment").get("Environment", ""))
    pairs = (
        it.removeprefix("CRONCORD_").partition("=") for it in variables if it[:9] == "CRONCORD_"
    )
    found = {name.lower(): value for name, _, value in pairs}
    # systemd prints the arguments without quotes.
    for name, value in re.findall(r" --([a-z-]+)[ =](?!--)(.*?)(?= --|$)", _command_line()):
        found[name.replace("-", "_")] = value
    return found


def _user_name() -> str | None:
    """Return the effective `User=`; None if neither a unit nor a drop-in exists."""
    return unit_properties("User")["User"] if is_installed() else drop_ins.drop_in_user()


def configured_user() -> pwd.struct_passwd | None:
    """Return the user of the service's next start; None if there is no such user."""
    name = _user_name()
    return None if name is None else unit_user(name)


def existing_user() -> pwd.struct_passwd:
    """Like `configured_user`, but raise ConfigError."""
    if (user := configured_user()) is None:
        raise ConfigError(
            f"croncord.service runs as the user {_user_name()}, who does not exist",
            hint="Create the user, or choose one with --run-as.",
        )
    return user


def running_user() -> pwd.struct_passwd | None:
    """Return the user of the running daemon."""
    unit = unit_properties("ActiveState", "MainPID")
    if unit["ActiveState"] != "active":
        return None
    try:
        status = Path("/proc", unit["MainPID"], "status").read_text(errors="replace")
    except OSError:
        return None
    uid = status.partition("\nUid:")[2].split()[0]
    configured = configured_user()
    # Several names can have the same ID.
    return configured if configured and configured.pw_uid == int(uid) else unit_user(uid)


def may_switch_users() -> bool:
    """Return whether the unit leaves root the capabilities to run a job as another user."""
    allowed = unit_properties("CapabilityBoundingSet")["CapabilityBoundingSet"].split()
    return {"cap_setuid", "cap_setgid"} <= {*allowed}


def is_stopped() -> bool:
    """Return whether the service neither runs nor is about to restart."""
    return unit_properties("ActiveState")["ActiveState"] in ("inactive", "failed")


def was_started() -> bool:
    """Return whether the service is meant to run, even if it has failed."""
    return unit_properties("ActiveState")["ActiveState"] != "inactive"


def is_ready() -> bool:
    unit = unit_properties("ActiveState", "StatusText")
    return unit["ActiveState"] == "active" and unit["StatusText"].startswith(_READY)


def reload_units() -> None:
    _systemctl("daemon-reload")


def reload_if_edited() -> None:
    if unit_properties("NeedDaemonReload")["NeedDaemonReload"] == "yes":
        reload_units()


def stop() -> None:
    """Stop the node. Running scripts continue."""
    if not is_stopped():
        _systemctl("stop", "croncord")


def start(*, until_ready: bool = True) -> str:
    """Start the service, and return its status once the node is ready, or else once it runs."""
    _systemctl("start", "--no-block", "croncord")
    return _wait_for(_READY if until_ready else ("",))


def enable() -> None:
    """Start the service at boot."""
    if is_stopped():
        _keep_network_environment()
    _systemctl("enable", "--quiet", "croncord")


def _keep_network_environment() -> None:
    """Give the service this shell's proxy and CA variables, unless it has its own."""
    variables = service_unit.network_environment(os.environ)
    path = service_unit.ENVIRONMENT_FILE
    if variables and not path.exists():
        path.parent.mkdir(exist_ok=True)
        write_private(path, service_unit.environment_file_text(variables).encode())
        note(f"Saved {', '.join(variables)} for the service in {path}.")


def _wait_for(statuses: tuple[str, ...]) -> str:
    started = time.monotonic()
    shown = ""
    while True:
        # systemd may not answer in time while it reloads its units.
        unit = defaultdict(str, unit_properties("ActiveState", "SubState", "StatusText", "Job"))
        state = unit["ActiveState"]
        status = unit["StatusText"]
        if state == "active" and status.startswith(statuses):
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
    """Run a command without a timeout, and report its failure to the user."""
    try:
        run_systemctl(*arguments, seconds=None, may_ask_password=True)
    except SystemctlError as error:
        raise CronCordError(
            f"`systemctl {' '.join(arguments)}` failed: {error.stderr}",
            hint="For details, run: systemctl status croncord",
        ) from None
