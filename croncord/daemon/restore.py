"""`croncord cluster restore`: a new cluster begins with the state of a backup.

The first node of the new cluster is made from the file, while it does not run; the others join it with
empty disks. Nothing of the file is launched: see `croncord.state.restoring`.
"""

import argparse
import asyncio
import os
import secrets
from datetime import datetime
from pathlib import Path
from typing import Any

from croncord.cli.backup import described, say_backup
from croncord.cli.output import note, say, say_json
from croncord.cli.parser import Verbs
from croncord.cli.progress import Progress
from croncord.cli.words import plural
from croncord.clock import SystemClock, to_milliseconds
from croncord.config import Settings, load_settings, read_secret
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.data_dir import RESTORING, DataDir, place_of
from croncord.daemon.unpack import Unpacking, check_backup, clean, used_parts
from croncord.domain.audit import AuditEntry
from croncord.domain.backup_format import BackupReader, Header
from croncord.domain.model import Node
from croncord.errors import ConfigError, Conflict
from croncord.logs.job_limits import Keep
from croncord.node.vault import SecretVault
from croncord.raft.installing import install
from croncord.state.restoring import BY, Beginning, Restoring
from croncord.state.sealed_values import SealedValue, put_sealed, sealed_values
from croncord.state.state import ClusterState

_EXAMPLE = """examples:
  croncord cluster restore croncord.backup --dry-run
      verify the backup and show its contents without changing anything
  croncord cluster restore croncord.backup --config /etc/croncord/croncord.toml
      restore on only ONE stopped node with an empty data directory; then start that node, followed
      by the other nodes, also with empty data directories

Runs that were scheduled between the backup and the restore are recorded as skipped and do not
start. Runs that were active at the time of the backup are marked as lost or skipped. All users
must sign in again. API tokens stay valid.

Never run the old cluster and the restored cluster at the same time: both would run the same jobs."""


def add_restore(verbs: Verbs[Any]) -> None:
    """Add the verb `restore`."""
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
    add(
        "--config",
        type=Path,
        metavar="FILE",
        help="TOML configuration file, same as in `croncord serve`",
    )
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
        help="file with the old cluster secret, if it differs from the new cluster secret; the job secrets in the "
        "backup are then re-encrypted with the new cluster secret",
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
        help="restore the cluster paused: no runs start until `croncord cluster resume`",
    )
    add("--json", action="store_true", help="print the result as JSON")


def restore(args: argparse.Namespace) -> int:
    """Check all of the file, then make the node. Raises ConfigError, Conflict, StoreError."""
    with Progress("backup") as progress:
        state, reader = check_backup(args.file, progress.tell)
    header = reader.header
    assert header is not None, "a file with an end has a header"
    if args.dry_run:
        _say_found(args, header, reader)
        return 0
    settings = _settings(args)
    with prepare_data_dir(settings.data_dir):
        if (settings.data_dir / RESTORING).exists():
            clean(settings.data_dir)
        used = used_parts(settings.data_dir)
        if used:
            raise Conflict(
                f"the data directory {settings.data_dir} is not empty: it contains {', '.join(used)}",
                hint="A restore needs an empty data directory. Stop the node and move this directory away.",
            )
        sealed = _with_readable_secrets(args, settings, state)
        (settings.data_dir / RESTORING).touch(mode=0o600)
        try:
            done = asyncio.run(_make(args, settings, state, header))
        except BaseException:
            clean(settings.data_dir)
            raise
        (settings.data_dir / RESTORING).unlink()
    if args.json:
        say_json({**described(header, reader), **done, "secrets_readable": sealed})
    else:
        _say_done(settings, header, reader, done)
    return 0


def _settings(args: argparse.Namespace) -> Settings:
    names = ("data_dir", "name", "http", "raft", "peer", "secret_file")
    return load_settings(
        {name: getattr(args, name) for name in names}, os.environ, args.config, place_of=place_of
    )


def _with_readable_secrets(
    args: argparse.Namespace, settings: Settings, state: ClusterState
) -> bool:
    """Seal the secrets with the new cluster's key where that is another one.

    Raises ConfigError when they cannot be opened; the secret of the new cluster is made only then.
    """
    standing = DataDir(settings.data_dir)
    known = read_secret(settings.secret_file) if settings.secret_file else standing.secret()
    old = SecretVault(read_secret(args.old_secret_file)) if args.old_secret_file else None
    own = SecretVault(known) if known else None
    readable = {vault.key_id for vault in (old, own) if vault is not None}
    closed = [secret.name for secret in state.secrets.values() if secret.key_id not in readable]
    if closed and not args.without_secrets:
        given = "the one you specified does not match" if known else "you did not specify it"
        raise ConfigError(
            f"cannot decrypt {plural(len(closed), 'secret')} in the backup ({', '.join(closed[:5])}): the old "
            f"cluster's secret is required, and {given}",
            hint="Pass the old cluster's secret with --secret-file (or put it in DATA_DIR/cluster.secret, mode "
            "0600). If the new cluster uses a different secret, pass the old one with --old-secret-file. If the "
            "old secret is lost, use --without-secrets to restore everything else.",
        )
    own = own or SecretVault(standing.make_secret())
    if old is not None and old.key_id != own.key_id:
        _reseal(state, old, own)
    return not closed


def _reseal(state: ClusterState, old: SecretVault, own: SecretVault) -> None:
    """Seal anew what the old key opens; anything else has to be set again."""
    for name, sealed, key_id in list(sealed_values(state)):
        if key_id == old.key_id:
            again = own.seal(name, old.open(name, sealed))
            put_sealed(state, SealedValue(name, again, own.key_id))


async def _make(
    args: argparse.Namespace, settings: Settings, state: ClusterState, header: Header
) -> dict[str, Any]:
    unpacking = Unpacking(settings.data_dir, settings.name, output_bytes=settings.output_bytes)
    await unpacking.open()
    try:
        with Progress("restore") as progress:
            await unpacking.unpack(args.file, progress.tell)
        now = to_milliseconds(SystemClock().now())
        beginning = Beginning(
            at=now,
            backup_at=header.at,
            cluster_id=secrets.token_hex(8),
            session_key=secrets.token_bytes(32),
            nodes=tuple(_nodes(settings, now)),
            rows_per_job=Keep().runs_per_job,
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
    """Return the machines that may come in: this one first."""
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


def _say_found(args: argparse.Namespace, header: Header, reader: BackupReader) -> None:
    if args.json:
        say_json({"file": str(args.file), **described(header, reader)})
        return
    say(f"The backup {args.file} is intact. Nothing was changed.")
    say_backup(header, reader)


def _say_done(
    settings: Settings, header: Header, reader: BackupReader, done: dict[str, Any]
) -> None:
    say(
        f"Restored the backup to {settings.data_dir} as {settings.name}, the first node of a new cluster."
    )
    say_backup(header, reader)
    say(
        f"Marked {plural(done['lost'], 'running run')} as lost and "
        f"{plural(done['not_launched'], 'queued run')} as skipped. Also skipped "
        f"{plural(done['skipped'], 'run')} scheduled between the backup and now."
    )
    others = [peer.name for peer in settings.peers if peer.name != settings.name]
    join = ", ".join(others) if others else "the other nodes (see `croncord cluster join-token`)"
    note(f"Start {settings.name} normally. Then start {join} with empty data directories.")
    if done["removed_workers"]:
        note(
            f"The backup's {plural(done['removed_workers'], 'worker')} must join again, with an empty data "
            "directory and a new join token. Old worker keys and join tokens are no longer valid."
        )
