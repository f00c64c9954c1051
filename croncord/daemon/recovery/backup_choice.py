"""Chooses the backup to restore from a directory of automatic backups."""

from collections.abc import Callable
from pathlib import Path

from croncord.cli.output import note
from croncord.daemon.data_dir import DataDir
from croncord.domain.backup_format import BackupReader, read_backup
from croncord.errors import Conflict, CronCordError, StoreError
from croncord.features.backups.files import BackupFile, automatic_backups, has_jobs


def newest_intact(directory: Path, data_dir: Callable[[], Path]) -> Path:
    """Return the newest intact backup of the node's cluster. Raises Conflict, StoreError.

    Corrupted files are skipped with a warning. If the node's own cluster has no backup with jobs, a
    directory inside the data directory gives the latest cluster with jobs. For any other directory with
    several clusters, the user has to name a file.
    """
    try:
        files = automatic_backups(directory)
        if len({it.cluster_id for it in files}) > 1:
            cluster_id = _choose_cluster(directory, files, data_dir())
            files = [it for it in files if it.cluster_id == cluster_id]
            note(f"{directory} has backups of several clusters. Using those of {cluster_id}.")
        chosen = next(filter(_is_intact, files), None)
    except OSError as error:
        hint = "Run the command as root or as the node's user, and check the disk."
        raise StoreError(f"{error.filename or directory}: {error.strerror}", hint=hint) from None
    if chosen is None:
        raise StoreError(
            f"{directory} contains no intact automatic backup",
            hint="Specify a backup file, or the backup directory of another member.",
        )
    note(f"The newest intact backup is {chosen.path}.")
    return chosen.path


def _choose_cluster(directory: Path, files: list[BackupFile], data_dir: Path) -> str:
    own = _cluster_of(data_dir)
    is_shared = data_dir.resolve() not in directory.resolve().parents
    # A node that was wiped and started has backed up a new cluster without jobs.
    with_jobs = [it for it in files if has_jobs(it)]
    if any(it.cluster_id == own for it in with_jobs):
        return own
    if not is_shared:
        return (with_jobs or files)[0].cluster_id
    newest = {it.cluster_id: it.path.name for it in reversed(files)}
    raise Conflict(
        f"{directory} has backups of {len(newest)} clusters",
        hint=f"Specify the file to restore. The newest of each cluster: {', '.join(newest.values())}",
    )


def _cluster_of(data_dir: Path) -> str:
    try:
        return DataDir(data_dir).record().cluster_id
    except (CronCordError, OSError):  # such damage may be the reason for the restore
        return ""


def _is_intact(backup: BackupFile) -> bool:
    try:
        with backup.path.open("rb") as file:
            for _frame in read_backup(file, BackupReader(str(backup.path))):
                pass
    except StoreError as error:
        note(f"warning: {error.message}")
        return False
    return True
