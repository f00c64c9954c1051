"""Storage of each applied command's audit entry, with optional printing for syslog."""

import json
import os
import sys

from croncord.daemon.daemon_log import is_journal
from croncord.domain.audit.json_format import entry_json
from croncord.logs.history.audit_log import AuditLog
from croncord.state.command import Command
from croncord.state.state import Outcome

_INFO_PRIORITY = "<6>"


class AuditWriter:
    """A replica listener that writes audit entries."""

    def __init__(self, audit: AuditLog, node: str, *, prints: bool) -> None:
        self._audit = audit
        self._node = node
        self._prints = prints
        self._prefix = _INFO_PRIORITY if is_journal(2, os.environ) else ""

    def __call__(self, _index: int, _command: Command, outcome: Outcome) -> None:
        """Store the entries. Those of commands replayed after a restart are not printed again."""
        entries = outcome.audit_entries
        if not entries:
            return
        printed = [it for it in entries if self._prints and not self._audit.has(it)]
        self._audit.put(entries)
        for entry in printed:
            line = json.dumps({"logger": "croncord.audit", "node": self._node, **entry_json(entry)})
            sys.stderr.write(f"{self._prefix}{line}\n")
