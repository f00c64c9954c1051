"""Revision numbers, which tell readers whether the records of a job or workflow run have changed."""

from typing import Final

from croncord.domain.runs.record import Run

KEYS_MAX: Final = 10_000
"""About 1 MB. Beyond this, everything counts as changed once."""


class Revisions:
    """By job ID and workflow run ID. It must be notified of every change to the run history."""

    def __init__(self) -> None:
        self._last = 0
        self._of_others = 0
        self._by_key: dict[str, int] = {}

    def of(self, key: str = "") -> int:
        return self._by_key.get(key, self._of_others) if key else self._last

    def change(self, run: Run) -> None:
        if len(self._by_key) >= KEYS_MAX:
            self.change_all()
        self._last += 1
        self._by_key[run.job_id] = self._by_key[run.flow_id] = self._last

    def change_all(self) -> None:
        self._last += 1
        self._of_others = self._last
        self._by_key.clear()
