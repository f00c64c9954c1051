"""The `doctor` check for the age of the automatic backups. Failures to write them are problems."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from croncord.cli.format import span
from croncord.domain.health import HealthCheck
from croncord.operations.nodes import NodeView

_CHECK: Final = "backup age"
_AGE_MAX: Final = timedelta(days=2)


def backup_checks(nodes: Sequence[NodeView], now: datetime) -> list[HealthCheck]:
    """Return the age of the newest backup; empty if no member has reported one."""
    times = [(datetime.fromisoformat(it.backup_at), it.name) for it in nodes if it.backup_at]
    if not times:
        return []
    at, name = max(times)
    age = span(max(0, (now - at).total_seconds()))
    message = f"the newest automatic backup is {age} old, on {name}"
    if now - at <= _AGE_MAX:
        return [HealthCheck(_CHECK, "ok", message)]
    advice = "Backups need a quorum and a writable backup_dir. See `croncord problem list`."
    return [HealthCheck(_CHECK, "warning", message, advice)]
