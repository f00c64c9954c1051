"""`croncord cluster restore`: create a new cluster from a backup.

The first node is restored while it is stopped; the others join it with empty data directories. No
run from the backup is started; see `Restoring`.
"""

import argparse
import asyncio
import json
import os
import secrets
import shlex
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import msgspec

from croncord.cli.format import plural, printable
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Verbs
from croncord.cli.progress import Progress
from croncord.clock import SystemClock, to_milliseconds
from croncord.config.data_files import RESTORING
from croncord.config.loading import load_settings
from croncord.config.settings import Settings, read_secret
from croncord.daemon.auto_tls import store_ca
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.unpack import Unpacking, check_backup, clean, open_backup, used_parts
from croncord.daemon.setup.ownership import checked_place_of, service_user
from croncord.daemon.setup.stopped_node import CONFIG_HELP, config_file, editing
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.backup_format import CA_SECRET_NAME, BackupReader, Header
from croncord.domain.node_model import Node
from croncord.domain.retention import RetentionLimits
from croncord.domain.workers import WORKER_KEY_SEAL
from croncord.errors import ConfigError, Conflict, ScheduleError, StoreError
from croncord.features.backups.cli import described, print_backup
from croncord.node.vault import SecretVault
from croncord.raft.installing import install
from croncord.schedule import check_schedule, zone_info, zone_names
from croncord.state.restoring import BY, RestoreParameters, Restoring
from croncord.state.secrets import SealedValue, put_sealed, sealed_values
from croncord.state.state import ClusterState

_EXAMPLE = """examples:
  croncord cluster restore croncord.backup --dry-run
      verify the backup and show its contents without changing anything
  croncord cluster restore croncord.backup --old-secret-file cluster.secret
      restore on only ONE stopped node with an empty data directory; the command prints how to start
      that node and how to add the others

If you run the command as root, it creates all files as the user that runs the node.

Runs that were scheduled between the backup and the restore are recorded as skipped and do not
start. Runs that were active at the time of the backup are marked as lost or skipped. All users
must sign in again. API tokens stay valid.

Never run the old cluster and the restored cluster at the same time: both would run the same jobs."""


def add_restore(verbs: Verbs[Any]) -> None:
    verb = verbs.add_parser(
        "restore",
        help="restore a backup into a new cluster (run on a stopped node with an empty data directory)",
        description="Create the first node of a new cluster from a backup.",
        epilog=_EXAMPLE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=restore)
    add = verb.add_argument
    add("file", type=Path, metavar="FILE", help="backup file created by `cluster backup`")
    add(
        "--dry-run",
        action="store_true",
        help="verify the backup and show its contents without restoring",
    )
    add("--config", type=Path, metavar="FILE", help=CONFIG_HELP)
    add("--data-dir", metavar="DIR", help="data directory, same as in `croncord serve`")
    add("--name", help="name of this node, same as in `croncord serve` (default: the host name)")
    add("--http", metavar="HOST:PORT", help="HTTP listen address, same as in `croncord serve`")
    add("--raft", metavar="HOST:PORT", help="Raft listen address, same as in `croncord serve`")
    add(
        "--peer",
        action="append",
        metavar="NAME=RAFT_ADDR,HTTP_URL",
        help="initial member of the new cluster, same as in `croncord serve`; repeatable",
    )
    add(
        "--secret-file",
        metavar="FILE",
        help="file with the new cluster's secret, same as in `croncord serve`",
    )
    add(
        "--old-secret-file",
        type=Path,
        metavar="FILE",
        help="file with the old cluster secret; it is copied to the data directory, unless this node has a "
        "secret, with which the job secrets in the backup are then re-encrypted",
    )
    add(
        "--new-secret",
        action="store_true",
        help="with --old-secret-file, generate a new cluster secret instead of copying the old one",
    )
    add(
        "--without-secrets",
        action="store_true",
        help="restore even though the old cluster secret is lost; the job secrets in the backup cannot be decrypted, "
        "so you must set them again",
    )
    add(
        "--catch-up",
        action="store_true",
        help="treat runs scheduled since the backup as missed runs and apply each job's misfire policy; this may "
        "repeat runs that the old cluster already started",
    )
    add(
        "--paused",
        action="store_true",
        help="restore the cluster paused: skip scheduled runs until `croncord cluster resume`",
    )
    add("--json", action="store_true", help="print the result as JSON")


