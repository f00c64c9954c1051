"""The `Store` of autonomous jobs without a file."""

from collections.abc import Mapping

from croncord.errors import StoreError


class VolatileStore:
    """Reuse it across simulated restarts."""

    def __init__(self) -> None:
        self.values: dict[str, bytes] = {}
        self.is_broken = False

    def load(self) -> dict[str, bytes]:
        return dict(self.values)

    async def write(self, changes: Mapping[str, bytes | None]) -> None:
        if self.is_broken:
            raise StoreError("the disk is read-only")
        for key, value in changes.items():
            if value is None:
                self.values.pop(key, None)
            else:
                self.values[key] = value
