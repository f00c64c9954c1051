"""`croncord serve`: run a node in the foreground."""

import argparse
import asyncio
import faulthandler
import gc
import os
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, get_args

from croncord.cli.errors import report
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Nouns, size
from croncord.config.loading import load_settings
from croncord.config.security_policy import PING_RATE_LIMIT, WEBHOOK_RATE_LIMIT
from croncord.config.settings import Settings
from croncord.config.validation import check_worker
from croncord.daemon.container_init import start_as_child
from croncord.daemon.daemon_log import configure_log, is_journal
from croncord.daemon.data_dir import DataDir, reexec_process
from croncord.daemon.sd_notify import ServiceManager
from croncord.daemon.setup import service_unit
from croncord.daemon.setup.ownership import check_not_started_by_root, checked_place_of
from croncord.domain.auth.credentials import Role
from croncord.domain.node_model import NodeRole
from croncord.errors import ConfigError, CronCordError, NodeRemoved, StartBlocked
from croncord.node.host.daemon_process import raise_open_files
from croncord.state.tables.digest_check import check_digest_encoding

_OBJECTS_BETWEEN_COLLECTIONS = 10_000
"""GC threshold. The default of 700 repeatedly scans the short-lived objects of a burst of runs."""

_EXAMPLES = """examples:
  croncord serve
      run a single-node cluster that listens on localhost only
  croncord serve --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret
      run a single-node cluster that other nodes can join
  CRONCORD_JOIN_TOKEN=join_… croncord serve --join http://10.0.0.1:8470
      join an existing cluster; `croncord cluster join-token` on a member prints this command
  croncord serve --name n1 --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret \\
      --peer n1=10.0.0.1:8471,http://10.0.0.1:8470 \\
      --peer n2=10.0.0.2:8471,http://10.0.0.2:8470 \\
      --peer n3=10.0.0.3:8471,http://10.0.0.3:8470
      run one of three nodes; start the others with the same --peer list and their own --name
  croncord serve --http 10.0.0.1:8470 … --print-unit >/etc/systemd/system/croncord.service
      install a systemd unit; then run `systemctl enable --now croncord` to start it now and at boot

You can also set options with CRONCORD_<NAME> environment variables or in the TOML file passed to
--config. Flags override environment variables, which override the file.

On SIGTERM or SIGINT, the node transfers leadership, stops accepting runs and exits with code 0.
Running jobs continue, and the node picks them up again when it restarts. SIGHUP reloads the TLS
certificate and the log level. Restarting does not help after exit code 78 (invalid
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
        "--name",
        help="name of this node (default: the name stored in the data directory, or the host name on first start)",
    )
    add(
        "--data-dir",
        metavar="DIR",
        help="data directory (default: $XDG_STATE_HOME/croncord, or /var/lib/croncord for root)",
    )
    add(
        "--http",
        metavar="HOST:PORT",
        help="listen address for the web UI and HTTP API (default: 127.0.0.1:8470)",
    )
    add(
        "--raft",
        metavar="HOST:PORT",
        help="listen address for Raft traffic between nodes (default: 127.0.0.1:8471)",
    )
    add(
        "--advertise-http",
        metavar="URL",
        help="URL at which other nodes and browsers reach this node",
    )
    add(
        "--advertise-raft",
        metavar="HOST:PORT",
        help="Raft address at which other nodes reach this node",
    )
    add(
        "--public-url",
        metavar="URL",
        help="URL at which users reach the cluster, for example through a reverse proxy; setting it on one node "
        "applies it to the whole cluster",
    )
    add(
        "--trusted-proxy",
        action="append",
        dest="trusted_proxies",
        metavar="ADDRESS",
        help="IP address or network of a reverse proxy whose forwarded headers are trusted; repeatable",
    )
    add(
        "--peer",
        action="append",
        metavar="NAME=RAFT_ADDR,HTTP_URL",
        help="one of the nodes that form a new cluster; repeat for each of them, including this node",
    )
    add(
        "--join",
        action="append",
        metavar="URL",
        help="join an existing cluster through the node at this URL; repeatable; only needed on first start",
    )
    add(
        "--join-token-file",
        metavar="FILE",
        help="file with a token from `croncord cluster join-token` (or set CRONCORD_JOIN_TOKEN)",
    )
    add(
        "--secret-file",
        metavar="FILE",
        help="file with the cluster secret, which must be the same on every node (default: the node generates one "
        "in its data directory, or receives it when it joins)",
    )
    add(
        "--accept-secret-file",
        metavar="FILE",
        help="file with a second cluster secret to accept from other nodes during secret rotation",
    )
    add("--tls-cert", metavar="FILE", help="this node's TLS certificate; enables HTTPS")
    add(
        "--tls-key",
        metavar="FILE",
        help="private key of the certificate; must be readable only by its owner",
    )
    add("--tls-ca", metavar="FILE", help="certificate of the CA that signed all node certificates")
    add(
        "--tls-auto",
        action=argparse.BooleanOptionalAction,
        help="enable HTTPS with a certificate that the node issues and renews itself; the first node "
        "creates the CA, and members receive it when they join",
    )
    add(
        "--tls-host",
        action="append",
        metavar="HOST",
        help="additional host name or IP address for the automatic certificate; repeatable",
    )
    add(
        "--tls-mode",
        choices=["require", "allow"],
        help="whether connections must use TLS; `allow` also accepts unencrypted connections, for use while you "
        "migrate a cluster to TLS (default: require)",
    )
    add(
        "--bootstrap-token-file",
        metavar="FILE",
        help="file that contains an admin API token to create on the very first start",
    )
    add(
        "--role",
        choices=get_args(NodeRole),
        help="role of this node; a worker only runs jobs and needs no inbound connections (default: auto)",
    )
    add(
        "--label",
        action="append",
        metavar="KEY=VALUE",
        help="node label that jobs can target; repeatable",
    )
    add(
        "--output-bytes",
        type=size,
        metavar="SIZE",
        help="maximum disk space for run logs on this node, such as 20G (default: half of the disk's total size)",
    )
    add(
        "--notify-command",
        action="append",
        metavar="NAME=PATH",
        help="program that notification channels may run on this node; repeatable",
    )
    _add_container_options(parser)
    _add_secret_store_options(parser)
    _add_oidc_options(parser)
    _add_security_options(parser)
    add(
        "--max-runs",
        type=int,
        metavar="N",
        help="maximum number of concurrent runs on this node; 0 means no limit",
    )
    add(
        "--run-jobs",
        action=argparse.BooleanOptionalAction,
        help="whether this member runs jobs; not available on workers (default: it does)",
    )
    add(
        "--log-level",
        type=str.lower,
        choices=["debug", "info", "warning", "error"],
        help="daemon log level (default: info)",
    )
    add("--log-format", choices=["text", "json"], help="daemon log format (default: text)")
    add(
        "--log-audit-entries",
        action="store_true",
        default=None,
        help="print each audit log entry to standard error as one JSON line, for syslog",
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


def _add_security_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("limits and credentials").add_argument
    for name, what, default in (
        ("webhook", "webhook", WEBHOOK_RATE_LIMIT),
        ("ping", "ping URL", PING_RATE_LIMIT),
    ):
        add(
            f"--{name}-rate-limit",
            type=int,
            metavar="N",
            help=f"requests per minute that this node accepts for each {what}; 0 means no limit "
            f"(default: {default})",
        )
    add(
        "--token-max-age-days",
        type=int,
        metavar="DAYS",
        help="reject API tokens, including existing ones, this long after they were created or "
        "rotated (default: 0, no limit)",
    )
    add(
        "--password-sign-in",
        action=argparse.BooleanOptionalAction,
        help="whether users can sign in with a password; single sign-on and API tokens are not "
        "affected (default: on)",
    )
    add(
        "--notify-allowed-host",
        action="append",
        dest="notify_allowed_hosts",
        metavar="HOST",
        help="host that notifications may be sent to, such as hooks.slack.com or *.example.com; "
        "repeatable (default: any host)",
    )


def _add_container_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("container jobs").add_argument
    add(
        "--container-runtime",
        choices=("none", "podman", "docker"),
        help="runtime for jobs that set container.image (default: none, which runs no such jobs)",
    )
    add(
        "--container-volume",
        action="append",
        metavar="PATH[:ro]",
        help="host path that container jobs may mount, including the paths below it; repeatable",
    )


def _add_secret_store_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("external secrets").add_argument
    add("--vault-address", metavar="URL", help="URL of the Vault or OpenBao server")
    add("--vault-ca", metavar="FILE", help="CA certificate of that server")
    add("--vault-namespace", metavar="NAME", help="Vault namespace")
    add("--vault-token-file", metavar="FILE", help="file that contains a Vault token")
    add("--vault-role-id", metavar="ID", help="AppRole role ID, instead of a token file")
    add("--vault-secret-id-file", metavar="FILE", help="file that contains the AppRole secret ID")
    add(
        "--secret-command",
        action="append",
        metavar="NAME=PATH",
        help="program that prints the value of a `command:NAME:ARGUMENT` secret; repeatable",
    )


def _add_oidc_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("single sign-on (SSO) with OpenID Connect").add_argument
    add("--oidc-issuer", metavar="URL", help="issuer URL of the identity provider")
    add("--oidc-client-id", metavar="ID", help="client ID of this cluster at the identity provider")
    add(
        "--oidc-client-secret-file",
        metavar="FILE",
        help="file with the OIDC client secret, if the identity provider issued one",
    )
    add(
        "--oidc-name",
        metavar="NAME",
        help="display name of the identity provider (default: its host name)",
    )
    add(
        "--oidc-scope",
        action="append",
        metavar="SCOPE",
        help="OAuth scope to request from the identity provider; repeatable (default: openid, profile and email)",
    )
    add(
        "--oidc-name-claim",
        metavar="CLAIM",
        help="OIDC claim that contains the user name (default: preferred_username, then email)",
    )
    add(
        "--oidc-groups-claim",
        metavar="CLAIM",
        help="OIDC claim that contains the user's groups (default: groups)",
    )
    add(
        "--oidc-group",
        action="append",
        metavar="GROUP=ROLE[:TAG,…]",
        help="grant a role to a group, optionally only for jobs with the given tags; repeatable",
    )
    add(
        "--oidc-default-role",
        choices=["none", *get_args(Role)],
        help="role for every SSO user (default: none, so only members of an --oidc-group can sign in)",
    )


def read_settings(args: argparse.Namespace) -> Settings:
    """Merge flags, environment and file. Raises ConfigError."""
    flags = {name: getattr(args, name, None) for name in Settings.__struct_fields__}
    return load_settings(flags, os.environ, args.config, place_of=checked_place_of)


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
    try:
        settings = read_settings(args)
        check_not_started_by_root(settings.data_dir, sys.argv[1:])
        check_digest_encoding()
    except ConfigError as error:
        return _report_fatal(error)
    configure_log(settings.log_level, settings.log_format)
    raise_open_files()
    print_flushed = partial(print, flush=True)  # even if stdout is a file or the journal
    node_dir = DataDir(settings.data_dir)
    environment = dict(os.environ)
    try:
        was_worker = _starts_as_worker(settings, node_dir)
        run = _entry_point(settings, node_dir)
        gc.freeze()  # these objects are permanent, and scanning them delays requests
        gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
        status = asyncio.run(run(settings, echo=print_flushed, reread=partial(read_settings, args)))
        if node_dir.needs_restart and not was_worker:
            reexec_process(environment)  # in its new role
    except CronCordError as error:
        status = _report_fatal(error)
    if status == NodeRemoved.exit_code:
        # systemd treats an exit before READY=1 as a failed start, even with a success status.
        ServiceManager.from_environment(environment, os.getpid()).ready()
    return status


def _starts_as_worker(settings: Settings, node_dir: DataDir) -> bool:
    return node_dir.is_worker_dir or (settings.role == "worker" and not node_dir.has_journal)


def _entry_point(settings: Settings, node_dir: DataDir) -> Callable[..., Coroutine[Any, Any, int]]:
    """Return the entry point for a member or a worker, importing only what it needs.

    A node that is configured with the other role starts in its current one, and switches when it
    can.
    """
    if _starts_as_worker(settings, node_dir):
        from croncord.daemon.worker import serve_worker  # noqa: PLC0415  # see above

        check_worker(settings)
        return serve_worker
    from croncord.daemon.daemon import serve  # noqa: PLC0415  # likewise

    return serve


def _check_config(args: argparse.Namespace) -> int:
    from croncord.daemon.setup.config_check import startup_errors  # noqa: PLC0415  # not for workers

    try:
        found = startup_errors(read_settings(args))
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
