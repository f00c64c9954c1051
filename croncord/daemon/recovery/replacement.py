"""The changes that a restore makes to a data directory, as a transaction that can be rolled back.

The file `restoring` exists until the restore is complete, and no node starts meanwhile. With
`--replace-data` it holds a `_Move`, so that a rollback also works after the process was killed.
"""

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from croncord.cli.output import note
from croncord.config.data_files import REPLACED_FILES, RESTORING
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.unpack import PARTS
from croncord.errors import ConfigError, Conflict
from croncord.storage.private_file import sync_directory, write_private

_TRACES: Final = ("cluster.json", "removed.json", "introduced", "agent.journal", "runs")
"""Entries besides `PARTS` that show that a node has used the directory."""
_WRITTEN: Final = (*PARTS, "cluster.secret", "cluster-ca.pem", "node.json", "tls")
"""Entries that a restore may create."""


class _Move(msgspec.Struct, frozen=True):
    directory: str
    names: list[str]
    """The entries that go there. Those that it does not contain are in their original place."""


def is_interrupted(data_dir: Path) -> bool:
    return os.path.lexists(data_dir / RESTORING)


def _node_files(data_dir: Path) -> list[str]:
    return [it for it in REPLACED_FILES if it != RESTORING and os.path.lexists(data_dir / it)]


def _read_move(data_dir: Path) -> _Move | None:
    try:
        content = (data_dir / RESTORING).read_bytes()
        return msgspec.json.decode(content, type=_Move) if content else None
    except FileNotFoundError:
        return None
    except msgspec.MsgspecError as error:
        raise ConfigError(f"{data_dir / RESTORING}: {error}") from None


def check_old_data_is_in_place(data_dir: Path) -> None:
    """Raise Conflict if only a rollback would make the node's own files readable."""
    if move := _read_move(data_dir):
        raise Conflict(
            f"a restore was interrupted, and the node's data is in {data_dir / move.directory}",
            hint="Run the command without --dry-run. It first puts that data back.",
        )


def check_empty(data_dir: Path) -> None:
    """Raise Conflict if a node has used the directory."""
    names = _TRACES if is_interrupted(data_dir) else (*PARTS, *_TRACES)
    if used := [name for name in names if (data_dir / name).exists()]:
        raise Conflict(
            f"the data directory {data_dir} is not empty: it contains {', '.join(used)}",
            hint="To replace this node's data, add --replace-data. The old data is moved aside, not deleted.",
        )


def check_movable(data_dir: Path) -> None:
    """Raise Conflict if one of the node's files cannot be renamed."""
    for name in _node_files(data_dir):
        if os.path.ismount(data_dir / name):
            raise Conflict(
                f"cannot move {data_dir / name} aside, because it is a mount point",
                hint="Stop the node, unmount it and remove the empty directory. Then restore again.",
            )


@contextlib.contextmanager
def transaction(data_dir: Path, replaced: Path | None) -> Iterator[None]:
    """Move the node's files to `replaced`, if it is given, and roll back if the block fails."""
    try:
        if replaced is None:
            write_private(data_dir / RESTORING, b"")
        else:
            _move_aside(data_dir, replaced)
        yield
        _end(data_dir)
    except BaseException:
        roll_back(data_dir)
        raise
    if replaced is not None:
        DataDir(data_dir).keep_autonomous_runs(replaced)


def _move_aside(data_dir: Path, replaced: Path) -> None:
    move = _Move(replaced.name, _node_files(data_dir))
    write_private(data_dir / RESTORING, msgspec.json.encode(move))
    if not move.names:
        return
    replaced.mkdir(mode=0o700)
    for name in move.names:
        (data_dir / name).rename(replaced / name)
    sync_directory(replaced)
    sync_directory(data_dir)


def roll_back(data_dir: Path) -> None:
    """Undo an unfinished restore, if there is one. Safe to interrupt and repeat."""
    if not is_interrupted(data_dir):
        return
    move = _read_move(data_dir)
    if move is None:
        for name in PARTS:
            _delete(data_dir / name)
    else:
        _move_back(data_dir, move)
    _end(data_dir)
    if move and move.names:
        note(f"The restore did not finish, so the previous data is back in {data_dir}.")


def _move_back(data_dir: Path, move: _Move) -> None:
    replaced = data_dir / move.directory
    moved = [name for name in move.names if os.path.lexists(replaced / name)]
    for name in _WRITTEN:
        if name in moved or name not in move.names:
            _delete(data_dir / name)
    for name in moved:
        (replaced / name).rename(data_dir / name)
    with contextlib.suppress(OSError):  # it is missing, or the user has put something there
        replaced.rmdir()


def _end(data_dir: Path) -> None:
    sync_directory(data_dir)
    (data_dir / RESTORING).unlink()
    sync_directory(data_dir)


def _delete(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
