"""Reload of certificate files when their contents change. Imports little, because workers use it."""

import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from croncord.clock import Clock
from croncord.errors import ConfigError

log = logging.getLogger(__name__)

POLL_SECONDS: Final = 5.0
"""How often members and workers check their TLS files. New connections use the changed files."""
SETTLE_SECONDS: Final = 1.0
"""Changed files must stay the same for this long, because a part of a CA bundle is valid too."""
RETRY_SECONDS: Final = 60.0
"""The same files can work later, for example once the certificate's validity has begun."""


class FileWatch:
    """Compares contents, so it also notices a swapped symbolic link, as in a Kubernetes Secret."""

    def __init__(self, paths: Iterable[Path | None]) -> None:
        """Remember the contents. Create the watch before loading the files, to miss no change."""
        self._paths = [path for path in paths if path is not None]
        self._seen = self._read()

    async def run(self, reload: Callable[[], None], clock: Clock) -> None:
        """Call `reload` after each change, and again while it raises ConfigError; cancel to stop."""
        retry_at: float | None = None
        while True:
            await clock.sleep(POLL_SECONDS)
            contents = self._read()
            has_changed = contents != self._seen
            if not has_changed and (retry_at is None or clock.monotonic() < retry_at):
                continue
            await clock.sleep(SETTLE_SECONDS)
            if contents != self._read():
                continue
            self._seen = contents
            retry_at = None
            try:
                reload()
            except ConfigError as error:
                retry_at = clock.monotonic() + RETRY_SECONDS
                if has_changed:
                    log_failed_reload(error)

    def _read(self) -> list[bytes | None]:
        return [_content(path) for path in self._paths]


def log_failed_reload(error: ConfigError) -> None:
    cause = f"{error.message}. {error.hint}" if error.hint else error.message
    log.error("could not reload the TLS certificate; keeping the old one: %s", cause)


def _content(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:  # the reload reports it
        return None
