"""`croncord serve`: run a node in the foreground."""

import argparse
import asyncio
import faulthandler
import gc
import os
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from croncord.cli.errors import report
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Nouns, choose_common_options, size
from croncord.config.loading import configured_data_dir, given_settings, load_settings
from croncord.config.setting_table import SETTING_GROUPS, Setting
from croncord.config.settings import Settings
from croncord.config.validation import check_worker
from croncord.daemon.container.init import start_as_child
from croncord.daemon.daemon_log import configure_log, is_journal
from croncord.daemon.data_dir import DataDir
from croncord.daemon.restart import restart
from croncord.daemon.sd_notify import ServiceManager
from croncord.daemon.setup import service_unit
from croncord.daemon.setup.ownership import checked_place_of
from croncord.daemon.unix_users import set_up_unix_users, with_own_user
from croncord.errors import ConfigError, CronCordError, NodeRemoved, StartBlocked
from croncord.node.host.daemon_process import raise_open_files
from croncord.node.host.systemd import START_WAIT_SECONDS, MountWait
from croncord.state.tables.digest_check import check_digest_encoding
from croncord.storage.heap import configure_heap
from croncord.upgrades import former_user

_OBJECTS_BETWEEN_COLLECTIONS = 10_000
"""GC threshold. The default of 700 repeatedly scans the short-lived objects of a burst of runs."""

_EXAMPLES = """examples:
  croncord serve
      run a single-node cluster that listens on localhost only
  croncord serve --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret
      run a single-node cluster that other nodes can join, with automatic TLS
  CRONCORD_JOIN_TOKEN=join_… croncord serve --join https://10.0.0.1:8470
      join an existing cluster; `croncord cluster join-token` on a member prints this command
  croncord serve --name n1 --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret \\
      --tls-ca ca.pem --tls-ca-key ca.key \\
      --peer n1=10.0.0.1:8471,https://10.0.0.1:8470 \\
      --peer n2=10.0.0.2:8471,https://10.0.0.2:8470 \\
      --peer n3=10.0.0.3:8471,https://10.0.0.3:8470
      run one of three nodes; start the others with the same CA and --peer list, and their own --name
  croncord serve --http 10.0.0.1:8470 … --print-unit >/etc/systemd/system/croncord.service
      install a systemd unit; then run `systemctl enable --now croncord` to start it now and at boot

You can also set options with CRONCORD_<NAME> environment variables or in the TOML file passed to
--config. Flags override environment variables, which override the file.

On SIGTERM or SIGINT, the node transfers leadership, stops accepting runs and exits with code 0.
Running jobs continue, and the node picks them up again when it restarts. When the host shuts down,
in a container, or with --shutdown-wait-seconds, it first waits for them and terminates the rest.
SIGHUP reloads the TLS certificate and the log level. Restarting does not help after exit code 78 (invalid
configuration) or 79 (this node was removed from its cluster). It may help after 75, which means
that a port is in use or an address is not assigned yet, for example."""


def add_parser(nouns: Nouns[Any]) -> None:
    parser = nouns.add_parser(
        "serve",
        help="run a node in the foreground",
        description="Run a node of the cluster in the foreground.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(handler=_serve)
    add = parser.add_argument
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="TOML configuration file, which can set the options of this command",
    )
    add(
        "--check-config",
        action="store_true",
        help="check whether a node can start or restart with these settings, then exit; checks the configured "
        "files, the data directory and the ports",
    )
    add("--json", action="store_true", help="with --check-config, print the result as JSON")
    add(
        service_unit.OPTION,
        action="store_true",
        help="print a systemd unit and exit; the unit runs this command line as the current user, in the "
        "current directory",
    )
    for title, settings in SETTING_GROUPS.items():
        group = parser.add_argument_group(title)
        for it in settings:
            if it.option:
                group.add_argument(it.option, dest=it.name, help=_help(it), **_argparse_options(it))
    choose_common_options(
        parser, "--config --data-dir --name --http --raft --label --no-tls --check-config"
    )


def _help(setting: Setting) -> str:
    text = f"{setting.about}; repeatable" if setting.is_list else setting.about
    default = setting.implied or setting.default
    return f"{text} (default: {default})" if default else text


def _argparse_options(setting: Setting) -> dict[str, Any]:
    """Return the `add_argument` keyword arguments. An omitted option is None, and overrides nothing."""
    if setting.kind is bool and not setting.is_negatable:
        return {"action": "store_true", "default": None}
    if setting.kind in (bool, bool | None):
        return {"action": argparse.BooleanOptionalAction}
    if setting.choices:
        return {"choices": setting.choices, "type": str.lower}
    if setting.is_list:
        return {"action": "append", "metavar": setting.value}
    if setting.kind in (int, int | None):
        return {"type": size if setting.value == "SIZE" else int, "metavar": setting.value}
    return {"metavar": setting.value}


def read_settings(args: argparse.Namespace) -> Settings:
    """Merge flags, environment and file. Raises ConfigError."""
    return load_settings(_flags(args), os.environ, args.config, place_of=checked_place_of)


