"""Discovery of crontab files, and detection of this host's cron and time zone."""

import re
import shutil
import zoneinfo
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from croncord.errors import ConfigError, Invalid
from croncord.features.imports.crontab import CRONS, Cron, Entry, cron_of
from croncord.features.imports.crontab.origin import UNNAMED, Crontab
from croncord.features.imports.crontab.unix_users import find_user, has_unix_users
from croncord.text.files import STANDARD_INPUT, decode_text, name_of, normalize_newlines, read_bytes

SYSTEM_FILES = ("/etc/crontab", "/etc/cron.d")
SPOOLS = {
    "/var/spool/cron/crontabs": "",
    "/var/spool/cron/tabs": "cronie",
    "/var/spool/cron": "cronie",
    "/etc/crontabs": "busybox",
    "/var/cron/tabs": "bsd",
}
"""Spool directories with one crontab per user, and the cron implementation if it is unique."""
_DEBIANS_NAMES = re.compile(r"[A-Za-z0-9_-]+")
_LEFT_OVER = re.compile(r"[.#].*|.*~|.*\.rpm(save|orig|new)")
BYTES_MAX = 2 * 2**20
_SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_DEBIAN = Path("/etc/debian_version")
_ZONE_LINK = Path("/etc/localtime")
_ZONE_FILE = Path("/etc/timezone")


@dataclass
class Found:
    """The crontabs found in the given files and directories."""

    crontabs: list[Crontab] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)
    """Files that cron would not read."""
    folders: list[str] = field(default_factory=list)
    """Location prefixes that were scanned. A crontab there that was not found has been removed."""


def all_crontab_locations() -> list[str]:
    """Return the system and user crontab locations that exist on this host."""
    return [place for place in (*SYSTEM_FILES, *SPOOLS) if Path(place).exists()]


def find_crontabs(
    names: Iterable[str], *, system: bool, user: str = "", cron: Cron | None = None
) -> Found:
    """Read the crontabs in files and directories. `-` is standard input.

    /etc/crontab and /etc/cron.d have a user column regardless of `system`. Files in a spool
    directory belong to the user that they are named after. `cron` is the implementation, or None to
    detect it. Raises ConfigError or Invalid for unreadable input.
    """
    found = Found()
    for name in names:
        path = Path(name)
        if name == STANDARD_INPUT or not path.is_dir():
            found.crontabs.append(_read(name, system=system, user=user, cron=cron))
            continue
        place = str(path.absolute())
        found.folders.append("crontab of " if place in SPOOLS else f"{place}/")
        is_system = system or place in SYSTEM_FILES
        for inner in _files(path):
            if is_read(inner.name, cron or machine_cron(), system=is_system):
                found.crontabs.append(_read(str(inner), system=system, user=user, cron=cron))
            elif not inner.name.startswith("."):  # Debian's packages leave a .placeholder
                found.ignored.append(str(inner))
    return found


def _files(directory: Path) -> list[Path]:
    try:
        return sorted(path for path in directory.iterdir() if path.is_file())
    except OSError as e:
        hint = "Only root can read the crontabs of all users."
        raise ConfigError(f"cannot read {directory}: {e.strerror}", hint=hint) from e


def is_read(name: str, cron: Cron, *, system: bool) -> bool:
    """Whether cron reads a file of that name. Debian's is strict about system crontabs."""
    if system and cron is CRONS["debian"]:
        return _DEBIANS_NAMES.fullmatch(name) is not None
    return _LEFT_OVER.fullmatch(name) is None


def _read(name: str, *, system: bool, user: str, cron: Cron | None) -> Crontab:
    text = _text(name)
    place = Path(name).absolute()
    is_piped = name == STANDARD_INPUT or not place.is_file()
    if is_piped:
        where = f"crontab of {user}" if user else UNNAMED
    elif str(place) in SYSTEM_FILES or str(place.parent) in SYSTEM_FILES:
        return Crontab(name, text, True, "", cron or machine_cron(), str(place), is_installed=True)
    elif str(place.parent) in SPOOLS:
        cron = cron or CRONS.get(SPOOLS[str(place.parent)]) or machine_cron()
        user = user or place.name
        return Crontab(name, text, False, user, cron, f"crontab of {user}", is_installed=True)
    else:
        where = str(place)
    cron = cron or cron_of(text, system=system, likely=machine_cron())
    path = UNNAMED if is_piped else name
    return Crontab(path, text, system, "" if system else user, cron, where)


def _text(name: str) -> str:
    """Read a crontab. Invalid bytes are preserved so that the parser rejects their lines."""
    data = read_bytes(name, at_most=BYTES_MAX)
    try:
        text = decode_text(data, name_of(name))
    except Invalid:
        if b"\0" in data:
            raise
        text = data.decode("utf-8-sig", errors="surrogateescape")
    return text if "\n" in text else normalize_newlines(text)


def machine_cron() -> Cron:
    """Detect this host's cron implementation; Debian's if none is installed."""
    if crond := shutil.which("crond", path=_SYSTEM_PATH):
        return CRONS["busybox" if Path(crond).resolve().name == "busybox" else "cronie"]
    has_other = shutil.which("cron", path=_SYSTEM_PATH) and not _DEBIAN.exists()
    return CRONS["cronie" if has_other else "debian"]


def doubts_about(entry: Entry, crontab: Crontab) -> Iterator[str]:
    """Yield warnings if this host's users and programs suggest a misread user column."""
    if not has_unix_users():
        return
    first, _, rest = entry.command.strip().partition(" ")
    if crontab.system and find_user(entry.user) is None:
        other = "" if crontab.is_installed else ", or omit --system if this is a user crontab"
        yield (
            f"user {entry.user} does not exist on this host; "
            f"if {entry.user} is the program, add the missing user column before it{other}"
        )
    elif not crontab.system and rest and find_user(first) and shutil.which(first) is None:
        yield f"{first} is a user on this host; if this is a system crontab, use --system"


def machine_zone() -> str:
    """Return the time zone that cron uses on this host. Raises ConfigError if unknown."""
    try:
        target = str(_ZONE_LINK.readlink())
    except FileNotFoundError:
        return "UTC"  # the C library's default without this file
    except OSError:
        target = ""  # a copy, not a link; Debian also stores the name in /etc/timezone
    if "zoneinfo/" in target:
        return target.rpartition("zoneinfo/")[2]
    try:
        return _ZONE_FILE.read_text("ascii").strip()
    except (OSError, UnicodeDecodeError) as e:
        if zone := _copied_zone():
            return zone
        raise ConfigError(
            "cannot detect the time zone of this host; "
            "make /etc/localtime a link to a file in /usr/share/zoneinfo",
            hint="Specify the time zone, for example --tz Europe/Berlin.",
        ) from e


def _copied_zone() -> str:
    """Return the zone whose file equals /etc/localtime; empty if there is none."""
    for directory in map(Path, zoneinfo.TZPATH):
        with suppress(OSError):  # most directories of the search path do not exist
            data = _ZONE_LINK.read_bytes()
            table = (directory / "zone.tab").read_text("utf-8")  # it omits the old aliases
            names = re.findall(r"^[^#\s]+\t\S+\t(\S+)", table, re.MULTILINE)
            offsets = sorted(f"Etc/{it.name}" for it in directory.glob("Etc/GMT*"))
            for name in ("UTC", *names, *offsets):
                if (file := directory / name).is_file() and file.read_bytes() == data:
                    return name
    return ""