def restore(args: argparse.Namespace) -> int:
    """Verify the whole backup, then create the node. Raises ConfigError, Conflict, StoreError."""
    with Progress("backup") as progress:
        state, reader = check_backup(args.file, progress.tell)
    header = reader.header
    assert header is not None, "a file with an end has a header"
    if args.dry_run:
        _print_dry_run(args, header, reader)
        return 0
    settings = _settings(args)
    given = _GivenSecrets(
        own=read_secret(settings.secret_file) if settings.secret_file else None,
        old=read_secret(args.old_secret_file, "--old-secret-file")
        if args.old_secret_file
        else None,
    )
    old_nodes = dict(state.nodes)
    _load_schedules(state)
    with open_backup(args.file) as file, editing(settings.data_dir):
        if (settings.data_dir / RESTORING).exists():
            clean(settings.data_dir)
        _check_empty(settings.data_dir)
        sealed = _with_readable_secrets(args, settings, state, given)
        node_dir = DataDir(settings.data_dir)
        keeps_old_secret = given.old is not None and given.old == (given.own or node_dir.secret())
        (settings.data_dir / RESTORING).touch(mode=0o600)
        try:
            done = asyncio.run(_make(args, file, settings, state, header))
        except BaseException:
            clean(settings.data_dir)
            raise
        keeps_ca = _restore_ca(header, node_dir, given.own or node_dir.make_secret())
        (settings.data_dir / RESTORING).unlink()
    absent = (node for name, node in old_nodes.items() if name not in state.nodes)
    done["join_token_commands"] = join_token_commands(absent)
    if args.json:
        print_json(
            {**described(header, reader), **done, "secrets_readable": sealed, "keeps_ca": keeps_ca}
        )
    else:
        _print_result(settings, header, reader, done)
        where = settings.secret_file or node_dir.secret_file
        note(
            f"The cluster keeps its old secret, in {where}."
            if keeps_old_secret
            else f"The cluster secret is in {where}. Store a copy separately from your backups."
        )
        if header.encrypted_ca:
            note(
                "The cluster keeps its CA, so clients can keep their CA certificate."
                if keeps_ca
                else "With its new secret the cluster gets a new CA. Give clients the new CA certificate."
            )
        _print_first_start(args, settings, old_nodes.get(settings.name))
        _print_other_nodes(settings, done)
    return 0


class _GivenSecrets(NamedTuple):
    """Cluster secrets from the user's files, which may be readable only by root."""

    own: bytes | None
    old: bytes | None


def _settings(args: argparse.Namespace) -> Settings:
    names = ("data_dir", "name", "http", "raft", "peer", "secret_file")
    flags = {name: getattr(args, name) for name in names}
    load = partial(
        load_settings,
        environment=os.environ,
        config_file=config_file(args.config, args.data_dir, os.environ),
        place_of=checked_place_of,
    )
    try:
        return load(flags)
    except ConfigError:
        # The settings may lack only the secret that the restore is about to store. Other errors recur.
        return msgspec.structs.replace(load(flags | {"secret_file": os.devnull}), secret_file=None)


def _check_empty(data_dir: Path) -> None:
    if used := used_parts(data_dir):
        move = shlex.join(["mv", "-T", str(data_dir), f"{data_dir}.old"])
        raise Conflict(
            f"the data directory {data_dir} is not empty: it contains {', '.join(used)}",
            hint=f"A restore needs an empty data directory. To replace this node's data, run `{move}` "
            "and restore again.",
        )


