"""A node's last fatal error, stored so that `croncord doctor` can report it offline."""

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
    """The error with which a node exited."""

    at: Instant
    message: str
    hint: str = ""
    is_waiting: bool = False
    """Whether it began to wait instead of exiting."""


@contextlib.contextmanager
def recording_failure(data_dir: Path, now: Callable[[], datetime]) -> Iterator[None]:
    """Clear the previous failure, and record any exception that the block raises."""
    clear_failure(data_dir)
    try:
        yield
    except Exception as error:
        record_failure(data_dir, error, now())
        raise


def clear_failure(data_dir: Path) -> None:
    with contextlib.suppress(OSError):  # startup itself reports an unwritable disk
        (data_dir / _FILE).unlink(missing_ok=True)


def record_failure(
    data_dir: Path, error: Exception, at: datetime, *, is_waiting: bool = False
) -> None:
    if isinstance(error, CronCordError):
        failure = LastFailure(at, error.message, error.hint, is_waiting)
    else:
        hint = "See the daemon log for details: journalctl -u croncord -n 50"
        failure = LastFailure(at, f"{type(error).__name__}: {error}", hint)
    with contextlib.suppress(OSError):  # the error is also in the daemon log
        (data_dir / _FILE).touch(mode=0o600)
        (data_dir / _FILE).write_bytes(msgspec.json.encode(failure))


def last_failure(data_dir: Path) -> LastFailure | None:
    """Return the node's last fatal error; None if there is none or it is unreadable."""
    try:
        return msgspec.json.decode((data_dir / _FILE).read_bytes(), type=LastFailure)
    except (OSError, msgspec.MsgspecError):
        return None
