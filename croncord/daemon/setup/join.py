"""`croncord join`: add this host to a cluster as a member or a worker.

The cluster admits the node before anything on this host changes, so a wrong token does no harm.
"""

import argparse
import asyncio
import os
import secrets
import sys
import tempfile
from pathlib import Path
from typing import Any, Final, get_args

from croncord.cli.output import note
from croncord.cli.parser import Nouns, choose_common_options
from croncord.clock import SystemClock
from croncord.config.local_files import read_key_file
from croncord.config.settings import Settings
from croncord.daemon.cluster_entry import JoinDefaults, ask_to_join, store_answer
from croncord.daemon.data_dir import ClusterRecord
from croncord.daemon.joining import cluster_id_at
from croncord.daemon.renewal import node_tls
from croncord.daemon.setup import systemd_service
from croncord.daemon.setup.adopted_entries import about_missing_entries
from croncord.daemon.setup.config_edit import Changes
from croncord.daemon.setup.host import (
    CERTIFICATE_FILES,
    HostSetup,
    add_setup_options,
    tls_kind,
)
from croncord.domain.health import BEFORE_HEALTH
from croncord.domain.node_model import NodeRole
from croncord.errors import ConfigError, Conflict, CronCordError, NodeRemoved, Unreachable
from croncord.features.secrets.operations import LIST_SECRETS
from croncord.net.addresses import HTTP_PORT, with_scheme
from croncord.operations import Input
from croncord.operations.auth import LIST_USERS, PageQuery
from croncord.operations.jobs import LIST_JOBS, JobsQuery
from croncord.operations.nodes import LIST_NODES, NodesQuery
from croncord.protocol.join import JoinAnswer
from croncord.raft.invitation import id_of_token, pinned_ca

ADMISSION_SECONDS: Final = 60
_CLUSTER_SPECIFIC_SETTINGS: Final = (
    "peer",
    "secret_file",
    "accept_secret_file",
    "bootstrap_token_file",
    "join_token",
    "join_token_file",
    "tls_auto",
    "tls_ca_key",
)
_EXAMPLES = """examples:
  croncord join https://10.0.0.1:8470 --token join_…
      `croncord cluster join-token` on a member prints this command
  croncord join https://10.0.0.1:8470 --token-file token --label rack=a
      keep the token out of the process list, and label the node
  croncord join https://10.0.0.1:8470 --token join_… --replace-data
      join although this host has run alone or in another cluster

Run the command as root. It writes the configuration, obtains the credentials, starts the service
and waits until the node is ready. It is safe to repeat."""


