"""Why a node ended: left in its data directory, for `croncord doctor` where no node answers."""

import contextlib
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec

from croncord.domain.model import Instant
from croncord.errors import CronCordError

_FILE: Final = "last-failure.json"


class LastFailure(msgspec.Struct, frozen=True):
    """What a node said when it ended."""

    at: Instant
    message: str
    hint: str = ""


@contextlib.contextmanager
def noting_failure(data_dir: Path, now: Callable[[], datetime]) -> Iterator[None]:
    """Forget why the node ended the last time, and note why it does now unless it was asked to."""
    file = data_dir / _FILE
    with contextlib.suppress(OSError):  # a disk that cannot be written is told by the start itself
        file.unlink(missing_ok=True)
    try:
        yield
    except Exception as error:
        if isinstance(error, CronCordError):
            failure = LastFailure(now(), error.message, error.hint)
        else:
            told = f"{type(error).__name__}: {error}"
            failure = LastFailure(
                now(), told, "See the daemon log for details: journalctl -u croncord -n 50"
            )
        with contextlib.suppress(OSError):  # the log has it all the same
            file.touch(mode=0o600)
            file.write_bytes(msgspec.json.encode(failure))
        raise


def last_failure(data_dir: Path) -> LastFailure | None:
    """Return why the node ended; None if it was asked to, runs, or is another user's."""
    try:
        return msgspec.json.decode((data_dir / _FILE).read_bytes(), type=LastFailure)
    except (OSError, msgspec.MsgspecError):
        return None
