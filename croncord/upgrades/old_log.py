"""Raft entries and state images from below feature level 7, and their conversion."""

import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from itertools import chain
from pathlib import Path
from typing import Final

import msgspec

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.state.image import Restored, decode_image, split_level
from croncord.state.tables.packed_table import Store, in_memory

ARCHIVE: Final = Path(__file__).with_name("release_0_7.zip")


class ConversionFailed(StoreError):
    def __init__(self, cause: str) -> None:
        super().__init__(
            f"Cannot convert the data of an earlier release: {cause}",
            hint="The data was not changed. If the host ran out of memory, free some and try again. "
            "Otherwise install the earlier release again, and report this as a bug.",
        )


class Original(msgspec.Struct, frozen=True, array_like=True):
    """The state before its level was raised, as a backup holds it."""

    level: int
    digest: str
    image: bytes


class Converted(msgspec.Struct, frozen=True, array_like=True):
    """The state after the entries, and the run records and audit entries that they produced."""

    level: int
    image: bytes
    rows: tuple[Run, ...]
    audit_entries: tuple[AuditEntry, ...]
    original: Original | None


@dataclass
class OldLog:
    """An old image, or none, and the entries that follow it, by index."""

    image: bytes = b""
    entries: list[tuple[int, bytes]] = field(default_factory=list)

    @property
    def is_empty(self) -> bool:
        return not self.image and not self.entries

    def convert(self, *, raise_at: datetime | None, with_original: bool = False) -> Converted:
        """Replay the entries with the state machine of 0.7.0. Blocks; raises ConversionFailed.

        With `raise_at`, a state that is still below level 7 is then raised to it at that time.
        """
        request = msgspec.msgpack.encode((self.image, self.entries, raise_at, with_original))
        try:
            done = subprocess.run(  # noqa: S603 - a part of this package
                [sys.executable, ARCHIVE], input=request, capture_output=True, check=False
            )
        except OSError as error:
            raise ConversionFailed(f"the converter did not start: {error}") from error
        if done.returncode < 0:
            raise ConversionFailed(f"the converter was killed by signal {-done.returncode}")
        if done.returncode:
            raise ConversionFailed(done.stderr.decode(errors="replace").strip().rpartition("\n")[2])
        return msgspec.msgpack.decode(done.stdout, type=Converted)


def read_image(parts: Iterable[bytes], store: Store = in_memory) -> Restored | OldLog:
    """Decode an image, or keep an old one unread. Raises ValueError."""
    rest = iter(parts)
    level, start = split_level(rest)
    if level < OLDEST_LEVEL:
        return OldLog(b"".join(chain([start], rest)))
    return decode_image(chain([start], rest), store)
