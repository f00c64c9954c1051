"""`croncord service`: show or change the user that runs this host's node."""

import argparse
import os
from pathlib import Path
from typing import Any

from croncord.cli.output import ask, can_ask, echo, note, print_json
from croncord.cli.parser import Nouns
from croncord.config.file import read_config_file
from croncord.config.settings import Settings
from croncord.daemon.setup import accounts, systemd_service, user_change, user_effects
from croncord.daemon.setup.file_transfer import NodeFiles
from croncord.daemon.setup.ownership import unit_user
from croncord.errors import ConfigError
from croncord.upgrades.host import update_unit

_EXAMPLES = """examples:
  croncord service
      show the service user and what it means for jobs
  croncord service --run-as root
      let jobs name any user of this host
  croncord service --run-as croncord
      run the node and all of its jobs without privileges

A change needs root. It stops the node, gives its files to the user and starts it again. If a step
fails, the change is undone. The command is safe to repeat."""


def add_parser(nouns: Nouns[Any]) -> None:
    parser = nouns.add_parser(
        "service",
        help="show or change the user that runs this host's node",
        description="Show or change the user that runs this host's node and its jobs.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(handler=service)
    add = parser.add_argument
    add("--run-as", metavar="USER", help="new service user; a missing user is created")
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
    """Change the user if one is given, and print it. Raises CronCordError."""
    if not systemd_service.is_installed():
        raise ConfigError(
            "croncord.service is not installed on this host",
            hint="Set up the node with `croncord cluster init` or `croncord join`. Both accept --run-as.",
        )
    if args.update_unit:
        _update_unit()
    changed = args.run_as is not None and _change(args.run_as, args.config)
    user = systemd_service.running_user() or systemd_service.existing_user()
    is_started = not systemd_service.is_stopped()
    if user_change.PENDING.exists():
        note("warning: a change of the user has not finished. Run it again with --run-as.")
    elif user != systemd_service.configured_user():
        note("warning: the unit names another user. Choose one with --run-as before a restart.")
    if user.pw_uid == 0 and not systemd_service.may_switch_users():
        note("warning: the unit withholds CAP_SETUID or CAP_SETGID, so jobs can only run as root.")
    if args.json:
        fields = {"user": user.pw_name, "user_meaning": accounts.meaning(user)}
        print_json(fields | {"changed": changed, "started": is_started})
        return 0
    echo(f"croncord.service {'now runs' if changed else 'runs'} as the user {user.pw_name}.")
    echo(accounts.meaning(user))
    if not is_started:
        echo("The service is stopped.")
    if args.run_as is None:
        echo(accounts.HOW_TO_CHANGE)
    return 0


def _update_unit() -> None:
    try:
        drop_in = update_unit(systemd_service.UNIT_FILE.name)
    except OSError as error:
        raise ConfigError(
            f"cannot update croncord.service: {error}",
            hint="Run the command as root, and see `systemctl cat croncord`.",
        ) from None
    if drop_in:
        note(f"Installed {drop_in}. It applies from the next restart of the service.")
    else:
        note("The unit is up to date.")


def _change(name: str, config_file: Path | None) -> bool:
    if os.geteuid() != 0:
        raise ConfigError("changing the service user needs root", hint="Run the command as root.")
    systemd_service.reload_if_edited()
    if config_file:
        systemd_service.check_reads(config_file.absolute())
    options = systemd_service.options()
    if config_file is None and "config" in options:
        config_file = Path(options["config"])
    settings = read_config_file(config_file, Settings.__struct_fields__) if config_file else {}
    settings |= options
    files = NodeFiles.of(settings, _data_dir(settings), config_file and config_file.absolute())
    user_change.check_change(name, files)
    if can_ask() and (previous := systemd_service.configured_user()):
        warning = user_effects.about_adopted_entries(previous, unit_user(name))
        if warning and not ask(f"{warning}\nChange the user anyway?"):
            raise ConfigError("the service user was not changed")
    return user_change.change_user(name, files)


def _data_dir(settings: dict[str, Any]) -> Path:
    """Raise ConfigError if the path depends on the user: the node would start without its data."""
    path = Path(str(settings.get("data_dir", "")))
    if not path.is_absolute() or not path.is_dir():
        raise ConfigError(
            "the settings of the service name no existing data directory by its absolute path",
            hint="Set data_dir in the configuration file, such as "
            'data_dir = "/var/lib/croncord". Then run this command again.',
        )
    return path
