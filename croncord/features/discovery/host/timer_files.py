"""The files that a timer's adoption changes: its links, its stamp and two drop-ins."""

import os
import re
import shutil
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from croncord.features.discovery.host import files
from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.crontab.marker import Marker, mark, unmark
from croncord.features.imports.systemd.host import STAMPS
from croncord.features.imports.systemd.units import HANDOVER_DROP_IN, MARKER_FILE

UNITS: Final = "/etc/systemd/system"
_STAGING: Final = f"{UNITS}/.croncord"
"""A drop-in directory has this name while it is filled or emptied. systemd ignores it."""
_OWNS_FOLDER: Final = "# CronCord created this directory"
_BLOCKS: Final = "# Its service starts this timer only if it is enabled"
_PERSISTENT: Final = b"# CronCord is moving this timer.\n[Timer]\nPersistent=true\n"

Links = dict[str, str]
"""The targets of links, by the links' names on the host."""


class TimerMarker(NamedTuple):
    """The drop-in of an adopted timer."""

    marker: Marker
    is_final: bool
    """Whether the timer was stopped, and `marker` has the time of its last run."""
    links: Links
    """Those that enabled it."""
    owns_folder: bool
    blocks_start: bool = False
    """The service wants its timer, so conditions keep the job's runs from starting that."""

    @property
    def heading(self) -> str:
        """The first line. Its length is the same for all times and stages."""
        return mark("disabled" if self.is_final else "stopping", self.marker)


def marked_timers(machine: Machine) -> set[str]:
    return {it.parent.stem for it in machine.path(UNITS).glob(f"*.timer.d/{MARKER_FILE}")}


def enabling_links(machine: Machine, folder: str) -> dict[str, Links]:
    """Return the links in a directory of units that make other units start a timer, by its name."""
    found: dict[str, Links] = defaultdict(dict)
    for pattern in ("*.wants/*.timer", "*.requires/*.timer"):
        for link in machine.path(folder).glob(pattern):
            if link.is_symlink() and (target := os.readlink(link)) != os.devnull:  # noqa: PTH115 - a Path would normalize it
                found[link.name][f"{folder}/{link.parent.name}/{link.name}"] = target
    return dict(found)


def discard_staging(machine: Machine) -> None:
    if machine.path(_STAGING).exists():
        shutil.rmtree(machine.path(_STAGING))


class TimerFiles:
    """The files of one timer. Each method can raise OSError."""

    def __init__(self, machine: Machine, name: str) -> None:
        self._machine = machine
        self.folder = machine.path(f"{UNITS}/{name}.d")
        self._marker = self.folder / MARKER_FILE
        self._stamp = machine.path(f"{STAMPS}/stamp-{name}")

    def read_marker(self) -> TimerMarker | None:
        try:
            first, *others = self._marker.read_text(errors="surrogateescape").split("\n")
        except (FileNotFoundError, NotADirectoryError):
            return None
        stage, marker = unmark(first)
        matches = (re.fullmatch(r"# enabled by (.+?) -> (.+)", it) for it in others)
        links = {it[1]: it[2] for it in matches if it}
        is_final = stage == "disabled"
        owns_folder = _OWNS_FOLDER in others
        return marker and TimerMarker(marker, is_final, links, owns_folder, _BLOCKS in others)

    def write_marker(self, marker: TimerMarker) -> None:
        lines = [marker.heading, *(f"# enabled by {it} -> {to}" for it, to in marker.links.items())]
        lines += [_OWNS_FOLDER] if marker.owns_folder else []
        if marker.blocks_start:
            paths = (*marker.links, f"{UNITS}/{self.folder.name}/{HANDOVER_DROP_IN}")
            lines += [_BLOCKS, "[Unit]", *(f"ConditionPathExists=|{it}" for it in paths)]
        data = os.fsencode("".join(f"{it}\n" for it in lines))
        if self.folder.exists():
            if self._marker.exists() and self.read_marker() is None:
                raise OSError(f"{self._marker} exists and is not CronCord's; rename it")
            files.write(self._marker, data, 0o644)
            return
        staging = self._machine.path(_STAGING)
        try:
            staging.mkdir()
            staging.chmod(0o755)
            files.write(staging / MARKER_FILE, data, 0o644)
            staging.rename(self.folder)
        finally:
            discard_staging(self._machine)
        files.sync_directory(self.folder.parent)

    def update_marker(self, marker: TimerMarker) -> None:
        """Overwrite the time and the stage. This needs no free space."""
        with self._marker.open("r+b") as file:
            file.write(marker.heading.encode())
            file.flush()
            os.fsync(file.fileno())

    def remove_marker(self, marker: TimerMarker) -> None:
        self.end_persistence()
        for unfinished in self.folder.glob(f".*{MARKER_FILE}.new"):
            unfinished.unlink()
        if marker.owns_folder and list(self.folder.iterdir()) == [self._marker]:
            self.folder.rename(self._machine.path(_STAGING))
            files.sync_directory(self.folder.parent)
            discard_staging(self._machine)
        else:
            self._marker.unlink()
            files.sync_directory(self.folder)

    def begin_persistence(self) -> None:
        """Make systemd use the stamp, from its next reload on."""
        if not (self.folder / HANDOVER_DROP_IN).exists():
            files.write(self.folder / HANDOVER_DROP_IN, _PERSISTENT, 0o644)

    def end_persistence(self) -> None:
        (self.folder / HANDOVER_DROP_IN).unlink(missing_ok=True)

    def stamp(self) -> datetime | None:
        """Return the last trigger of a persistent timer. Like systemd, ignore a future one."""
        try:
            at = datetime.fromtimestamp(self._stamp.stat().st_mtime, UTC)
        except FileNotFoundError:
            return None
        return at if at <= self._machine.now() else None

    def set_stamp(self, at: datetime) -> None:
        """Create the stamp with its time in one step, because a later time means a trigger."""
        _make_folder(self._stamp.parent)
        new = self._stamp.with_name(".croncord")
        new.touch(0o644)
        nanoseconds = round(at.timestamp() * 10**6) * 1000
        os.utime(new, ns=(nanoseconds, nanoseconds))
        new.replace(self._stamp)
        files.sync_directory(self._stamp.parent)

    def remove_stamp(self) -> None:
        self._stamp.unlink(missing_ok=True)

    def remove_links(self, links: Links) -> None:
        for link in map(self._machine.path, links):
            if link.is_symlink():
                link.unlink()
                files.sync_directory(link.parent)

    def restore_links(self, links: Links) -> None:
        for name, target in links.items():
            if not os.path.lexists(link := self._machine.path(name)):
                _make_folder(link.parent)
                link.symlink_to(target)
                files.sync_directory(link.parent)


def _make_folder(folder: Path) -> None:
    if not folder.exists():
        folder.mkdir(parents=True)
        folder.chmod(0o755)
        files.sync_directory(folder.parent)
