"""`croncord service`: show or change the Unix users of this host's jobs."""

import argparse
import os
from pathlib import Path
from typing import Any, Final

import msgspec

from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Nouns
from croncord.config.file import read_config_file
from croncord.config.local_files import default_data_dir
from croncord.config.settings import Settings
from croncord.daemon.setup import run_as, systemd_service
from croncord.daemon.setup.adopted_entries import marked_entries
from croncord.daemon.setup.config_edit import Changes, edit_config
from croncord.daemon.setup.run_as import HostUsers, service_users
from croncord.daemon.setup.stopped_node import SERVICE_CONFIG, node_user
from croncord.daemon.unix_users import KEY_SETTINGS
from croncord.errors import ConfigError
from croncord.text.os_errors import os_error_text
from croncord.upgrades.host import update_unit

_USER_SETTINGS: Final = ("job_user", "allow_other_users", "helper_user")
_EXAMPLES = """examples:
  croncord service
      show the job user, and whether other users are allowed
  croncord service --run-as root
      let admins and grants choose any user of this host; existing jobs keep their user
  croncord service --run-as croncord
      run all jobs as the user croncord

Run the command as root. --run-as writes the settings job_user and allow_other_users to the
configuration file, and restarts the node. Running scripts continue. The command is safe to repeat."""


def add_parser(nouns: Nouns[Any]) -> None:
    parser = nouns.add_parser(
        "service",
        help="show or change the Unix users of this host's jobs",
        description="Show or change the Unix users that this host's node gives to jobs.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(handler=service)
    add = parser.add_argument
    add("--run-as", metavar="USER", help=run_as.HELP)
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="configuration file of the node (default: the one that the service reads)",
    )
    add(
        "--update-unit",
        action="store_true",
        help="add the settings that a unit from an older release lacks; they apply from the next restart",
    )
    add("--json", action="store_true", help="print the result as JSON")


def service(args: argparse.Namespace) -> int:
    """Change the users if asked to, and print them. Raises CronCordError."""
    if not systemd_service.is_installed():
        raise ConfigError(
            "croncord.service is not installed on this host",
            hint="If you start the node yourself, add --allow-other-users or --job-user NAME to "
            "`croncord serve`. To install the service, run `croncord cluster init` or "
            "`croncord join`, which accept --run-as.",
        )
    if os.geteuid() != 0:
        raise ConfigError("only root can read the node's settings", hint="Run the command as root.")
    if args.update_unit:
        _update_unit()
    config_file = _config_file(args.config)
    changed = args.run_as is not None and _change(args.run_as, config_file)
    users = service_users(_settings(config_file))
    is_started = not systemd_service.is_stopped()
    if args.json:
        print_json({**users.fields(), "changed": changed, "started": is_started})
        return 0
    echo("\n".join(users.lines()))
    if not is_started:
        echo("The service is stopped.")
    if args.run_as is None and not (users.allow_other_users or users.exposure):
        echo("To allow them: croncord service --run-as root")
    return 0


def _update_unit() -> None:
    try:
        drop_in = update_unit(systemd_service.UNIT_FILE.name)
    except OSError as error:
        raise ConfigError(
            f"cannot update croncord.service: {error}", hint="See `systemctl cat croncord`."
        ) from None
    if drop_in:
        note(f"Installed {drop_in}. It applies from the next restart of the service.")
    else:
        note("The unit is up to date.")


def _config_file(given: Path | None) -> Path | None:
    if given:
        systemd_service.check_reads(given.absolute())
        return given.absolute()
    named = systemd_service.options().get("config")
    return systemd_service.working_directory() / named if named else None


def _given(config_file: Path | None) -> dict[str, Any]:
    in_file = read_config_file(config_file, Settings.__struct_fields__) if config_file else {}
    return in_file | systemd_service.options()


def _settings(config_file: Path | None) -> Settings:
    """Return the settings about users and keys. Others may depend on the unit's environment files."""
    given = {"data_dir": default_data_dir({})} | _given(config_file)
    chosen = {name: given[name] for name in _USER_SETTINGS if name in given}
    directory = systemd_service.working_directory()
    paths: dict[str, Any] = {
        it: directory / str(given[it]) for it in ("data_dir", *KEY_SETTINGS) if it in given
    }
    try:
        return msgspec.convert({"name": ""} | chosen | paths, Settings, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(f"the settings of croncord.service are invalid: {error}") from None


def _change(name: str, config_file: Path | None) -> bool:
    """Return whether anything changed."""
    systemd_service.reload_if_edited()
    changes = run_as.settings_for(name)
    if config_file is None:
        raise ConfigError(
            "croncord.service reads no configuration file",
            hint=f"Add {_options(changes)} to its ExecStart= line with `systemctl edit --full croncord`, "
            f"delete any User= line, and restart it. Or add --config {SERVICE_CONFIG}.",
        )
    systemd_service.check_run_as(changes, config_file)
    settings = _settings(config_file)
    before = HostUsers.of(settings, node_user(settings.data_dir, None))
    is_root = systemd_service.is_root()
    if not is_root and not str(_given(config_file).get("data_dir")).startswith("/"):
        raise ConfigError(
            "the data directory of croncord.service depends on its user",
            hint=f"Set data_dir to its absolute path in {config_file}. Then run this command again.",
        )
    run_as.create_missing_user(name)
    if is_root and _is_in_effect(changes, settings, before):
        return False
    _apply(changes, config_file, settings.data_dir)
    if before.allow_other_users and "job_user" in changes and (adopted := marked_entries()):
        note(
            f"warning: this host's adopted cron jobs and timers ({adopted}) need other users. Allow them "
            "again with --run-as root, or run `croncord discover release --local`."
        )
    return True


def _options(changes: Changes) -> str:
    if changes["allow_other_users"]:
        return "--allow-other-users"
    return f"--job-user {changes['job_user']} --no-allow-other-users"


def _is_in_effect(changes: Changes, settings: Settings, users: HostUsers) -> bool:
    """Count defaults too: 0.7.0 rejects a file with these settings, which would prevent a rollback."""
    chosen = {
        "job_user": settings.job_user or users.job_user,
        "allow_other_users": settings.allow_other_users or users.allow_other_users,
    }
    return changes.items() <= chosen.items()


def _apply(changes: Changes, config_file: Path, data_dir: Path) -> None:
    was_running = not systemd_service.is_stopped()
    was_ready = systemd_service.is_ready()
    try:
        edit_config(config_file, changes, node_user(data_dir, None))
    except OSError as error:
        raise ConfigError(f"cannot write {config_file}: {os_error_text(error)}") from None
    note(f"Wrote {config_file}.")
    systemd_service.start_as_root()
    if was_running:
        systemd_service.stop()
        systemd_service.start(until_ready=was_ready)  # a member without a quorum only has to run
        note("Restarted croncord.service.")
