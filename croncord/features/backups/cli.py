"""`croncord cluster backup`: save the replicated state, optionally with history and logs."""

import argparse
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_fields, print_json
from croncord.cli.parser import Verbs, add_verb
from croncord.cli.progress import Progress
from croncord.client.http import Transport
from croncord.domain.backup_format import BackupReader, End, Header
from croncord.errors import ConfigError, Conflict
from croncord.features.backups.operations import BACK_UP, BackupOrder, BackupRequest
from croncord.operations.nodes import LIST_NODES, NodesQuery
from croncord.text.timestamps import iso_utc

_QUIET_SECONDS: Final = 300
"""The stream can stall while the node fetches logs from other nodes."""


def add_verbs(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "backup",
        connected(take_backup),
        "back up the cluster's replicated state (jobs, users, secrets, settings) to a file",
        example="croncord cluster backup croncord.backup\n"
        "croncord cluster backup --ledger --output --force /var/backups/croncord.backup",
    )
    verb.add_argument(
        "file", type=Path, metavar="FILE", help="backup file to write; only you can read it"
    )
    verb.add_argument(
        "--ledger", action="store_true", help="include the run history and the audit log"
    )
    verb.add_argument(
        "--output", action="store_true", help="include the logs of runs; implies --ledger"
    )
    verb.add_argument(
        "--local",
        action="store_true",
        help="back up the node's own copy, which needs no quorum but may lack the latest changes",
    )
    verb.add_argument("--force", action="store_true", help="overwrite FILE if it exists")


async def take_backup(client: Transport, args: argparse.Namespace) -> None:
    """Stream the backup to a temporary file, verify it, then rename it."""
    path: Path = args.file
    reader = BackupReader("the backup received from the node")
    size = 0
    order = BackupOrder(ledger=args.ledger or args.output, output=args.output, local=args.local)
    if order.output and not order.local:
        await _warn_of_missing_members(client)
    with _atomic_write(path, replace=args.force) as file, Progress("backup") as progress:
        async with client.stream(
            BACK_UP, BackupRequest(body=order), quiet_seconds=_QUIET_SECONDS
        ) as pieces:
            async for piece in pieces:
                for _frame in reader.feed(piece):
                    pass
                file.write(piece)
                size += len(piece)
                progress.tell(done_of(reader), fmt.size(size))
        end = reader.finish()
    if gaps := _gaps(end):
        note(
            f"warning: in this backup, {gaps}, because no member that responded has a complete copy. "
            "If a member is down, back up again when it is up."
        )
    header = reader.header
    assert header is not None, "a file with an end has a header"
    if args.json:
        print_json({"file": str(path), "bytes": size, **described(header, reader)})
        return
    echo(f"{path}: {fmt.size(size)}, verified.")
    print_backup(header, reader)


async def _warn_of_missing_members(client: Transport) -> None:
    nodes = (await client.call(LIST_NODES, NodesQuery())).value.items
    if down := [it.name for it in nodes if it.state == "down" and it.role != "worker"]:
        note(
            f"warning: logs that are stored only on members that are down ({', '.join(down)}) will "
            "be missing or incomplete in this backup. Back up again when all members are up."
        )


def _gaps(end: End) -> str:
    """Describe what the node could not read; empty if the backup has all logs."""
    counts = {"missing": end.missing_logs, "incomplete": end.partial_logs}
    return " and ".join(_gap(count, what) for what, count in counts.items() if count)


def _gap(count: int, what: str) -> str:
    if count == 1:
        return f"1 log or file archive is {what}"
    return f"{count} logs or file archives are {what}"


def done_of(reader: BackupReader) -> float | None:
    """Return the fraction of the backup read so far; None if the header has no estimate."""
    header = reader.header
    if header is None or not header.rows_expected:
        return None
    passes = 1 + header.output
    seen = reader.items.get("rows", 0)
    # Run records follow all logs. Log frames count the records that were scanned for them.
    scanned = header.rows_expected if seen else reader.items.get("output", 0)
    return (scanned * header.output + seen) / (passes * header.rows_expected)


def described(header: Header, reader: BackupReader) -> dict[str, Any]:
    """Return the JSON summary of a backup."""
    return {
        "format": header.format,
        "version": header.version,
        "cluster_id": header.cluster_id,
        "index": header.index,
        "term": header.term,
        "at": iso_utc(header.at),
        "node": header.node,
        "nodes": list(header.nodes),
        "jobs": header.jobs,
        "users": header.users,
        "tokens": header.tokens,
        "secrets": header.secrets,
        "calendars": header.calendars,
        "open_runs": header.open_runs,
        "ledger": header.ledger,
        "output": header.output,
        "local": header.local,
        "rows": reader.items.get("rows", 0),
        "audit_entries": reader.items.get("audit", 0),
        "missing_logs": reader.finish().missing_logs,
        "partial_logs": reader.finish().partial_logs,
        "sha256": reader.finish().sha256.hex(),
    }


def warn_if_local(header: Header) -> None:
    if header.local:
        note(
            f"warning: this is the local copy of {header.node}. No quorum confirmed it, so it may "
            "lack the latest changes."
        )


def print_backup(header: Header, reader: BackupReader) -> None:
    rows = fmt.plural(reader.items.get("rows", 0), "run record")
    access = ", ".join(
        [
            fmt.plural(header.users, "user"),
            fmt.plural(header.tokens, "token"),
            fmt.plural(header.secrets, "secret"),
        ]
    )
    gaps = _gaps(reader.finish())
    logs = f"yes, but {gaps}" if gaps else "yes"
    changes = fmt.plural(reader.items.get("audit", 0), "change")
    print_fields(
        [
            ("created", f"{iso_utc(header.at)} on {header.node}, at Raft index {header.index}"),
            ("cluster", f"{header.cluster_id}, nodes: {', '.join(header.nodes) or 'none'}"),
            ("jobs", f"{header.jobs}, {fmt.plural(header.open_runs, 'active run')}"),
            ("access", access),
            (
                "history",
                f"{rows}, {changes} in the audit log" if header.ledger else "not in this backup",
            ),
            ("logs", logs if header.output else "not in this backup"),
        ]
    )
    warn_if_local(header)
    if header.key_ids:
        note(
            "The secrets in this backup are encrypted. Their key, the cluster secret, is not included, so back it up separately. "
            "On any member, it is the file cluster.secret in the data directory (/var/lib/croncord with the packages), "
            "unless the setting secret_file names another file."
        )


@contextlib.contextmanager
def _atomic_write(path: Path, *, replace: bool) -> Iterator[BinaryIO]:
    """Write to a temporary file, then sync it and rename it to `path` on success."""
    if path.exists() and not replace:
        raise Conflict(
            f"{path} already exists", hint="Choose another name, or use --force to overwrite it."
        )
    temporary = path.with_name(f".{path.name}.part")
    try:
        temporary.unlink(missing_ok=True)
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}", hint="Choose another location.") from None
    try:
        with os.fdopen(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