def _with_readable_secrets(
    args: argparse.Namespace, settings: Settings, state: ClusterState, given: _GivenSecrets
) -> bool:
    """Give the node a cluster secret, and re-encrypt the backup's values if it is not the old one.

    Raises ConfigError, before it stores a secret, if they cannot be decrypted.
    """
    node_dir = DataDir(settings.data_dir)
    own, old = given.own or node_dir.secret(), given.old
    if own and args.new_secret:
        raise ConfigError(
            f"--new-secret cannot replace the secret in {settings.secret_file or node_dir.secret_file}",
            hint="Put a new secret in that file, and omit --new-secret.",
        )
    readable = {SecretVault(secret).key_id for secret in (old, own) if secret}
    unreadable = [
        value.name
        for value in sealed_values(state)
        if value.key_id not in readable and not value.name.startswith(WORKER_KEY_SEAL)
    ]
    if unreadable and not args.without_secrets:
        cause = "the one you specified does not match" if readable else "you did not specify it"
        raise ConfigError(
            f"cannot decrypt {plural(len(unreadable), 'secret')} in the backup ({', '.join(unreadable[:5])}): the old "
            f"cluster's secret is required, and {cause}",
            hint="Pass your copy of the old cluster's secret (DATA_DIR/cluster.secret or the secret_file of any "
            "member) with --old-secret-file. If it is lost, use --without-secrets to restore everything else.",
        )
    if not own and old and not args.new_secret:
        node_dir.store_cluster_secret(old)
    own = own or node_dir.make_secret()
    if old and old != own:
        _reseal(state, SecretVault(old), SecretVault(own))
    return not unreadable


def _restore_ca(header: Header, node_dir: DataDir, secret: bytes) -> bool:
    """Store the backup's CA if the cluster keeps its secret: the old secret reveals the CA's key."""
    vault = SecretVault(secret)
    try:
        store_ca(node_dir, vault, vault.open(CA_SECRET_NAME, header.encrypted_ca))
    except StoreError:
        return False
    return True


def _reseal(state: ClusterState, old: SecretVault, own: SecretVault) -> None:
    """Re-encrypt the values that use the old key. The user must set any others again."""
    for name, sealed, key_id in list(sealed_values(state)):
        if key_id == old.key_id:
            again = own.seal(name, old.open(name, sealed))
            put_sealed(state, SealedValue(name, again, own.key_id))


async def _make(
    args: argparse.Namespace,
    file: BinaryIO,
    settings: Settings,
    state: ClusterState,
    header: Header,
) -> dict[str, Any]:
    unpacking = Unpacking(settings.data_dir, settings.name, output_bytes=settings.output_bytes)
    await unpacking.open()
    try:
        with Progress("restore") as progress:
            await unpacking.unpack(file, progress.tell)
        now = to_milliseconds(SystemClock().now())
        beginning = RestoreParameters(
            at=now,
            backup_at=header.at,
            cluster_id=secrets.token_hex(8),
            session_key=secrets.token_bytes(32),
            nodes=tuple(_nodes(settings, now)),
            rows_per_job=RetentionLimits().runs_per_job,
            catch_up=args.catch_up,
            paused=args.paused,
        )
        workers = sum(node.role == "worker" for node in state.nodes.values())
        restoring = Restoring(state, beginning, unpacking)
        entry = AuditEntry(
            index=header.index + 1,
            at=now,
            by=BY,
            address="",
            action="cluster.restore",
            subject="cluster",
        )
        await unpacking.transform(restoring, state, header, entry)
    finally:
        await unpacking.close()
    install(
        settings.data_dir,
        state,
        name=settings.name,
        address=settings.raft_address,
        index=header.index + 1,
        term=max(header.term, state.term) + 1,
    )
    return {
        "lost": restoring.lost,
        "not_launched": restoring.not_launched,
        "skipped": restoring.ticks,
        "removed_workers": workers,
        "restored_at": now,
    }


def _nodes(settings: Settings, now: datetime) -> list[Node]:
    """Return the nodes that may join the restored cluster, this one first."""
    known = {peer.name: (peer.http, peer.raft) for peer in settings.peers}
    own = {settings.name: (settings.http_url, settings.raft_address)}
    return [
        Node(
            name=name,
            http=http,
            raft=raft,
            role="auto",
            up=False,
            joining=True,
            joined_at=now,
            changed_at=now,
        )
        for name, (http, raft) in {**own, **known}.items()
    ]


