"""Holds Raft entries back until the log has reached a feature level that this release knows."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from typing import NamedTuple

import msgspec

from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.raft.applier import Applier, unreadable_entry
from croncord.state.cluster.feature_level import EnterLevel, RaiseLevel
from croncord.state.envelope import unwrap
from croncord.state.image import Restored, decode_image
from croncord.state.state import Outcome
from croncord.state.tables.packed_table import Store, in_memory
from croncord.upgrades.old_log import OldLog


class Head(msgspec.Struct, frozen=True):
    """The fields that any release's command can be read for."""

    type: str
    at: datetime
    level: int | str = 0
    """A string in the command that sets the level of a daemon's log."""

    @classmethod
    def of(cls, entry: bytes) -> "Head":
        """Read the head of an entry. Raises ValueError."""
        return msgspec.msgpack.decode(unwrap(entry)[1][1:], type=cls)

    @property
    def enters_level(self) -> bool:
        return self.type == EnterLevel.__struct_config__.tag

    @property
    def may_end_old_log(self) -> bool:
        """Whether it raises the level to 7, unless it was rejected."""
        return self.type == RaiseLevel.__struct_config__.tag and self.level == OLDEST_LEVEL


class Conversion(NamedTuple):
    restored: Restored
    effects: Outcome
    """The run records and audit entries of all old entries."""


class LogOpener:
    """Passes entries and snapshots to the applier, whose state is empty until the log is open."""

    def __init__(
        self, applier: Applier, new_store: Callable[[], Store] = lambda: in_memory
    ) -> None:
        self._applier = applier
        self._new_store = new_store
        self.old: OldLog | None = OldLog()
        """None once the log is open."""

    def restore(self, index: int, image: Restored | OldLog) -> None:
        if isinstance(image, OldLog):
            self.old = image
            self._applier.advance(index)
        else:
            self.old = None
            self._applier.restore(index, image)

    def apply(
        self,
        index: int,
        entry: bytes,
        while_slow: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> bool:
        """Take a committed entry. Raises Unappliable.

        Returns False if it needs a conversion: call `convert` and `adopt` before any other entry.
        """
        if self.old is not None:
            try:
                head = Head.of(entry)
            except ValueError as error:
                raise unreadable_entry(index, error) from error
            if not head.enters_level:
                self.old.entries.append((index, entry))
                if head.may_end_old_log:
                    return False
                self._applier.advance(index)
                return True
            if not self.old.is_empty:
                return False
            self.old = None  # a new cluster
        self._applier.apply(index, entry, while_slow)
        return True

    def convert(self, entry: bytes) -> Conversion | None:
        """Convert the log up to that entry; None if it stays old. Blocks, on any thread."""
        head = Head.of(entry)
        return self._converted(raise_at=head.at if head.enters_level else None)

    def adopt(self, index: int, entry: bytes, conversion: Conversion | None) -> None:
        """Continue with the result of `convert`."""
        if conversion is None:
            self._applier.advance(index)
        elif Head.of(entry).enters_level:
            self._open(index - 1, conversion)
            self._applier.apply(index, entry)
        else:
            self._open(index, conversion)

    def open_now(self, at: datetime) -> None:
        """Convert what there is, for a reader of a stopped node's log. Blocks."""
        if self.old is None or self.old.is_empty:
            return
        conversion = self._converted(raise_at=at)
        assert conversion is not None, "the level was raised"
        self._open(self._applier.applied_index, conversion)

    def _converted(self, *, raise_at: datetime | None) -> Conversion | None:
        assert self.old is not None
        converted = self.old.convert(raise_at=raise_at)
        if converted.level < OLDEST_LEVEL:
            return None
        effects: Outcome = Outcome(rows=converted.rows, audit_entries=converted.audit_entries)
        return Conversion(decode_image([converted.image], self._new_store()), effects)

    def _open(self, index: int, conversion: Conversion) -> None:
        self.restore(index, conversion.restored)
        self._applier.publish(conversion.effects)
