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
from croncord.cli.output import say, say_json
from croncord.cli.parser import Nouns
from croncord.config import Settings, load_settings
from croncord.daemon import service_unit
from croncord.daemon.daemon_log import configure_log, is_journal
from croncord.daemon.data_dir import DataDir, place_of, start_anew
from croncord.daemon.first_process import start_as_child
from croncord.daemon.service_manager import ServiceManager
from croncord.domain.credentials import Role
from croncord.domain.model import NodeRole
from croncord.errors import ConfigError, CronCordError, NodeRemoved
from croncord.node.own_process import raise_open_files

_OBJECTS_BETWEEN_COLLECTIONS = 10_000
"""With Python's 700 what a crowd of runs holds for some seconds is looked through again and again."""

_EXAMPLES = """examples:
  croncord serve
      a cluster of one, on this machine only
  croncord serve --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret
      a cluster of one that other machines can join
  CRONCORD_JOIN_TOKEN=join_… croncord serve --join http://10.0.0.1:8470
      a further node; `croncord cluster join-token` on a member prints this line
  croncord serve --name n1 --http 10.0.0.1:8470 --raft 10.0.0.1:8471 --secret-file secret \\
      --peer n1=10.0.0.1:8471,http://10.0.0.1:8470 \\
      --peer n2=10.0.0.2:8471,http://10.0.0.2:8470 \\
      --peer n3=10.0.0.3:8471,http://10.0.0.3:8470
      one node of three; the others get the same --peer list and their own --name
  croncord serve --http 10.0.0.1:8470 … --print-unit >/etc/systemd/system/croncord.service
      the same after every boot, once `systemctl enable --now croncord` was said

Every option is also read from CRONCORD_<NAME> in the environment and from the TOML file of
--config; a flag wins over the environment, that over the file.

TERM and INT hand leadership over, stop taking work, leave running jobs to the next start, and
end with status 0. HUP reads the certificate and the log level again. Starting again is in vain
after status 78 (wrong settings) and 79 (this node was removed from its cluster)."""


