"""Disables and restores crontab lines.

Debian's cron and cronie reload changed files once a minute, when they wake up to start that
minute's entries. A change in the middle of a minute therefore applies from the next minute on.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from typing import Final, Literal, NamedTuple

from croncord.features.discovery.host import files
from croncord.features.discovery.host.crontabs import CronFile, Crontabs, as_bytes
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.masking import shown
from croncord.features.discovery.host.orders import GONE, refused, waiting, why_not_adoptable
from croncord.features.discovery.host.random_delay import WAIT_MAX, delayed_until, why_delayed
from croncord.features.discovery.messages import Entry, Order, Result, returned_entries
from croncord.features.imports.crontab.host_files import BYTES_MAX
from croncord.features.imports.crontab.marker import Marker, mark, marked_lines, unmark
from croncord.text.os_errors import os_error_text

FIRST_SECOND: Final = 10
LAST_SECOND: Final = 50
_PREPARED_SECONDS: Final = 5
"""A release needs this long between its preparation and the change."""
_WRITING_SECONDS: Final = 3
_REPLACED: Final = "# replaced by another line: "
_NOT_MID_MINUTE: Final = "waiting for the middle of the minute"


class _Marked(NamedTuple):
    marker: Marker
    entry: Entry
    found: Found


@dataclass
class _Change:
    """The change of one file."""

    lines: dict[int, str | None] = field(default_factory=dict)
    """New lines by their number; None removes one."""
    orders: list[Order] = field(default_factory=list)
    adopted: list[Marker] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    """Job IDs."""


class CrontabMoves:
    """Carries out orders, with one change of each file."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._receipts = files.Receipts(machine)
        self._crontabs = Crontabs(machine)
        self._unfinished: dict[str, str] = {}
        if not machine.read_only:
            self._unfinished = files.recover(machine, self._crontabs.files, self._correct_times)
        if self._unfinished:
            self._crontabs = Crontabs(machine)
        self._at = machine.now()
        self._is_edited = cache(self._crontabs.daemon.is_edited)
        self._changes: dict[str, _Change] = defaultdict(_Change)

    def run(self, orders: Sequence[Order]) -> dict[Order, Result]:
        results = {}
        for order in dict.fromkeys(orders):
            try:
                if result := self._plan(order):
                    results[order] = result
            except files.NotNow as later:
                results[order] = _later(order, later)
        for name, change in self._changes.items():
            results |= self._carry_out(self._crontabs.files[name], change)
        return results

    def _plan(self, order: Order) -> Result | None:
        """Return the result, unless it depends on a change, which is then recorded."""
        name = order.entry.file
        marked = self._marked(order)
        if cause := self._crontabs.why_unreadable(name):
            return waiting(f"cannot read {name}: {cause}")
        if cause := self._unfinished.get(marked[-1].entry.file if marked else name, ""):
            return waiting(f"cannot finish a change of {name}: {cause}")
        file = self._crontabs.files.get(name)
        if file and file.omission and order.job_id.encode() in file.snapshot.data and not marked:
            return waiting(f"{file.omission}; move the job's line up")
        if order.action in ("adopt", "cancel"):
            return self._plan_adoption(order, marked[-1] if marked else None)
        return self._plan_release(order, marked)

    def _marked(self, order: Order) -> list[_Marked]:
        """Return the job's lines in one file, with the one that counts last."""
        entry = order.entry
        system_files = {name for name, it in self._crontabs.files.items() if not it.owner}
        marked = [
            _Marked(it.marker, it.entry, it)
            for it in self._crontabs.found
            if it.marker and it.marker.job_id == order.job_id
        ]
        marked.sort(key=lambda it: (it.entry.command_digest == entry.command_digest, it.marker.at))
        if own := [it for it in marked if it.entry.file == entry.file]:
            return own
        # The file may have been renamed. Only root can have put a marker into a system crontab.
        return [
            it
            for it in marked
            if it.entry.command_digest == entry.command_digest and it.entry.file in system_files
        ][-1:]

    def _plan_adoption(self, order: Order, marked: _Marked | None) -> Result | None:
        if marked is not None and (order.after is None or marked.marker.at > order.after):
            return self._adopted(marked.marker, marked.entry.file)
        wanted = (order.entry.id, order.entry.file)
        found = next((it for it in self._crontabs.found if _key(it.entry) == wanted), None)
        if reason := why_not_adoptable(self._machine, order, found):
            return refused(reason)
        assert found is not None
        if reason := self._wait_for_delay(found):
            return refused(reason)
        file = self._crontabs.files[found.entry.file]
        number = found.entry.line
        self._require_quiet(file, order.after)
        change = self._changes[file.name]
        if number in change.lines:
            return refused("another job is adopting the entry")
        marker = Marker(order.job_id, self._at.replace(microsecond=0))
        indent = " " if self._crontabs.daemon.drops_comment(file.owner, number) else ""
        change.lines[number] = indent + mark(file.lines[number - 1], marker)
        change.orders.append(order)
        change.adopted.append(marker)
        for _, old, _ in self._marked(order):  # a release must not restore a replaced line
            if old.file == file.name and old.command_digest != found.entry.command_digest:
                change.lines[old.line] = _REPLACED + unmark(file.lines[old.line - 1])[0]
        return None

    def _plan_release(self, order: Order, marked: list[_Marked]) -> Result | None:
        entries = (it.entry for it in self._crontabs.found if it.entry.user == order.entry.user)
        has_returned = bool(returned_entries(order.entry, order.job_id, entries))
        receipt = self._receipts.time_of(order.job_id)
        if not marked:
            # A restored line may be inactive, for example until cron has started after a boot.
            return Result(outcome="done", at=receipt) if receipt or has_returned else refused(GONE)
        last = marked[-1].entry
        if receipt and has_returned and last.file != order.entry.file:
            return Result(outcome="done", at=receipt)
        file = self._crontabs.files[last.file]
        if receipt and not has_returned and not self._machine.read_only:
            self._receipts.delete(
                order.job_id
            )  # of an interrupted release; the node would skip runs
        if reason := self._why_not_restored(file, marked[-1].found, has_returned=has_returned):
            return refused(reason)
        if order.action == "prepare_release":
            self._require_quiet(file, order.after, _PREPARED_SECONDS)
            return Result(outcome="ready")
        self._require_quiet(file, order.after)
        change = self._changes[file.name]
        change.orders.append(order)
        # Any other line of the job is a copy from before the entry came back.
        copies = (it.entry for it in marked if it.entry.command_digest == last.command_digest)
        change.lines |= dict.fromkeys(it.line for it in copies)
        if not has_returned:
            change.lines[last.line] = unmark(file.lines[last.line - 1])[0]
            change.restored.append(order.job_id)
        return None

    def _why_not_restored(self, file: CronFile, found: Found, *, has_returned: bool) -> str:
        if reason := self._machine.read_only:
            return reason
        if file.fixed:
            return f"cannot change {file.name}; delete the marker manually ({file.fixed})"
        if has_returned:
            return ""
        if (idle := file.idle[found.entry.line]) and not self._machine.is_local:
            return f"nothing would run the entry: {idle}"
        return self._wait_for_delay(found)

    def _wait_for_delay(self, found: Found) -> str:
        """Raise NotNow while cronie may be delaying a run. Return a refusal if that lasts too long.

        A move waits for less than two minutes. The refusal says when to try again.
        """
        until = delayed_until(found, self._at)
        if until is None or until <= self._at:
            return ""
        if until - self._at <= WAIT_MAX:
            raise files.NotNow(why_delayed(until), (FIRST_SECOND - self._at.second) % 60 or 60)
        # A local release may be the last chance to give the line an owner. Its preview warns.
        return "" if self._machine.is_local else f"{why_delayed(until)}; try again then"

    def _require_quiet(self, file: CronFile, after: datetime | None, margin: int = 0) -> None:
        """Raise NotNow unless neither cron nor an editor is about to read the file."""
        at = self._at
        if not FIRST_SECOND <= at.second < LAST_SECOND - margin:
            raise files.NotNow(_NOT_MID_MINUTE, (FIRST_SECOND - at.second) % 60)
        if after is not None and at.replace(microsecond=0) <= after:
            raise files.NotNow(
                "waiting for the host's clock to pass the job's last scheduled time", 2
            )
        if file.owner and self._is_edited(file.owner):
            raise _editor_is_open(file)

    def _require_still_quiet(self, file: CronFile) -> None:
        if file.owner and self._crontabs.daemon.is_edited(file.owner):
            raise _editor_is_open(file)
        seconds = (self._machine.now() - _minute(self._at)).total_seconds()
        if not FIRST_SECOND <= seconds < LAST_SECOND + _WRITING_SECONDS:
            raise files.NotNow(_NOT_MID_MINUTE, 10)

    def _carry_out(self, file: CronFile, change: _Change) -> dict[Order, Result]:
        try:
            self._write(file, change)
        except files.Unfinished as error:
            reason = f"cannot finish a change of {file.name}: {error}"
            return dict.fromkeys(change.orders, waiting(reason))
        except files.NotNow as later:
            results = {it: _later(it, later) for it in change.orders}
        except OSError as error:
            reason = f"cannot change {file.name}: {os_error_text(error)}"
            results = dict.fromkeys(change.orders, refused(reason))
        else:
            adopted = {it.job_id: self._adopted(it, file.name) for it in change.adopted}
            return {
                it: adopted.get(it.job_id)
                or Result(outcome="done", at=self._receipts.time_of(it.job_id))
                for it in change.orders
            }
        for job_id in change.restored:
            with suppress(OSError):  # the cluster finishes a release that leaves its receipt
                self._receipts.delete(job_id)
        return results

    def _write(self, file: CronFile, change: _Change) -> None:
        edited = (change.lines.get(number, line) for number, line in enumerate(file.lines, 1))
        data = as_bytes("\n".join(it for it in edited if it is not None))
        if change.adopted:
            if len(data) > BYTES_MAX:
                raise OSError("the file would become too large")
            if self._crontabs.daemon.syntax(file.owner).has_too_many_comments(data):
                raise OSError(
                    "cronie cannot read 32 KiB of consecutive comments; "
                    "adopt fewer entries, or split the file"
                )
            self._crontabs.marks.add((it.job_id for it in change.adopted), file.name)
        for order in change.orders:
            if order.job_id in change.restored:
                self._receipts.store(order.job_id, self._at)
            else:
                self._receipts.delete(order.job_id)
        files.replace(
            self._machine,
            file.name,
            file.snapshot,
            data,
            check=lambda: self._require_still_quiet(file),
            on_change=self._correct_times,
        )

    def _correct_times(self, name: str, before: bytes, changed_at: datetime) -> None:
        """Postpone the handovers of a change that stalled until cron had begun another minute."""
        at = changed_at - self._crontabs.daemon.wakes_after
        old = _markers(before)
        new = _markers(files.read(self._machine.path(name)).data)
        for marker in new - old:
            if _minute(at) > marker.at:
                self._crontabs.marks.postpone(marker, name, at)
        for marker in old - new:
            receipt = self._receipts.time_of(marker.job_id)
            is_own = not self._crontabs.marks.is_copy(marker.job_id, name)
            if receipt is not None and is_own and _minute(at) > receipt:
                self._receipts.store(marker.job_id, at)

    def _adopted(self, marker: Marker, name: str) -> Result:
        return Result(outcome="done", at=self._crontabs.marks.handover_time(marker, name))


def _key(entry: Entry) -> tuple[str, str]:
    return entry.id, entry.file


def _markers(data: bytes) -> set[Marker]:
    return {marker for _, marker in marked_lines(data.decode("latin-1"))}


def _minute(at: datetime) -> datetime:
    return at.replace(second=0, microsecond=0)


def _editor_is_open(file: CronFile) -> files.NotNow:
    return files.NotNow(
        f"`crontab -e` is open for {file.owner}, and saving would undo the change", 5
    )


def _later(order: Order, later: files.NotNow) -> Result:
    # The job of a release must not stay stopped while its entry is known to be disabled.
    outcome: Literal["ready", "wait"] = "ready" if order.action == "release" else "wait"
    return Result(outcome=outcome, reason=shown(later.reason), retry_seconds=later.seconds)