def _load_schedules(state: ClusterState) -> None:
    """Load time zones and libraries that the owner of the data directory may be unable to read."""
    zones = {job.spec.timezone for job in state.jobs.values()}
    zones |= {calendar.spec.timezone for calendar in state.calendars.values()}
    for zone in zones.intersection(zone_names()):
        zone_info(zone)
    for expression in {it for job in state.jobs.values() for it in job.spec.schedule}:
        with suppress(ScheduleError):  # only the loading matters here
            check_schedule(expression, "UTC")


def _print_dry_run(args: argparse.Namespace, header: Header, reader: BackupReader) -> None:
    if args.json:
        print_json({"file": str(args.file), **described(header, reader)})
        return
    echo(f"The backup {args.file} is intact. Nothing was changed.")
    print_backup(header, reader)


def _print_result(
    settings: Settings, header: Header, reader: BackupReader, done: dict[str, Any]
) -> None:
    echo(
        f"Restored the backup to {settings.data_dir} as {settings.name}, the first node of a new cluster."
    )
    print_backup(header, reader)
    echo(
        f"Marked {plural(done['lost'], 'running run')} as lost and "
        f"{plural(done['not_launched'], 'queued run')} as skipped. Also skipped "
        f"{plural(done['skipped'], 'run')} scheduled between the backup and now."
    )


def _print_first_start(args: argparse.Namespace, settings: Settings, before: Node | None) -> None:
    """Print how to start the restored node; `before` is the node of that name in the backup."""
    if settings.peers or service_user(settings.data_dir) is None:
        note(
            f"Next, start {settings.name} with `croncord serve` or its service, with the same settings."
        )
    else:
        secret = ["--secret-file", args.secret_file] if args.secret_file else []
        note(f"Next, start {settings.name} as the first member:")
        note(f"  {shlex.join(['croncord', 'cluster', 'init', *secret])}")
    if before is None:
        note(f"The backup has no node named {settings.name}, so this node replaces none of them.")
    elif old_settings := own_settings(before):
        note(f"In the old cluster, {settings.name} had these settings: {printable(old_settings)}")


def _print_other_nodes(settings: Settings, done: dict[str, Any]) -> None:
    if peers := [peer.name for peer in settings.peers if peer.name != settings.name]:
        note(f"Then start {', '.join(peers)} with empty data directories.")
    if commands := done["join_token_commands"]:
        note("The other members and workers must join again. Create their tokens on this host:")
        for command in commands:
            note(f"  {printable(command)}")
        note(
            "Each prints the command to run on the node's host. Add --replace-data to `croncord join` on a host "
            "that still has its old data."
        )


def join_token_commands(nodes: Iterable[Node]) -> list[str]:
    """Return one shell line per node, members first. Identical ephemeral workers share one."""
    ordered = sorted(nodes, key=lambda node: (node.role == "worker", node.name))
    return list(dict.fromkeys(map(_command, ordered)))


def _command(node: Node) -> str:
    words = ["croncord", "cluster", "join-token"]
    if node.ephemeral_seconds:
        words += ["--reusable", "--ephemeral", f"{node.ephemeral_seconds}s"]
    else:
        words += ["--name", node.name]
    if node.role != "auto":
        words += ["--role", node.role]
    if node.role == "worker":
        for label in _labels(node):
            words += ["--label", label]
    for tag in node.only_for:
        words += ["--only-for", tag]
    settings = own_settings(node)
    return shlex.join(words) + (f"  # settings: {settings}" if settings else "")


def own_settings(node: Node) -> str:
    """Return the node's settings that a join token cannot provide, in TOML notation."""
    settings = {
        "label": _labels(node) if node.role != "worker" else [],
        "max_runs": node.max_runs,
    }
    found = [f"{name} = {json.dumps(value)}" for name, value in settings.items() if value]
    return "; ".join(found if node.runs_jobs else [*found, "run_jobs = false"])


def _labels(node: Node) -> list[str]:
    return [f"{key}={value}" for key, value in sorted(node.labels.items())]