def _flags(args: argparse.Namespace) -> dict[str, Any]:
    return {name: getattr(args, name, None) for name in Settings.__struct_fields__}


def _serve(args: argparse.Namespace) -> int:
    if args.print_unit:
        read_settings(args)
        echo(service_unit.unit_of(sys.argv[1:], os.environ))
        if warning := service_unit.omitted_variables_warning(os.environ):
            note(f"warning: {warning}")
        return 0
    if args.check_config:
        return _check_config(args)
    run_node = partial(_run_node, args)
    return start_as_child(run_node) if os.getpid() == 1 else run_node()


def _run_node(args: argparse.Namespace) -> int:
    faulthandler.enable()  # print tracebacks when the watchdog sends SIGABRT
    os.umask(0o077)  # jobs can enter the data directory
    _wait_for_mounts()
    try:
        check_digest_encoding()
        settings = _prepare_unix_users(args)
    except CronCordError as error:
        return _report_fatal(error)
    configure_log(settings.log_level, settings.log_format)
    raise_open_files()
    configure_heap()
    print_flushed = partial(print, flush=True)  # even if stdout is a file or the journal
    node_dir = DataDir(settings.data_dir)
    environment = dict(os.environ)
    try:
        was_member = not (_starts_as_worker(settings, node_dir) or node_dir.removal())
        run = _entry_point(settings, node_dir, args)
        gc.freeze()  # these objects are permanent, and scanning them delays requests
        gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
        status = asyncio.run(run(settings, echo=print_flushed, reread=partial(read_settings, args)))
        if (was_member and node_dir.needs_restart) or former_user.must_restart():
            restart(environment)  # in its new role, or as root
    except CronCordError as error:
        status = _report_fatal(error)
    if status == NodeRemoved.exit_code:
        # systemd treats an exit before READY=1 as a failed start, even with a success status.
        ServiceManager.from_environment(environment, os.getpid()).ready()
    return status


def _prepare_unix_users(args: argparse.Namespace) -> Settings:
    """Return the settings, once this process and the node's files have their users."""
    configure_log(args.log_level or "info", args.log_format or "text")
    flags = _flags(args)
    data_dir = configured_data_dir(flags, os.environ, args.config)
    former_user.choose_user(data_dir, given_settings(flags, os.environ, args.config), args.config)
    if not former_user.is_former_user():
        return set_up_unix_users(read_settings(args))
    args.data_dir = str(data_dir)  # its default depends on the user
    return with_own_user(read_settings(args))


def _wait_for_mounts() -> None:
    """Wait for a limited time, because the node's own files may be on one of them."""
    mounts = MountWait()
    if mounts.reason:
        note(f"This node is {mounts.reason}.")
        manager = ServiceManager.from_environment(dict(os.environ), os.getpid())
        manager.status(mounts.reason)
        manager.extend_timeout(3 * START_WAIT_SECONDS)
        mounts.block()


def _starts_as_worker(settings: Settings, node_dir: DataDir) -> bool:
    if node_dir.is_worker_dir or node_dir.has_lost_worker_record:
        return True
    return settings.role == "worker" and not node_dir.has_journal


def _entry_point(
    settings: Settings, node_dir: DataDir, args: argparse.Namespace
) -> Callable[..., Coroutine[Any, Any, int]]:
    """Return the entry point for a member or a worker, importing only what it needs.

    A node that is configured with the other role starts in its current one, and switches when it
    can.
    """
    if _starts_as_worker(settings, node_dir):
        from croncord.daemon.worker import serve_worker  # noqa: PLC0415  # see above

        check_worker(settings)
        return serve_worker
    # aiohttp would load the system's CAs twice, into default contexts that no request uses.
    with _without_ca_file():
        from croncord.daemon.daemon import serve  # noqa: PLC0415  # likewise

    return partial(serve, flags=vars(args))


@contextmanager
def _without_ca_file() -> Iterator[None]:
    """Keep the contexts that are created inside from loading the system's CA file, 1 MB each.

    It changes the environment, so no other thread may be running.
    """
    before = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        yield
    finally:
        if before is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = before


def _check_config(args: argparse.Namespace) -> int:
    from croncord.daemon.setup.config_check import startup_errors  # noqa: PLC0415  # not for workers

    try:
        found = startup_errors(read_settings(args), vars(args))
    except ConfigError as error:
        found = [error]
    if args.json:
        errors = [{"message": each.message, "hint": each.hint} for each in found]
        print_json({"can_start": not found, "errors": errors})
    elif not found:
        echo("The configuration is valid. A node can start with these settings.")
    else:
        for each in found:
            report(each)
    return service_unit.EXIT_INVALID_SETTINGS if found else 0


def _report_fatal(error: CronCordError) -> int:
    """Report a fatal error, with error priority in the journal, and return the exit status."""
    if is_journal(2, os.environ):
        sys.stderr.write("<3>")
    status = report(error)
    if isinstance(error, StartBlocked):
        return os.EX_TEMPFAIL
    return service_unit.EXIT_INVALID_SETTINGS if status == ConfigError.exit_code else status
