"""Disables and restores crontab lines.

Debian's cron and cronie reload changed files once a minute, when they wake up to start that
minute's entries. A change in the middle of a minute therefore applies from the next minute on.
"""

import pwd
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from itertools import pairwise
from typing import Final, Literal

from croncord.features.discovery.host import files
from croncord.features.discovery.host.crontabs import CronFile, Crontabs
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.masking import shown
from croncord.features.discovery.host.orders import GONE, refused, waiting, why_not_adoptable
from croncord.features.discovery.messages import Order, Result, returned_entries
from croncord.features.imports.crontab import CRONS
from croncord.features.imports.crontab.host_files import BYTES_MAX
from croncord.features.imports.crontab.marker import Marker, mark, unmark
from croncord.text.os_errors import os_error_text

FIRST_SECOND: Final = 10
LAST_SECOND: Final = 50
_PREPARED_SECONDS: Final = 5
"""A release needs this long between its preparation and the change."""
_CRONIE_COMMENTS_MAX: Final = 30_000
"""cronie stops reading a file after 32,768 characters of consecutive comments."""

Edits = dict[int, str | None]
"""New lines by their number; None removes one."""


class CrontabMoves:
    """Carries out orders, with one change of each file."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._receipts = files.Receipts(machine)
        self._at = machine.now()
        self._crontabs = Crontabs(machine)
        self._edits: dict[str, Edits] = defaultdict(dict)
        self._orders: dict[str, list[Order]] = defaultdict(list)
        """The orders whose result depends on the change of a file."""
        self._results: dict[str, Result] = {}

    def run(self, orders: Sequence[Order]) -> dict[str, Result]:
        """Return the results by job ID."""
        for order in orders:
            try:
                self._results[order.job_id] = self._plan(order)
            except files.NotNow as later:
                self._results[order.job_id] = _later(order, later)
        for name, edits in self._edits.items():
            self._change(self._crontabs.files[name], edits)
        return self._results

    def _plan(self, order: Order) -> Result:
        markers = [
            it for it in self._crontabs.found if it.marker and it.marker.job_id == order.job_id
        ]
        markers.sort(key=lambda it: it.marker.at if it.marker else self._at)
        if self._crontabs.is_unreadable(order.entry.file):
            return waiting(f"cannot read {order.entry.file}")
        if order.action in ("adopt", "cancel"):
            return self._plan_adoption(order, markers[-1].marker if markers else None)
        return self._plan_release(order, markers)

    def _plan_adoption(self, order: Order, marker: Marker | None) -> Result:
        if marker is not None and (order.after is None or marker.at > order.after):
            return Result(outcome="done", at=marker.at)
        found = next((it for it in self._crontabs.found if it.entry.id == order.entry.id), None)
        if reason := why_not_adoptable(self._machine, order, found):
            return refused(reason)
        assert found is not None
        file = self._crontabs.files[found.entry.file]
        if found.entry.line in self._edits.get(file.name, ()):
            return refused("another job is adopting the entry")
        self._require_quiet(file, order.after)
        at = self._at.replace(microsecond=0)
        self._edit(order, found, mark(file.lines[found.entry.line - 1], Marker(order.job_id, at)))
        return Result(outcome="done", at=at)

    def _plan_release(self, order: Order, markers: list[Found]) -> Result:
        entries = (it.entry for it in self._crontabs.found)
        has_returned = bool(returned_entries(order.entry, order.job_id, entries))
        receipt = self._receipts.time_of(order.job_id)
        if not markers:
            return Result(outcome="done", at=receipt) if has_returned else refused(GONE)
        newest = markers[-1]
        file = self._crontabs.files[newest.entry.file]
        if reason := self._why_not_restored(file, has_returned=has_returned):
            return refused(reason)
        is_preparation = order.action == "prepare_release"
        self._require_quiet(file, order.after, _PREPARED_SECONDS if is_preparation else 0)
        if is_preparation:
            return Result(outcome="ready")
        # Any other line of the job is a copy from before the entry came back.
        for found in markers if has_returned else markers[:-1]:
            if found.entry.file == file.name:
                self._edit(order, found, None)
        if has_returned:
            return Result(outcome="done", at=receipt)
        self._edit(order, newest, unmark(file.lines[newest.entry.line - 1])[0])
        return Result(outcome="done", at=self._at)

    def _why_not_restored(self, file: CronFile, *, has_returned: bool) -> str:
        if self._machine.path(file.name).is_symlink():
            return f"{file.name} is now a symbolic link; remove the marker from its target"
        if file.ignored and not has_returned and not self._machine.is_local:
            return f"nothing would run the entry: {file.ignored}"
        return self._machine.read_only

    def _edit(self, order: Order, found: Found, line: str | None) -> None:
        self._edits[found.entry.file][found.entry.line] = line
        self._orders[found.entry.file].append(order)

    def _require_quiet(self, file: CronFile, after: datetime | None, margin: int = 0) -> None:
        """Raise NotNow unless neither cron nor an editor is about to read the file."""
        at = self._at
        if not FIRST_SECOND <= at.second < LAST_SECOND - margin:
            raise files.NotNow(
                "waiting for the middle of the minute", (FIRST_SECOND - at.second) % 60
            )
        if after is not None and at.replace(microsecond=0) <= after:
            raise files.NotNow(
                "waiting for the host's clock to pass the job's last scheduled time", 2
            )
        if file.crontab.user and file.crontab.user in self._users_with_editor():
            raise files.NotNow(
                f"`crontab -e` is open for {file.crontab.user}, and saving would undo the change", 5
            )

    def _users_with_editor(self) -> set[str]:
        users = set()
        for arguments, uid in self._machine.processes("crontab"):
            if not any(it.startswith("-") and "e" in it.partition("u")[0] for it in arguments):
                continue
            named = [
                it.partition("u")[2] or following
                for it, following in pairwise([*arguments, ""])
                if it.startswith("-") and "u" in it
            ]
            with suppress(KeyError):
                users.add(named[0] if named else pwd.getpwuid(uid).pw_name)
        return users

    def _change(self, file: CronFile, edits: Edits) -> None:
        orders = self._orders[file.name]
        edited = (edits.get(number, line) for number, line in enumerate(file.lines, 1))
        lines = [it for it in edited if it is not None]
        data = "\n".join(lines).encode(errors="surrogateescape")
        restored = [
            it.job_id
            for it in orders
            if it.action == "release" and self._results[it.job_id].at == self._at
        ]
        try:
            if len(data) > len(file.snapshot.data):
                _require_readable_by_cron(file, lines, data)
            for order in orders:
                if order.action == "adopt":
                    self._receipts.delete(order.job_id)
            for job_id in restored:
                self._receipts.store(job_id, self._at)
            files.replace(self._machine, file.name, file.snapshot, data, self._require_same_minute)
        except files.NotNow as later:
            self._results |= {it.job_id: _later(it, later) for it in orders}
        except OSError as error:
            reason = f"cannot change {file.name}: {os_error_text(error)}"
            if not self._is_unchanged(file):  # the next attempt finds out what happened
                self._results |= {it.job_id: waiting(reason) for it in orders}
                return
            self._results |= {it.job_id: refused(reason) for it in orders}
        else:
            return
        for job_id in restored:
            with suppress(OSError):  # without its marker's line, a receipt has no effect
                self._receipts.delete(job_id)

    def _is_unchanged(self, file: CronFile) -> bool:
        try:
            return files.read(self._machine.path(file.name)).data == file.snapshot.data
        except OSError:
            return False

    def _require_same_minute(self) -> None:
        minute = self._at.replace(second=0, microsecond=0)
        if not FIRST_SECOND <= (self._machine.now() - minute).total_seconds() < LAST_SECOND + 3:
            raise files.NotNow("waiting for the middle of the minute", 10)


def _later(order: Order, later: files.NotNow) -> Result:
    # The job of a release must not stay stopped while its entry is known to be disabled.
    outcome: Literal["ready", "wait"] = "ready" if order.action == "release" else "wait"
    return Result(outcome=outcome, reason=shown(later.reason), retry_seconds=later.seconds)


def _require_readable_by_cron(file: CronFile, lines: list[str], data: bytes) -> None:
    if len(data) > BYTES_MAX:
        raise OSError("the file would become too large")
    length = 0
    for line in lines if file.crontab.cron is CRONS["cronie"] else ():
        length = (
            length + len(line.encode(errors="surrogateescape")) + 1
            if line.lstrip()[:1] in ("", "#")
            else 0
        )
        if length > _CRONIE_COMMENTS_MAX:
            raise OSError("cronie would reject so many consecutive comments; split the file")
