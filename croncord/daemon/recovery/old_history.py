"""Keeps a node's run history and logs when a backup replaces its data.

Only the history shows what has failed or recovered since the backup. The stores are copied, so that
the restore can still be undone. The audit log is not: its hash chain continues from the backup, and
would fork.
"""

import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from croncord.cli.format import size
from croncord.cli.output import note
from croncord.daemon.recovery.restore_plan import Backup
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError, StoreError
from croncord.logs.file_integrity import is_damaged
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.logs.start_check import has_crashed
from croncord.raft.membership import last_state
from croncord.state.state import ClusterState
from croncord.storage.disk_reserve import free_bytes
from croncord.text.os_errors import os_error_text

HISTORY_NAMES: Final = {"ledger": "run history", "logs": "run logs", "audit": "audit log"}
_SPARE_BYTES: Final = 128 * 2**20


async def keep_history(replaced: Path, data_dir: Path, backup: Backup) -> list[str]:
    """Copy the stores that are usable, and return their names.

    If a store is damaged, or the disk has no space for a copy, the restore warns and continues.
    """
    kept = []
    state = backup.state
    for name in ("ledger", "logs"):
        source = replaced / name
        target = data_dir / name
        if not source.is_dir():
            break
        try:
            _copy(source, target, reserved_bytes=backup.restored_bytes)
            if name == "ledger":
                await _check_run_history(target, state)
            else:
                await _check_logs(target)
        except (OSError, StoreError) as error:
            if target.exists():
                shutil.rmtree(target)
            note(f"warning: cannot keep the {HISTORY_NAMES[name]}: {os_error_text(error)}")
            break
        kept.append(name)
    if kept and has_crashed(replaced / "logs"):
        try:
            await _add_journaled_records(replaced, data_dir, state)
        except (OSError, CronCordError) as error:
            note(
                f"warning: the node crashed, and its Raft journal is unusable: {os_error_text(error)}. "
                f"Runs that finished in its last {RunHistoryStore.SPACING_SECONDS:.0f} seconds can be "
                "missing, or shown as skipped."
            )
    return kept


async def _add_journaled_records(replaced: Path, data_dir: Path, state: ClusterState) -> None:
    """Store the records that were waiting for their commit, as the node's next start would have."""
    rows: list[Run] = []
    with tempfile.TemporaryDirectory(dir=data_dir) as scratch:
        _copy(replaced / "raft", Path(scratch, "raft"))
        if is_damaged(Path(scratch, "raft", "journal")):
            raise StoreError("it is corrupted")
        last_state(Path(scratch), lambda _index, _command, outcome: rows.extend(outcome.rows))
    run_history = await RunHistoryStore.start(data_dir / "ledger")
    try:
        run_history.put([it for it in rows if it.job_id in state.versions])
    finally:
        await run_history.stop()


def _copy(source: Path, target: Path, *, reserved_bytes: int = 0) -> None:
    needed = _SPARE_BYTES + reserved_bytes + sum(it.stat().st_size for it in source.rglob("*"))
    if free_bytes(target.parent) < needed:
        raise StoreError(f"a copy needs {size(needed)} of free disk space")
    shutil.copytree(source, target)
    for path in (*target.rglob("*"), target):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


async def _check_logs(path: Path) -> None:
    if is_damaged(path / "index"):
        raise StoreError("their index is corrupted")
    await (await LogStore.start(path)).stop()


async def _check_run_history(path: Path, state: ClusterState) -> None:
    if is_damaged(path):
        raise StoreError("it is corrupted")
    run_history = await RunHistoryStore.start(path)
    try:
        job_ids = run_history.job_ids()
    finally:
        await run_history.stop()
    if job_ids and not any(it in state.jobs or it in state.versions for it in job_ids):
        raise StoreError("it has no runs of the backup's jobs")
