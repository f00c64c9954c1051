"""The unit files of this host, and the state of its timers."""

import os
import socket
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Final

from croncord.errors import ConfigError, Invalid
from croncord.features.imports.crontab.unix_users import find_user
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.conversion import Timer
from croncord.features.imports.systemd.listing import Listing, is_unit_name
from croncord.features.imports.systemd.units import UnitFile, template_of
from croncord.text.files import STANDARD_INPUT, read_text

SEARCH_PATH: Final = (
    *("/etc/systemd/system.control", "/run/systemd/system.control", "/run/systemd/transient"),
    *("/run/systemd/generator.early", "/etc/systemd/system", "/etc/systemd/system.attached"),
    *("/run/systemd/system", "/run/systemd/system.attached", "/run/systemd/generator"),
    *("/usr/local/lib/systemd/system", "/lib/systemd/system", "/usr/lib/systemd/system"),
    "/run/systemd/generator.late",
)
BOOTED_MARKER: Final = Path("/run/systemd/system")
STAMPS: Final = Path("/var/lib/systemd/timers")
_LIST_ACTIVE: Final = "systemctl list-units --type=timer --state=active --plain --no-legend --full"


class Directories:
    """Unit files in directories, highest priority first."""

    def __init__(self, folders: Iterable[Path]) -> None:
        self.folders = [_real(it) for it in folders]

    def path_of(self, name: str) -> Path | None:
        """Return a unit's file. Raises Refused for a masked service.

        The mask of a timer is skipped, because masking the timer is a step of the migration.
        """
        for path in (_real(folder / name) for folder in self.folders):
            if os.access(path, os.F_OK):
                if path.stat().st_size:
                    return path
                if name.endswith(".service"):
                    raise Refused(f"{name} is masked or empty, so systemd does not run it")
        return None

    def has(self, timer: str) -> bool:
        """Whether there is a file for a timer or for its template."""
        return bool(self.path_of(timer) or self.path_of(template_of(timer)))

    def find(self, name: str) -> UnitFile | None:
        path = self.path_of(name)
        return _read(path) if path else None

    def drop_ins(self, names: list[str]) -> Iterator[UnitFile]:
        for folder in (it / f"{name}.d" for it in self.folders for name in names):
            if os.access(folder, os.F_OK):
                if not os.access(folder, os.R_OK):
                    raise Refused(f"{folder} cannot be read; run the import as root")
                yield from map(_read, folder.glob("[!.]*.conf"))

    def names(self, pattern: str) -> set[str]:
        return {path.name for folder in self.folders for path in folder.glob(pattern)}


def _real(path: Path) -> Path:
    return Path(os.path.realpath(path))  # Path.resolve raises an error for a loop of links


def _read(path: Path) -> UnitFile:
    is_empty = os.access(path, os.R_OK) and not path.stat().st_size  # reading a pipe would block
    try:
        return UnitFile(PurePosixPath(path.as_posix()), "" if is_empty else read_text(path))
    except Invalid as error:
        raise Refused(error.message) from None


class Host:
    """Finds the timers that the command line names."""

    def __init__(self) -> None:
        self._system = Directories(map(Path, SEARCH_PATH))

    def all_timers(self, imported: Iterable[str]) -> list[Timer]:
        """Return the system's timers. Disabled instances are known only by their `imported` jobs."""
        names = {name for name in self._system.names("*.timer") if self._system.path_of(name)}
        names |= self._active | {name for name in (*self._enabled, *imported) if "@" in name}
        return [self._installed(it) for it in sorted(names) if is_unit_name(it) and "@." not in it]

    def timers(self, arguments: Sequence[str]) -> Iterator[Timer]:
        """Yield the timers for unit names, paths and `-`. Raises ConfigError, Invalid."""
        has_timer = any(it.endswith(".timer") for it in arguments)
        services = [_real(Path(it).parent) for it in arguments if _is_service_file(it)]
        for argument in arguments:
            if not (has_timer and _is_service_file(argument)):
                yield from self._named(argument, services)

    def _named(self, argument: str, services: Sequence[Path]) -> list[Timer]:
        path = Path(argument)
        name = path.name.removesuffix(".service").removesuffix(".timer") + ".timer"
        exists = os.access(path, os.F_OK)
        is_path = path.name != argument or (exists and is_unit_name(argument))
        is_name = not is_path and argument != STANDARD_INPUT and is_unit_name(name)
        if is_name and (not exists or self._system.path_of(name)):
            return [self._installed(name)]
        if exists and path.is_dir():
            names = sorted(it.name for it in path.glob("*[!@].timer") if is_unit_name(it.name))
            if not names:
                raise ConfigError(f"the directory {path} has no .timer files")
            return [self._in_folder(it, path, services) for it in names]
        if is_unit_name(path.name):
            return [self._in_folder(name, path.parent, services)]
        listing = Listing(read_text(argument))
        return [Timer(it, listing) for it in listing.timers]

    def _in_folder(self, name: str, folder: Path, services: Sequence[Path]) -> Timer:
        if _real(folder) in self._system.folders:
            return self._installed(name)
        return Timer(name, Directories([folder, *services]))

    def _installed(self, name: str) -> Timer:
        path = self._system.path_of(name)
        if path and "@" not in name and path.parent in self._system.folders:
            name = path.name  # an alias must not become a second job
        return Timer(
            name, self._system, is_stopped=name not in self._active, triggered_at=_stamp(name)
        )

    @cached_property
    def _enabled(self) -> set[str]:
        return self._system.names("*.wants/*.timer") | self._system.names("*.requires/*.timer")

    @cached_property
    def _active(self) -> set[str]:
        """The started timers or, if systemd is not running, those that it would start."""
        if not BOOTED_MARKER.exists():
            paths = (it / name for it in self._system.folders for name in self._enabled)
            return self._enabled - {it.name for it in paths if it.is_char_device()}
        try:
            listed = subprocess.check_output(_LIST_ACTIVE.split(), text=True, timeout=30)  # noqa: S603 - a fixed command
        except (OSError, subprocess.SubprocessError) as error:
            raise ConfigError(
                f"cannot list the active timers: {error}",
                hint="Check that `systemctl list-timers` works, or import copies of the unit files.",
            ) from None
        return {line.split()[0] for line in listed.splitlines() if line.strip()}


def _stamp(name: str) -> datetime | None:
    """Return the time that systemd keeps for a persistent timer, even after it is disabled."""
    try:
        return datetime.fromtimestamp((STAMPS / f"stamp-{name}").stat().st_mtime, UTC)
    except OSError:
        return None


def _is_service_file(argument: str) -> bool:
    return argument.endswith(".service") and os.access(argument, os.F_OK)


def host_specifiers(user: str) -> dict[str, str]:
    """Return the specifiers that describe this host and the owner of user units.

    `%H` therefore works only in an import on the timer's host.
    """
    name = socket.gethostname()
    found = {"H": name, "l": name.partition(".")[0]}
    if user and (account := find_user(user)):
        found |= {"h": account.home, "U": str(account.uid), "t": f"/run/user/{account.uid}"}
    return found
