"""The `doctor` check for the age of the automatic backups. Failures to write them are problems."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from croncord.cli.format import span
from croncord.domain.health import HealthCheck, named
from croncord.operations.nodes import NodeView

_CHECK: Final = "backup age"
_AGE_MAX: Final = timedelta(days=2)
_FIRST_BACKUP_SECONDS: Final = 300
_ADVICE: Final = "Backups need a quorum and a writable backup_dir. See `croncord problem list`."


def backup_checks(nodes: Sequence[NodeView], now: datetime) -> list[HealthCheck]:
    """Return the age of the newest reachable backup.

    It warns if backups are turned on and there is none five minutes after the start.
    """
    reachable = [it for it in nodes if it.state != "down"]
    times = [(datetime.fromisoformat(it.backup_at), it.name) for it in reachable if it.backup_at]
    if not times and (down := [it.name for it in nodes if it.backup_at]):
        message = f"the only automatic backups are on unreachable members: {named(down)}"
        advice = "Bring one of them back, or copy the newest file from its backup_dir."
        return [HealthCheck(_CHECK, "warning", message, advice)]
    if not times:
        return _without_backup([it for it in nodes if it.keeps_backups is not None])
    at, name = max(times)
    age = span(max(0, (now - at).total_seconds()))
    message = f"the newest automatic backup is {age} old, on {name}"
    if now - at <= _AGE_MAX:
        return [HealthCheck(_CHECK, "ok", message)]
    return [HealthCheck(_CHECK, "warning", message, _ADVICE)]


def _without_backup(members: list[NodeView]) -> list[HealthCheck]:
    if not members:
        return []
    uptimes = [it.uptime_seconds or 0 for it in members if it.keeps_backups]
    if not uptimes:
        return [HealthCheck(_CHECK, "ok", "automatic backups are turned off")]
    if max(uptimes) < _FIRST_BACKUP_SECONDS:
        return [HealthCheck(_CHECK, "ok", "not known yet; the members have just started")]
    return [HealthCheck(_CHECK, "warning", "no member reports an automatic backup", _ADVICE)]
