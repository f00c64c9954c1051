"""An `AgentJournal` without a file."""

from collections.abc import Iterable, Sequence

from croncord.node.agent.journal import Note
from croncord.protocol.ports import LogKey


class VolatileJournal:
    """In-memory journal for tests and simulations. Reuse it across simulated restarts."""

    def __init__(self) -> None:
        self._notes: dict[LogKey, Note] = {}
        self._earlier: set[LogKey] = set()
        self.is_whole = False

    async def make_whole(self, unknown: Sequence[LogKey]) -> None:
        await self.write(Note.UNKNOWN, unknown)
        self.is_whole = True

    def reboot(self) -> None:
        """Simulate a host reboot."""
        self._earlier.update(self._notes)
        self.is_whole = False

    def note(self, key: LogKey) -> Note | None:
        """Return the latest note for an attempt."""
        return self._notes.get(key)

    def is_of_this_boot(self, key: LogKey) -> bool:
        """Check whether the attempt's note was written since the last reboot."""
        return key not in self._earlier

    async def write(self, note: Note, keys: Sequence[LogKey]) -> None:
        self._notes.update(dict.fromkeys(keys, note))
        self._earlier.difference_update(keys)

    async def forget(self, keys: Iterable[LogKey]) -> None:
        for key in keys:
            self._notes.pop(key, None)

    def keys(self) -> list[LogKey]:
        """Return all attempts that have a note."""
        return list(self._notes)
