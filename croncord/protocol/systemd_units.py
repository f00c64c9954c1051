"""What discovery and the program that runs a service both know about systemd's units."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, Self

NOTHING_TO_DO: Final = 199
"""An exit code of `$CRONCORD_RUN_SERVICE`: the highest below those of systemd's own errors."""
ENVIRONMENT: Final = {"PATH": "/usr/bin:/bin", "TZ": "UTC", "LC_ALL": "C"}
"""With these variables, systemctl prints what `UnitState` expects."""
RESTARTS_MAX: Final = 5
"""How often a run lets systemd restart a failed service. The default start limit comes sooner."""
RESTART_MINUTES_MAX: Final = 60
GUARD_PREFIX: Final = "croncord-guard-"
GUARD_DEPENDENCY: Final = "JoinsNamespaceOf"
"""Any dependency keeps systemd from unloading a service with its result. This one has no other effect.

With `After=`, an update that restarts the guard, as needrestart does, would wait for itself.
"""


@dataclass(frozen=True)
class UnitState:
    """What `systemctl show` reports about a unit."""

    properties: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> Self:
        found: dict[str, str] = {}
        for name, _, value in (line.partition("=") for line in text.split("\n")):
            found[name] = f"{found[name]}\n{value}" if name in found else value
        return cls(found)

    def __getitem__(self, name: str) -> str:
        return self.properties.get(name, "")

    @property
    def is_loaded(self) -> bool:
        return self["LoadState"] == "loaded"

    @property
    def is_running(self) -> bool:
        return self["ActiveState"] in ("active", "activating", "reloading", "refreshing")

    @property
    def has_job(self) -> bool:
        """Whether systemd has yet to start or stop it."""
        return self["Job"] not in ("", "0")

    @property
    def is_down(self) -> bool:
        return self["ActiveState"] in ("inactive", "failed") and not self.has_job

    @property
    def is_persistent(self) -> bool:
        return self["Persistent"] == "yes"

    @property
    def never_ends(self) -> bool:
        return self["Restart"] in ("always", "on-success")

    @property
    def stays_active(self) -> bool:
        """Whether a service has started, and will be active until it is stopped."""
        if self._awaits_restart:
            return self.never_ends and self["Result"] == "success"
        return self["ActiveState"] == "active" and (self["SubState"] == "exited" or self.never_ends)

    @property
    def _awaits_restart(self) -> bool:
        return self["SubState"].startswith("auto-restart")

    @property
    def awaits_retry(self) -> bool:
        """Whether a service has failed, and systemd will restart it."""
        return self._awaits_restart and not self.stays_active

    @property
    def is_retried(self) -> bool:
        """Whether a service has failed, and systemd's further attempts have not ended."""
        if self.is_down or self.stays_active:
            return False
        return self.awaits_retry or self["NRestarts"] not in ("", "0")

    @property
    def was_skipped(self) -> bool:
        """Whether a condition prevented its last start."""
        is_unmet = self["ConditionResult"] == "no" and bool(self.time("ConditionTimestamp"))
        return is_unmet or self["Result"] == "exec-condition"

    def items(self, *names: str) -> set[str]:
        """Return the items of properties that are lists."""
        return {item for name in names for item in shlex.split(self[name])}

    def time(self, name: str) -> datetime | None:
        """Return a timestamp, rounded down to a second."""
        try:
            return datetime.strptime(self[name][4:], "%Y-%m-%d %H:%M:%S UTC").replace(tzinfo=UTC)
        except ValueError:
            return None
