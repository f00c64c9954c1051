"""Tells a reader what has changed since it last looked, so that it derives only that again."""

from collections.abc import Hashable, Mapping


class ChangedKeys:
    """Compares stamps, such as `BaseTable.stamps`, with a copy from the last call.

    Unlike `BaseTable.watch`, it survives a snapshot, and nothing piles up while nobody reads.
    """

    def __init__(self) -> None:
        self._seen: dict[str, Hashable] = {}

    def since_last(self, stamps: Mapping[str, Hashable]) -> list[str]:
        """Return the keys that are new, gone or have another stamp, sorted."""
        if stamps == self._seen:
            return []
        old, self._seen = self._seen, dict(stamps)
        return sorted({key for key, _ in old.items() ^ self._seen.items()})
