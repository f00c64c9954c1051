"""The backup that a stopped member writes before a change that cannot be undone."""

from pathlib import Path

from croncord.clock import SystemClock, to_milliseconds
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.stored_ca import encrypted_ca
from croncord.errors import StoreError
from croncord.features.backups.rotation import write_backup
from croncord.features.backups.state_copy import StateCopy, copy_for_backup
from croncord.raft.membership import last_entry
from croncord.state.state import ClusterState
from croncord.text.os_errors import os_error_text


def copy_of_stopped_node(settings: Settings, state: ClusterState) -> StateCopy:
    """Copy the state that follows from all of the node's entries."""
    index, term = last_entry(settings.data_dir)
    return copy_for_backup(
        state,
        node=settings.name,
        index=index,
        term=term,
        at=to_milliseconds(SystemClock().now()),
        encrypted_ca=encrypted_ca(DataDir(settings.data_dir)),
        local=True,
    )


def write_or_stop(settings: Settings, copy: StateCopy, kind: str) -> Path:
    """Write the backup and return its path. Raises StoreError."""
    try:
        return write_backup(settings.backup_directory, copy, kind)
    except (OSError, StoreError) as error:
        raise StoreError(
            f"cannot write a backup to {settings.backup_directory}: {os_error_text(error)}; nothing was changed",
            hint="Run the command with CRONCORD_BACKUP_DIR=DIR to use another directory, or with "
            "CRONCORD_BACKUPS=false to continue without a backup.",
        ) from None