def add_parser(nouns: Nouns[Any]) -> None:
    parser = nouns.add_parser(
        "join",
        help="add this host to a cluster and start the service",
        description="Add this host to a cluster as a member or a worker, and start the service.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(handler=join)
    add = parser.add_argument
    add("urls", nargs="*", metavar="URL", help="URL of a member; several are tried in order")
    token = parser.add_mutually_exclusive_group().add_argument
    token(
        "--token",
        default=argparse.SUPPRESS,
        help="token from `croncord cluster join-token` (default: $CRONCORD_JOIN_TOKEN)",
    )
    token(
        "--token-file", type=Path, metavar="FILE", help="file with the token; - is standard input"
    )
    add(
        "--role",
        choices=get_args(NodeRole),
        help="role of this node (default: that of the token, or of the node that it replaces)",
    )
    add(
        "--replace-data",
        action="store_true",
        help="move the existing data of this host to DATA_DIR/replaced-TIME and join again; the runs of "
        "its autonomous jobs stay, and are reported",
    )
    add_setup_options(parser)
    choose_common_options(
        parser, "--token --token-file --name --label --role --run-as --replace-data --json"
    )


def join(args: argparse.Namespace) -> int:
    """Join unless this host already has, and start the node. Raises CronCordError.

    On a host that has joined this cluster, it starts the service and does not use the token.
    """
    urls = _urls(args.urls)
    token = _token(args)
    token_id = id_of_token(token)
    host = HostSetup(args)
    changes = host.requested_changes() | ({"role": args.role} if args.role else {})
    in_cluster = _is_in_cluster(host, urls)
    is_repetition = host.node_dir.record().join_token_id == token_id
    had_joined = in_cluster and (is_repetition or not args.replace_data)
    if had_joined:
        _keep_node(host, changes, urls)
        if not is_repetition:
            note(
                "The token was not used. If this node was removed from the cluster or its data is "
                "damaged, stop it and add --replace-data."
            )
        _report(host, host.start(), None)
        return 0
    if not args.replace_data:
        _check_nothing_is_lost(host)
    elif in_cluster:
        _check_is_not_another_node(host, args.name)
    answer = _join_and_store(host, _joining_changes(host, urls, token) | changes, token)
    _report(host, host.start(), answer)
    return 0


def _token(args: argparse.Namespace) -> str:
    if args.token_file == Path("-"):
        token = sys.stdin.read()
    elif args.token_file:
        token = read_key_file(args.token_file, "token_file")
    else:
        token = getattr(args, "token", None) or os.environ.get("CRONCORD_JOIN_TOKEN", "")
    if not token.strip():
        raise ConfigError(
            "no join token was given",
            hint="Run `croncord cluster join-token` on a member, and pass the token with --token.",
        )
    return token.strip()


def _urls(given: list[str]) -> list[str]:
    if not given or not all(url.startswith(("http://", "https://")) for url in given):
        # The error does not echo the argument, because it could be the token.
        raise ConfigError(
            "expected the URL of a member, which starts with https:// or http://",
            hint="`croncord cluster join-token --format join` on a member prints the whole command, "
            f"such as: croncord join https://10.0.0.1:{HTTP_PORT} --token join_…",
        )
    return [url.rstrip("/") for url in given]


def _is_in_cluster(host: HostSetup, urls: list[str]) -> bool:
    """Return whether the data directory belongs to the cluster at those URLs."""
    cluster_id = asyncio.run(cluster_id_at(urls))
    record = host.node_dir.record()
    if record.joins_anew and not host.node_dir.has_journal:  # such as a deregistered worker
        return False
    return cluster_id == record.cluster_id if cluster_id else bool({*urls} & {*record.urls})


def _keep_node(host: HostSetup, changes: Changes, urls: list[str]) -> None:
    """Apply the options to a node that has joined. Raises Conflict if they alter its role or TLS."""
    is_worker = host.node_dir.is_worker_dir
    role = changes.pop("role", "auto")
    if role != "auto" and (role == "worker") != is_worker:
        raise Conflict(
            f"this host is already a {'worker' if is_worker else 'member'} of the cluster",
            hint="Check that you are on the right host. To convert the node, see /docs/operate/workers in the manual.",
        )
    if not is_worker:
        changes = host.keeping_tls(changes)
    if not host.present:
        changes["join"] = urls
    host.settings_with(changes)
    host.save(changes)


def _check_nothing_is_lost(host: HostSetup) -> None:
    """Raise Conflict if the data directory holds something that the user may want to keep.

    The data of a removed node is moved aside without `--replace-data`. So is that of a node that runs
    alone and has no jobs, users or secrets.
    """
    try:
        host.node_dir.check_not_removed()
    except NodeRemoved:
        return
    record = host.node_dir.record()
    if not host.node_dir.has_journal and record.role is None:
        return
    if record.urls:
        raise Conflict(
            f"this host belongs to another cluster, {record.cluster_id} at {record.urls[0]}",
            hint="If that cluster still runs, remove this node from it first. To join as a new node, "
            "for example after a restore, add --replace-data. The old data is moved aside, not deleted.",
        )
    if contents := asyncio.run(_contents(host)):
        raise Conflict(
            f"this host has already run as a cluster of its own, {contents}",
            hint="Clusters cannot be merged. To keep the jobs, run `croncord job export` here and "
            "`croncord job apply` in the other cluster. Then add --replace-data, which moves the old "
            "data aside. To make this host the first member instead, run `croncord cluster init`.",
        )


def _check_is_not_another_node(host: HostSetup, name: str | None) -> None:
    """Raise Conflict if the printed command for one node is run on the host of another."""
    if not (name and host.is_running and systemd_service.is_ready()):
        return
    own = host.node_dir.place().identity.name
    if name != own:
        raise Conflict(
            f"this host runs {own}, a working node of the cluster, and not {name}",
            hint=f"Run the command on the host of {name}. To give up {own}, first run "
            "`systemctl stop croncord`.",
        )


async def _contents(host: HostSetup) -> str:
    """Return why a single-member cluster counts as used; empty if it is unused."""
    unknown = "and it is not running, so its contents cannot be checked"
    if not host.is_running:
        return unknown
    try:
        client = host.local_client()
        contents = {
            "jobs": (await client.call(LIST_JOBS, JobsQuery())).value.items,
            "users": (await client.call(LIST_USERS, PageQuery())).value.items,
            "secrets": (await client.call(LIST_SECRETS, Input())).value.items,
            "other nodes": (await client.call(LIST_NODES, NodesQuery())).value.items[1:],
        }
    except CronCordError as error:
        return f"and its contents cannot be checked ({error.message})"
    used = [name for name, items in contents.items() if items]
    return f"and it has {' and '.join(used)}" if used else ""


def _joining_changes(host: HostSetup, urls: list[str], token: str) -> Changes:
    """Return the settings for joining, without those that belonged to an earlier cluster."""
    changes: Changes = dict.fromkeys(_CLUSTER_SPECIFIC_SETTINGS) | {"join": urls}
    without_tls = dict.fromkeys(("tls_mode", *CERTIFICATE_FILES))
    if host.node_dir.was_used:
        changes["tls_ca"] = None
        if host.present.get("role") == "worker":
            changes["role"] = None
        if urls[0].startswith("http:") and tls_kind(host.present) != "no TLS":
            changes |= without_tls
            if advertised := host.present.get("advertise_http"):
                changes["advertise_http"] = with_scheme(advertised, "http")
    if pinned_ca(token):
        return changes | without_tls | {"tls_auto": True, "no_tls": None}
    return changes | {"tls_host": None}


def _join_and_store(host: HostSetup, changes: Changes, token: str) -> JoinAnswer:
    # The name and addresses in the existing data directory must not become defaults.
    empty = host.data_dir / secrets.token_hex(8)
    settings = host.settings_with(changes | {"join_token": token}, data_dir=empty)
    host.check_can_save()
    defaults = JoinDefaults(
        has_no_role=not (host.present | changes).get("role"),
        was_worker=host.present.get("role") == "worker",
    )
    answer = asyncio.run(_request_admission(settings, defaults))
    is_worker = answer.role == "worker"
    if is_worker:
        changes["role"] = "worker"
    else:
        _check_certificate(settings, answer)
    if answer.is_ephemeral:
        changes["join_token"] = token
    host.save(changes)
    with host.stopped_node():
        if host.node_dir.was_used:
            target = host.node_dir.move_aside(SystemClock().now())
            note(f"Moved the previous data to {target}. Delete it when you no longer need it.")
        store_answer(
            settings,
            host.node_dir,
            answer,
            token_id=id_of_token(token),
            awaits_first_start=not is_worker,
        )
    return answer


def _check_certificate(settings: Settings, answer: JoinAnswer) -> None:
    """Raise ConfigError if the CA in the join response did not sign this node's certificate."""
    if settings.tls_cert is None or not answer.certificate_authority:
        return
    with tempfile.TemporaryDirectory() as directory:
        ca = Path(directory, "cluster-ca.pem")
        ca.write_text(answer.certificate_authority, encoding="ascii")
        try:
            node_tls(settings, SystemClock(), received_ca_file=ca)
        except ConfigError as error:
            raise ConfigError(
                error.message.replace(str(ca), "the cluster"),
                hint=f"Get a certificate from the cluster's CA. The cluster now lists {settings.name} as "
                f"joining, so create the next token with --name {settings.name}.",
            ) from None


async def _request_admission(settings: Settings, defaults: JoinDefaults) -> JoinAnswer:
    try:
        async with asyncio.timeout(ADMISSION_SECONDS):
            return await ask_to_join(
                settings, ClusterRecord(), SystemClock(), None, defaults=defaults
            )
    except TimeoutError:
        raise Unreachable(
            f"the cluster did not admit this node within {ADMISSION_SECONDS} s",
            hint="Check `croncord cluster status` on a member, then run this command again.",
        ) from None


def _report(host: HostSetup, status: str, answer: JoinAnswer | None) -> None:
    """Print the result. There is no `answer` if the node had already joined."""
    had_joined = answer is None
    settings = host.settings_with({})
    record = host.node_dir.record()
    role = "worker" if host.node_dir.is_worker_dir else "member"
    verb = "had already joined" if had_joined else "joined"
    lines = [f"{settings.name} {verb} cluster {record.cluster_id} as a {role}."]
    if status:
        # The cluster's health is not settled yet: it may still count this node as joining.
        lines.append(f"Status: {status.partition(BEFORE_HEALTH)[0]}")
    result = {
        "name": settings.name,
        "cluster_id": record.cluster_id,
        "role": role,
        "had_joined": had_joined,
    }
    adopted = answer.adopted_entries if answer else 0
    if missing := about_missing_entries(settings.name, adopted):
        host.report(result, [*lines, missing], "Next, restore them, and run: croncord doctor")
    else:
        host.report(result, lines, "Next, check the cluster on a member: croncord status")
