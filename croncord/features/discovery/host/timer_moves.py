"""Disables and restores systemd timers.

systemd may start a run long after its scheduled time, so the handover time of an adoption is the
timer's last trigger, and not the time at which it was stopped.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from croncord.features.discovery.host import files, systemd
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.orders import GONE, refused, waiting, why_not_adoptable
from croncord.features.discovery.host.timers import (
    UNITS,
    TimerMarker,
    Timers,
    marker_path,
    read_marker,
)
from croncord.features.discovery.messages import Order, Result
from croncord.features.imports.crontab.marker import Marker, mark
from croncord.features.imports.systemd.host import STAMPS
from croncord.text.os_errors import os_error_text


class TimerMoves:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._receipts = files.Receipts(machine)
        self._timers = Timers(machine)

    def run(self, orders: Sequence[Order]) -> dict[str, Result]:
        """Return the results by job ID."""
        results = {}
        for order in orders:
            name = Path(order.entry.file).name
            try:
                results[order.job_id] = self._move(order, name)
            except OSError as error:  # the next attempt finds out what happened
                results[order.job_id] = waiting(f"cannot change {name}: {os_error_text(error)}")
        return results

    def _move(self, order: Order, name: str) -> Result:
        if self._timers.unreadable.keys() & {name, "the systemd timers"}:
            return waiting(f"cannot read {name}")
        found = self._timers.found.get(name)
        marker = read_marker(self._machine, name) if found else None
        own = marker if marker and marker.marker.job_id == order.job_id else None
        is_active = found is not None and found.entry.is_active
        if order.action in ("prepare_release", "release"):
            return self._release(order, name, own, is_active=is_active)
        if own is None or is_active:
            if reason := why_not_adoptable(self._machine, order, found):
                if own is not None and not own.is_final:
                    self._remove_marker(name)
                return refused(reason)
            links = {
                str(it): str(it.readlink())
                for it in Path(UNITS).glob("*.wants/*.timer")
                if it.name == name and it.is_symlink()
            }
            own = TimerMarker(Marker(order.job_id, self._machine.now()), False, links)
            try:
                self._receipts.delete(order.job_id)
                marker_path(self._machine, name).parent.mkdir(0o755, exist_ok=True)
                files.write(marker_path(self._machine, name), _text(own), 0o644)
            except OSError as error:
                return refused(f"cannot mark {name}: {os_error_text(error)}")
        return self._disable(name, own)

    def _disable(self, name: str, own: TimerMarker) -> Result:
        if not own.is_final:
            systemd.systemctl("stop", "--", name)
            # The unit stays loaded, with its times, for as long as it is enabled.
            properties = systemd.show([name])[name]
            times = (
                systemd.time_of(properties, it)
                for it in ("LastTriggerUSec", "InactiveExitTimestamp")
            )
            at = next(filter(None, times), own.marker.at)
            own = TimerMarker(Marker(own.marker.job_id, at), True, own.links)
            # The text has the same length, so this works on a full disk too.
            with marker_path(self._machine, name).open("r+b") as file:
                file.write(_text(own))
                file.flush()
                os.fsync(file.fileno())
        for link in map(Path, own.links):
            link.unlink(missing_ok=True)
            files.sync_directory(link.parent)
        systemd.systemctl("daemon-reload")
        return Result(outcome="done", at=own.marker.at)

    def _release(
        self, order: Order, name: str, own: TimerMarker | None, *, is_active: bool
    ) -> Result:
        if own is None:
            return (
                Result(outcome="done", at=self._receipts.time_of(order.job_id))
                if is_active
                else refused(GONE)
            )
        if reason := self._machine.read_only:
            return refused(reason)
        if order.action == "prepare_release":
            return Result(outcome="ready")
        at = self._machine.now()
        if order.after is not None and at <= order.after:
            return Result(
                outcome="ready", reason="waiting for the job's last scheduled time", retry_seconds=2
            )
        if not is_active:
            try:
                self._enable(order.job_id, name, own, at)
            except OSError as error:
                if systemd.show([name])[name].get("ActiveState") == "active":
                    raise
                for link in own.links:
                    Path(link).unlink(missing_ok=True)
                self._receipts.delete(order.job_id)
                return refused(f"cannot enable {name}: {os_error_text(error)}")
        self._remove_marker(name)
        return Result(outcome="done", at=self._receipts.time_of(order.job_id))

    def _enable(self, job_id: str, name: str, own: TimerMarker, at: datetime) -> None:
        self._receipts.store(job_id, at)
        with suppress(FileNotFoundError):  # or a persistent timer repeats the job's last run
            os.utime(STAMPS / f"stamp-{name}", (at.timestamp(), at.timestamp()))
        for link, target in own.links.items():
            Path(link).parent.mkdir(0o755, exist_ok=True)
            with suppress(FileExistsError):
                Path(link).symlink_to(target)
            files.sync_directory(Path(link).parent)
        systemd.systemctl("start", "--", name)

    def _remove_marker(self, name: str) -> None:
        path = marker_path(self._machine, name)
        path.unlink()
        with suppress(OSError):  # it has other drop-ins
            path.parent.rmdir()
        files.sync_directory(Path(UNITS))
        systemd.systemctl("daemon-reload")


def _text(own: TimerMarker) -> bytes:
    lines = [mark("disabled" if own.is_final else "stopping", own.marker)]
    lines += (f"# enabled by {link} -> {target}" for link, target in own.links.items())
    return "".join(f"{it}\n" for it in lines).encode(errors="surrogateescape")
