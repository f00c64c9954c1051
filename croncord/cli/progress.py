"""Single-line progress indicators on standard error, shown only on a terminal."""

import shutil
import sys
import time
from types import TracebackType
from typing import Final, Self

from croncord.cli import format as fmt

_EVERY_SECONDS: Final = 0.1
_BAR: Final = 24


class _Line:
    """A context manager for a status line that is overwritten and finally cleared."""

    def __init__(self) -> None:
        self._is_shown = sys.stderr.isatty()

    def __enter__(self) -> Self:
        return self

    def _show(self, text: str) -> None:
        if self._is_shown:
            width = shutil.get_terminal_size().columns - 1
            sys.stderr.write(f"\r\x1b[K{fmt.clip(fmt.printable(text), width)}")
            sys.stderr.flush()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._show("")


class Steps(_Line):
    """A step counter."""

    def __init__(self, doing: str, total: int) -> None:
        super().__init__()
        self._doing = doing
        self._total = total
        self._done = 0

    def step(self, what: str) -> None:
        """Show that the next step has started."""
        self._done += 1
        self._show(f"{self._doing} {self._done}/{self._total}: {what}")


class Progress(_Line):
    """A progress bar."""

    def __init__(self, what: str) -> None:
        super().__init__()
        self._what = what
        self._shown_at = 0.0

    def tell(self, done: float | None, text: str) -> None:
        """Show the completed fraction (None if unknown) and a short text."""
        now = time.monotonic()
        if now - self._shown_at < _EVERY_SECONDS:
            return
        self._shown_at = now
        bar = ""
        if done is not None:
            full = round(min(max(done, 0), 1) * _BAR)
            bar = f"[{'#' * full}{'.' * (_BAR - full)}] {min(done, 1):4.0%} "
        self._show(f"{self._what} {bar}{text}")