def add_parser(nouns: Nouns[Any]) -> None:
    """Add the command `serve`."""
    parser = nouns.add_parser(
        "serve",
        help="run a node in the foreground",
        description="Run a node of the cluster in the foreground.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(handler=_serve)
    add = parser.add_argument
    add("--config", type=Path, metavar="FILE", help="TOML file with any of these settings")
    add("--name", help="this node's name; default: that of --data-dir, at first the host name")
    add("--data-dir", metavar="DIR", help="default: $XDG_STATE_HOME/croncord or /var/lib/croncord")
    add("--http", metavar="HOST:PORT", help="web pages and API; default 127.0.0.1:8470")
    add("--raft", metavar="HOST:PORT", help="consensus between nodes; default 127.0.0.1:8471")
    add("--advertise-http", metavar="URL", help="how others reach the web address")
    add("--advertise-raft", metavar="HOST:PORT", help="how others reach the Raft address")
    add(
        "--public-url",
        metavar="URL",
        help="where people reach the cluster, perhaps through a proxy; one node tells all others",
    )
    add(
        "--trusted-proxy",
        action="append",
        dest="trusted_proxies",
        metavar="ADDRESS",
        help="an address or network of proxies that say where a request comes from; repeatable",
    )
    add(
        "--peer",
        action="append",
        metavar="NAME=RAFT_ADDR,HTTP_URL",
        help="a member of the initial group; repeat for each, this node included",
    )
    add(
        "--join",
        action="append",
        metavar="URL",
        help="join the cluster of this member; repeat for more. Needed once: the disk remembers",
    )
    add(
        "--join-token-file",
        metavar="FILE",
        help="what `croncord cluster join-token` printed; or in CRONCORD_JOIN_TOKEN",
    )
    add(
        "--secret-file",
        metavar="FILE",
        help="the cluster secret, the same on every node; without it "
        "a node makes one in its data directory, or gets it when it joins",
    )
    add(
        "--accept-secret-file",
        metavar="FILE",
        help="a second cluster secret that others may use, while the secret is being changed",
    )
    add("--tls-cert", metavar="FILE", help="this node's certificate; HTTP becomes HTTPS")
    add("--tls-key", metavar="FILE", help="its key, readable by its owner only")
    add("--tls-ca", metavar="FILE", help="the authority that signed all nodes' certificates")
    add(
        "--tls-mode",
        choices=["require", "allow"],
        help="allow: others may still speak without TLS, while a cluster moves to it; "
        "default require",
    )
    add(
        "--bootstrap-token-file",
        metavar="FILE",
        help="on the very first start its content becomes an admin API token",
    )
    add(
        "--role",
        choices=get_args(NodeRole),
        help="default auto; a worker only runs jobs, and needs no address that others can reach",
    )
    add("--label", action="append", metavar="KEY=VALUE", help="for targets of jobs; repeatable")
    add(
        "--output-bytes",
        type=int,
        metavar="N",
        help="room for the output of runs on this node's disk; default: half of the file system",
    )
    add(
        "--notify-command",
        action="append",
        metavar="NAME=PATH",
        help="a program that notices may be given to on this node; repeatable",
    )
    _add_oidc_options(parser)
    add("--max-runs", type=int, metavar="N", help="runs at once on this node; 0 is no limit")
    add("--log-level", choices=["debug", "info", "warning", "error"], help="default info")
    add("--log-format", choices=["text", "json"], help="default text")
    add(
        "--check-config",
        action="store_true",
        help="start nothing, say whether a node could start, or be restarted, with these settings: "
        "looks at the files they name, the data directory and the ports",
    )
    add("--json", action="store_true", help="with --check-config: print JSON, for programs")
    add(
        service_unit.OPTION,
        action="store_true",
        help="start nothing, print a systemd unit that runs this command line here and as this user",
    )


def _add_oidc_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("signing in with OpenID Connect").add_argument
    add("--oidc-issuer", metavar="URL", help="the provider, as it names itself")
    add("--oidc-client-id", metavar="ID", help="what the provider calls this cluster")
    add("--oidc-client-secret-file", metavar="FILE", help="its secret there, if it has one")
    add("--oidc-name", metavar="NAME", help="what people call the provider; default: its host")
    add(
        "--oidc-scope",
        action="append",
        metavar="SCOPE",
        help="what to ask for; repeatable; default openid, profile and email",
    )
    add(
        "--oidc-name-claim",
        metavar="CLAIM",
        help="which claim is the user's name; default preferred_username, else email",
    )
    add("--oidc-groups-claim", metavar="CLAIM", help="which one has their groups; default groups")
    add(
        "--oidc-group",
        action="append",
        metavar="GROUP=ROLE[:TAG,…]",
        help="what a group may do, by choice only to jobs with those tags; repeatable",
    )
    add(
        "--oidc-default-role",
        choices=["none", *get_args(Role)],
        help="role of everybody who signs in there; default none: only those groups come in",
    )


def read_settings(args: argparse.Namespace) -> Settings:
    """Merge flags, environment and file. Raises ConfigError."""
    flags = {name: getattr(args, name, None) for name in Settings.__struct_fields__}
    return load_settings(flags, os.environ, args.config, place_of=place_of)


def _serve(args: argparse.Namespace) -> int:
    if args.print_unit:
        read_settings(args)
        say(service_unit.unit_of(sys.argv[1:], os.environ))
        return 0
    if args.check_config:
        return _check_config(args)
    run_node = partial(_run_node, args)
    return start_as_child(run_node) if os.getpid() == 1 else run_node()


def _run_node(args: argparse.Namespace) -> int:
    faulthandler.enable()  # a watchdog ends a stuck process by SIGABRT: where was it stuck?
    try:
        settings = read_settings(args)
    except ConfigError as error:
        _tell(error)
        return service_unit.WRONG_SETTINGS
    configure_log(settings.log_level, settings.log_format)
    raise_open_files()
    at_once = partial(print, flush=True)  # also where standard output is a file or a journal
    standing = DataDir(settings.data_dir)
    environment, was_worker = dict(os.environ), standing.is_workers
    try:
        run = _node_of(settings, standing)
        gc.freeze()  # the program stays: to look through it for garbage holds up every request
        gc.set_threshold(_OBJECTS_BETWEEN_COLLECTIONS)
        status = asyncio.run(run(settings, say=at_once, reread=partial(read_settings, args)))
        if standing.is_workers != was_worker and standing.record().cluster_id:
            start_anew(environment)  # in its new role
    except CronCordError as error:
        status = _tell(error)
    if status == NodeRemoved.exit_code:
        # systemd takes an end before this for a failed start, also with a status of success.
        ServiceManager.from_environment(environment, os.getpid()).ready()
    return status


def _node_of(settings: Settings, standing: DataDir) -> Callable[..., Coroutine[Any, Any, int]]:
    """Return what runs a member or a worker, loading no more than that takes.

    One that is given the other role begins in the one that it has, and changes when it can.
    """
    if standing.is_workers or (settings.role == "worker" and not standing.has_journal):
        from croncord.daemon.worker import serve_worker  # noqa: PLC0415  # see above

        return serve_worker
    from croncord.daemon.daemon import serve  # noqa: PLC0415  # likewise

    return serve


def _check_config(args: argparse.Namespace) -> int:
    from croncord.daemon.config_check import obstacles  # noqa: PLC0415  # not for workers

    try:
        found = obstacles(read_settings(args))
    except ConfigError as error:
        found = [error]
    if args.json:
        told = [{"message": each.message, "hint": each.hint} for each in found]
        say_json({"can_start": not found, "errors": told})
    elif not found:
        say("A node can start with these settings.")
    else:
        for each in found:
            report(each)
    return service_unit.WRONG_SETTINGS if found else 0


def _tell(error: CronCordError) -> int:
    """Say why the node does not run, to the journal as an error; returns the exit status."""
    if is_journal(2, os.environ):
        sys.stderr.write("<3>")
    return report(error)
