"""Verification of the audit log's hash chain, for a member's database and for exported files."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Final, Literal, NamedTuple

import msgspec
from sortedcontainers import SortedDict

from croncord.domain.audit.entry import KEPT_DAYS, AuditEntry, ChainLink
from croncord.domain.audit.hash_chain import ChainHead, entry_hash
from croncord.errors import FieldError, Invalid
from croncord.text.timestamps import iso_utc

PROBLEMS_LISTED: Final = 50
_CLOCK_SKEW: Final = timedelta(minutes=1)
_ANCHOR: Final = re.compile(r"([1-9][0-9]{0,17}):([0-9a-f]{64})")

ProblemKind = Literal["changed", "missing", "inserted", "truncated", "unreadable", "anchor"]


class Anchor(NamedTuple):
    """The number and hash of an entry. It vouches for that entry and all earlier ones."""

    sequence: int
    hash: str

    def __str__(self) -> str:
        return f"{self.sequence}:{self.hash}"


def parse_anchor(text: str) -> Anchor:
    """Parse `NUMBER:HASH`. Raises Invalid."""
    found = _ANCHOR.fullmatch(text.strip())
    if found is None:
        message = "must be NUMBER:HASH, as printed by `croncord audit verify`"
        raise Invalid([FieldError("anchor", message)])
    return Anchor(int(found[1]), found[2])


class ChainProblem(msgspec.Struct, frozen=True):
    """A place where the audit log is not as it was written."""

    kind: ProblemKind
    message: str


class ChainReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one copy of the audit log.

    `entries` counts the entries in the hash chain, `unchained` those from before the chain started.
    `problems` lists the first 50 of `problem_count`.
    """

    entries: int
    unchained: int
    first: int | None
    last: int | None
    anchor: str | None
    problem_count: int
    problems: tuple[ChainProblem, ...]


@dataclass
class _Segment:
    """Entries with consecutive numbers."""

    first: ChainLink
    last: ChainLink
    last_at: datetime


def defect(entry: AuditEntry, started_at: datetime | None) -> ChainProblem | None:
    """Check a single entry of a chain that started at `started_at`, and return its problem."""
    if entry.chain is not msgspec.UNSET:
        if entry_hash(entry, entry.chain) != entry.chain.hash:
            return ChainProblem("changed", f"{_named(entry)} does not match its hash")
    elif started_at is not None and entry.at - started_at > _CLOCK_SKEW:
        return ChainProblem("inserted", f"{_named(entry)} is not part of the hash chain")
    return None


class ChainCheck:
    """Verifies entries in any order. Memory grows with the number of gaps, not of entries."""

    def __init__(self, anchors: Iterable[Anchor], started_at: datetime | None) -> None:
        self._started_at = started_at
        self._anchors = sorted(set(anchors))
        self._anchored = {anchor.sequence: "" for anchor in self._anchors}
        """The hashes that were found at the numbers of the anchors."""
        self._segments: SortedDict[int, _Segment] = SortedDict()
        self._problems: list[ChainProblem] = []
        self._problem_count = self._entries = self._unchained = 0

    def add(self, entry: AuditEntry) -> None:
        """Check an entry, and its links to the neighbors that were added before."""
        if problem := defect(entry, self._started_at):
            self.note(problem.kind, problem.message)
        link = entry.chain
        if link is msgspec.UNSET:
            self._unchained += problem is None
            return
        place = self._segments.bisect_right(link.sequence)
        before = self._segments.peekitem(place - 1)[1] if place else None
        if before is not None and before.last.sequence >= link.sequence:
            self.note("inserted", f"{_named(entry)} has the same number as another entry")
            return
        self._entries += 1
        if link.sequence in self._anchored:
            self._anchored[link.sequence] = link.hash
        segment = _Segment(link, link, entry.at)
        if before is not None and before.last.sequence + 1 == link.sequence:
            segment = self._join(before, segment)
        if after := self._segments.pop(link.sequence + 1, None):
            segment = self._join(segment, after)
        self._segments[segment.first.sequence] = segment

    def note(self, kind: ProblemKind, message: str) -> None:
        self._problem_count += 1
        if len(self._problems) < PROBLEMS_LISTED:
            self._problems.append(ChainProblem(kind, message))

    def finish_database(self, head: ChainHead, now: datetime) -> ChainReport:
        """Require every entry up to the head, except those that retention may have deleted."""
        expired = now - timedelta(days=KEPT_DAYS - 1)  # a new member does not copy the last day
        following = ChainLink(
            sequence=head.sequence + 1, previous=head.hash, previous_at=head.at, hash=""
        )
        before = None
        for segment in (*self._segments.values(), _Segment(following, following, head.at)):
            start = before.last.sequence + 1 if before else head.first
            end = segment.first.sequence - 1
            end_at = segment.first.previous_at
            is_expired = end_at < expired and (before is None or before.last_at < expired)
            if start <= end and not is_expired:
                self._note_gap("truncated" if end == head.sequence else "missing", start, segment)
            before = segment
        if self._segments:
            last = self._segments.peekitem()[1].last
            if last.sequence == head.sequence and last.hash != head.hash:
                message = f"entry {last.sequence} is not the one that the cluster state names"
                self.note("changed", message)
        return self._report()

    def finish_file(self) -> ChainReport:
        """Require every entry between the oldest and the newest one."""
        for before, segment in pairwise(self._segments.values()):
            self._note_gap("missing", before.last.sequence + 1, segment)
        return self._report()

    def _join(self, before: _Segment, after: _Segment) -> _Segment:
        if before.last.hash != after.first.previous:
            self.note(
                "changed",
                f"entry {after.first.sequence} does not follow from entry {before.last.sequence}: "
                "one of them was replaced",
            )
        return _Segment(before.first, after.last, after.last_at)

    def _note_gap(self, kind: ProblemKind, start: int, following: _Segment) -> None:
        end = following.first.sequence - 1
        at = iso_utc(following.first.previous_at)
        gap = f"entry {end} ({at}) is" if start == end else f"entries {start} to {end} ({at}) are"
        self.note(kind, f"{gap} missing" + (" at the end" if kind == "truncated" else ""))

    def _report(self) -> ChainReport:
        for anchor in self._anchors:
            following = self._segments.get(anchor.sequence + 1)
            found = following.first.previous if following else self._anchored[anchor.sequence]
            if not found:
                self.note("anchor", f"entry {anchor.sequence} of the anchor is not in the log")
            elif found != anchor.hash:
                message = f"entry {anchor.sequence} does not match the anchor: it or an earlier entry was rewritten"
                self.note("anchor", message)
        last = self._segments.peekitem()[1].last if self._segments else None
        is_intact = not self._problem_count
        return ChainReport(
            entries=self._entries,
            unchained=self._unchained,
            first=next(iter(self._segments), None),
            last=last.sequence if last else None,
            anchor=str(Anchor(last.sequence, last.hash)) if last and is_intact else None,
            problem_count=self._problem_count,
            problems=tuple(self._problems),
        )


def _named(entry: AuditEntry) -> str:
    name = f"entry {entry.chain.sequence}" if entry.chain else "an entry"
    return f"{name} ({iso_utc(entry.at)}, {entry.action[:64]})"
