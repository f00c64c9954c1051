"""Detects that another cluster keeps connecting to a node that knows no other member.

A first node that loses its data directory generates a new secret and CA, so its former cluster
cannot authenticate and `Histories` never sees that leader. Any host can make such connections, so
they justify only a warning.
"""

from typing import Final

PERSISTENT_SECONDS: Final = 3.0
QUIET_SECONDS: Final = 10.0
"""Members retry several times within this period."""


class UnprovenCalls:
    """The latest series of incoming connections that did not authenticate."""

    def __init__(self) -> None:
        self._series: tuple[str, float, float] | None = None
        """The first host, and the times of the first and the last connection."""

    def note(self, host: str, now: float) -> None:
        first_host, first_at, last_at = self._series or (host, now, now)
        if now - last_at > QUIET_SECONDS:
            first_host = host
            first_at = now
        self._series = (first_host, first_at, now)

    def persistent_host(self, now: float) -> str:
        """Return the first host of a series that has lasted and continues, or "". Any thread."""
        host, first_at, last_at = self._series or ("", now, now)
        has_lasted = last_at - first_at >= PERSISTENT_SECONDS
        return host if has_lasted and now - last_at <= QUIET_SECONDS else ""
