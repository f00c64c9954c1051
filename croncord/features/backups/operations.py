"""API operation for backups."""

from croncord.domain.model import Value
from croncord.operations import Input, Operation


class BackupOrder(Value, frozen=True, kw_only=True):
    """Backup options.

    A backup always contains the replicated state. `ledger` adds the run history and the audit log.
    `output` also adds run logs and artifacts, and implies `ledger`.
    """

    ledger: bool = False
    """Include the run history and the audit log."""
    output: bool = False
    """Include logs and artifacts. Implies `ledger`, which is needed to find them."""
    local: bool = False
    """Back up this node's own copy, which needs no quorum but may lack the latest changes."""

    @property
    def contents(self) -> str:
        """What the backup contains, for the audit log."""
        if self.output:
            return "state, run history, audit log, logs and artifacts"
        return "state, run history and audit log" if self.ledger else "state"


class BackupRequest(Input, frozen=True, kw_only=True):
    body: BackupOrder = BackupOrder()


BACK_UP = Operation(
    "POST /api/v1/cluster/backup",
    BackupRequest,
    bytes,
    "Download a backup of the replicated state, optionally with run history and logs",
    role="admin",
    media=("application/octet-stream",),
)
