"""Names of the node's own files in its data directory. All other files there belong to the user."""

from typing import Final

RESTORING: Final = "restoring"
REMOVED: Final = "removed.json"
BACKUPS: Final = "backups"
BACKUPS_MARK: Final = ".croncord"
"""In a backup directory that the node created. Without it, `backups` may be the jobs' `~/backups`."""
JOB_HOME: Final = "job-home"
JOB_HOME_RECORD: Final = "job-home.json"
UNIX_USERS: Final = "unix-users.json"
TAKING: Final = "taking"
"""Exists while root takes the files from a former service user."""
RUNS: Final = "runs"
VAULT_STATE: Final = "vault.json"
AUTONOMOUS_STORE: Final = "autonomous.journal"
AUTONOMOUS_REFUSED: Final = "autonomous.refused"
JOINING: Final = b"joining\n"
"""In `AUTONOMOUS_REFUSED` after a join. For a refused copy of a node, that file is empty."""
AUTONOMOUS_FILES: Final = (
    AUTONOMOUS_STORE,
    "autonomous.new",
    "autonomous.damaged",
    AUTONOMOUS_REFUSED,
)
REPLACED_PREFIX: Final = "replaced-"

HISTORY_FILES: Final = ("raft", "logs", "ledger", "audit", "sources", "age", "introduced")
MEMBER_FILES: Final = (*HISTORY_FILES, "reserve", "admin.token", "address", "tls")
"""Files and directories that only a member has."""
SIGNS_OF_USE: Final = ("raft", "cluster.json", REMOVED, "cluster.secret")
_OTHER_FILES: Final = (
    "agent.journal",
    "agent.new",
    "worker.key",
    "ca.pem",
    "cluster-ca.pem",
    "node.json",
    VAULT_STATE,
    RESTORING,
)
REPLACED_FILES: Final = (
    *(name for name in (*MEMBER_FILES, *_OTHER_FILES) if name not in SIGNS_OF_USE),
    *SIGNS_OF_USE,
)
"""In this order the directory still counts as used if moving them aside is interrupted."""
_HOST_FILES: Final = (
    "lock",
    "last-failure.json",
    "quorum-alert",
    "lost+found",
    BACKUPS,
    JOB_HOME,
    JOB_HOME_RECORD,
    UNIX_USERS,
    TAKING,
    RUNS,
    *AUTONOMOUS_FILES,
)
"""These stay when the node's data is replaced."""

_ALL: Final = frozenset(
    spelling
    for name in (*REPLACED_FILES, *_HOST_FILES)
    for spelling in (name, f"{name}.new", f".{name}.new")
)


def is_node_file(name: str) -> bool:
    """Whether an entry of the data directory is the node's, including files that are being written."""
    return name in _ALL or name.startswith((REPLACED_PREFIX, f".{JOB_HOME_RECORD}."))
