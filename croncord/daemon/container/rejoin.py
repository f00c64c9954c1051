"""`croncord cluster rejoin`: `croncord join --replace-data` for members that have a peer list.

It needs no token, no service and no running cluster, so it works between two starts of a container.
"""

import argparse
import os
from pathlib import Path
from typing import Any

from croncord.cli.output import echo
from croncord.cli.parser import Verbs
from croncord.clock import SystemClock
from croncord.config.loading import load_settings
from croncord.config.node_identity import no_stored_identity
from croncord.config.settings import Settings
from croncord.daemon.cluster_entry import identity_of
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.disk_space import explaining_file_errors
from croncord.daemon.recovery.restore_plan import SETTING_OPTIONS
from croncord.daemon.setup.stopped_node import CONFIG_HELP, config_file, editing
from croncord.errors import ConfigError, Conflict
from croncord.raft.membership import voters_of

_EXAMPLE = """example:
  croncord cluster rejoin n1

The member needs a `peer` list, as in the Helm chart and the Compose file. On other nodes, use
`croncord join --replace-data`.

On MEMBER itself, the command changes nothing. It fails unless that member is the only voter, as it
is after `cluster restore` or `cluster recover`."""


def add_rejoin(verbs: Verbs[Any]) -> None:
    verb = verbs.add_parser(
        "rejoin",
        help="replace this member's data with that of a peer (run on a stopped node)",
        description="Move the data of this stopped member to DATA_DIR/replaced-TIME.\n"
        "At its next start, it waits for MEMBER and joins that member's cluster.",
        epilog=_EXAMPLE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=rejoin)
    add = verb.add_argument
    add("member", metavar="MEMBER", help="name of the peer that keeps its data")
    add("--config", type=Path, metavar="FILE", help=CONFIG_HELP)
    same = "same as in `croncord serve`"
    add("--data-dir", metavar="DIR", help=f"data directory, {same}")
    add("--name", help=f"name of this node, {same} (default: the host name)")
    add("--http", metavar="HOST:PORT", help=f"HTTP listen address, {same}")
    add("--raft", metavar="HOST:PORT", help=f"Raft listen address, {same}")
    add(
        "--peer",
        action="append",
        metavar="NAME=RAFT_ADDR,HTTP_URL",
        help=f"member, {same}; repeatable",
    )
    add("--secret-file", metavar="FILE", help=f"file with the cluster secret, {same}")


def rejoin(args: argparse.Namespace) -> int:
    """Replace the data with a record of whom to join. Raises ConfigError, Conflict, StoreError."""
    config = config_file(args.config, args.data_dir, os.environ)
    flags = {name: getattr(args, name) for name in SETTING_OPTIONS}
    # The stored identity may be damaged.
    settings = load_settings(flags, os.environ, config, place_of=no_stored_identity)
    peers = {peer.name: peer for peer in settings.peers}
    if args.member not in peers:
        if peers:
            hint = f"Choose one of {', '.join(peers)}."
        else:
            hint = "Pass the node's --config or --peer. Without peers, use `croncord join --replace-data`."
        raise ConfigError(
            f"{args.member!r} is not in this node's `peer` list; nothing was changed", hint=hint
        )
    peer = peers[args.member]
    node_dir = DataDir(settings.data_dir)
    with explaining_file_errors(settings.data_dir), editing(settings.data_dir):
        if peer.name == settings.name:
            _check_is_only_voter(settings, node_dir)
            echo(f"{peer.name} keeps its data.")
            return 0
        secret = node_dir.secret()  # `secret_file` may name this file
        moved_to = node_dir.move_aside(SystemClock().now())
        if secret:
            node_dir.store_cluster_secret(secret)
        node_dir.store_cluster_record(
            ClusterRecord(members={peer.name: peer.raft}, urls=(peer.http,), joins_anew=True)
        )
        node_dir.store_identity(identity_of(settings))
    echo(f"{settings.name} joins {peer.name} at its next start. Moved its data to {moved_to}.")
    return 0


def _check_is_only_voter(settings: Settings, node_dir: DataDir) -> None:
    node_dir.check_not_removed()
    if not node_dir.has_journal or list(voters_of(settings.data_dir)) != [settings.name]:
        raise Conflict(
            f"{settings.name} is not the only voter of a cluster, so the others cannot rejoin it; nothing was changed",
            hint=f"First run `croncord cluster restore` or `croncord cluster recover` on {settings.name}.",
        )
