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
from croncord.config.settings import Settings
from croncord.config.systemctl import SystemctlError, run_systemctl
from croncord.daemon.setup import service_unit
from croncord.daemon.setup.config_edit import Changes
from croncord.daemon.setup.ownership import find_user
from croncord.errors import ConfigError, CronCordError, NotReady
from croncord.node.process.job_users import can_change, find_account
from croncord.storage.private_file import write_private
from croncord.text.os_errors import os_error_text

UNIT_FILE: Final = Path("/etc/systemd/system/croncord.service")
ROOT_DROP_IN: Final = Path("/etc/systemd/system/croncord.service.d/zz-root.conf")
"""Its name sorts after that of any drop-in with a `User=` line, such as override.conf."""
READY_SECONDS: Final = 120
_QUIET_SECONDS: Final = 15
_POLL_SECONDS: Final = 0.25
_ALLOW_CAPABILITIES: Final = (
    "If Ansible manages this host, run the playbook of this release. Otherwise delete the "
    "CapabilityBoundingSet= line that `systemctl cat croncord` shows, and run `croncord service --run-as USER`."
)
_READY: Final = ("this node is the leader", "leader is ", "connected to ")
"""Prefixes of the status line of a ready member or worker."""


class SystemdService:
    """The service that runs a node with a given configuration file."""

    def __init__(self, config_file: Path, data_dir: Path) -> None:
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

    def install(self) -> None:
        """Write the unit if there is none."""
        if is_installed():
            return
        command = [*service_unit.program(), "serve", "--config", str(self._config_file)]
        if command[1] == "-m":  # root must import nothing from a data directory of another user
            command.insert(1, "-P")
        unit = service_unit.write_unit(
            command, user="root", directory=self._data_dir, environment={}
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


def working_directory() -> Path:
    """Return the directory against which the service resolves relative paths."""
    return Path("/", unit_properties("WorkingDirectory").get("WorkingDirectory", "").lstrip("!"))


def options() -> dict[str, str]:
    """Return the settings in the unit's variables and options, by name."""
    variables = shlex.split(unit_properties("Environment").get("Environment", ""))
    pairs = (
        it.removeprefix("CRONCORD_").partition("=") for it in variables if it[:9] == "CRONCORD_"
    )
    found = {name.lower(): value for name, _, value in pairs}
    # systemd prints the arguments without quotes.
    for option, value in re.findall(r" --([a-z-]+)(?:[ =](?!--)(.*?))?(?= --|$)", _command_line()):
        name = option.replace("-", "_")
        if value or name in Settings.__struct_fields__:
            found[name] = value or "true"
        else:
            found[name.removeprefix("no_")] = "false"
    return found


def _user_name() -> str:
    return unit_properties("User").get("User") or "0"


def is_root() -> bool:
    """Return whether the service starts as root, as one that is yet to be installed does."""
    user = find_user(_user_name())
    return user is not None and user.pw_uid == 0


def unprivileged_user() -> pwd.struct_passwd | None:
    """Return the unit's user if it cannot switch users. Raises ConfigError if it does not exist."""
    user = find_user(_user_name())
    if user is None:
        raise ConfigError(
            f"croncord.service runs as the user {_user_name()}, who does not exist",
            hint="Create the user, or add --run-as USER.",
        )
    return user if user.pw_uid != 0 or _withholds_capabilities() else None


def step_to_root(user: pwd.struct_passwd) -> str:
    """Return why the unit keeps the node with this user, and how to change that."""
    if _withholds_capabilities():
        return f"The unit withholds CAP_SETUID or CAP_SETGID. {_ALLOW_CAPABILITIES}"
    name = user.pw_name
    return f"The unit has User={name}. To separate them: croncord service --run-as {name}"


def _withholds_capabilities() -> bool:
    allowed = unit_properties("CapabilityBoundingSet").get("CapabilityBoundingSet", "").split()
    return is_installed() and not {"cap_setuid", "cap_setgid"} <= {*allowed}


def check_run_as(changes: Changes, config_file: Path) -> None:
    """Raise ConfigError if these settings would have no effect, or the unit must not become root."""
    if _withholds_capabilities():
        raise ConfigError(
            "croncord.service withholds CAP_SETUID or CAP_SETGID, so the node cannot switch users",
            hint=_ALLOW_CAPABILITIES,
        )
    if overridden := sorted(changes.keys() & options().keys()):
        raise ConfigError(
            f"croncord.service sets {overridden[0]} itself, which overrides {config_file}",
            hint="Change or delete that option or variable with `systemctl edit --full croncord`.",
        )
    user = find_user(_user_name())
    if user is None or user.pw_uid == 0:
        return
    command = _command_line().partition(" serve")[0]
    program, is_module, _ = command.partition(" -m ")
    trusted = [Path(program), config_file]
    if is_module:
        trusted.append(working_directory())
    for path in trusted:
        if path.exists() and can_change(find_account(user.pw_name), path):
            raise ConfigError(
                f"croncord.service cannot run as root, because the jobs of {user.pw_name} can change {path}",
                hint="Install CronCord and its configuration file where only root can write, such as "
                "/opt/croncord and /etc/croncord. Name them in ExecStart= with `systemctl edit --full croncord`.",
            )


def start_as_root() -> None:
    """Override the `User=` of a unit, from its next start. `serve` then takes the node's files."""
    if is_root():
        return
    try:
        if not ROOT_DROP_IN.parent.exists():
            ROOT_DROP_IN.parent.mkdir()
            ROOT_DROP_IN.parent.chmod(0o755)
        # `python -m` would import from the working directory, which the former user could write.
        text = b"[Service]\nUser=root\nEnvironment=PYTHONSAFEPATH=1\n"
        write_private(ROOT_DROP_IN, text, mode=0o644)
    except OSError as error:
        raise ConfigError(f"cannot write {ROOT_DROP_IN}: {os_error_text(error)}") from None
    reload_units()
    note(f"Installed {ROOT_DROP_IN}, so that the node starts as root.")


def is_stopped() -> bool:
    """Return whether the service neither runs nor is about to restart."""
    return unit_properties("ActiveState")["ActiveState"] in ("inactive", "failed")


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
