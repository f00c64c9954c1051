"""Units: their files, drop-ins, templates and specifiers, as systemd.unit(5) defines them."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Final, NamedTuple, Protocol, TypeVar

from croncord.features.imports.crontab.marker import unmark
from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.values import unquote

UNIT_CHARACTERS_MAX: Final = 65536
_DIRECTIVES_MAX: Final = 200
NAME_PATTERN: Final = r"[A-Za-z0-9:_.\\@-]{1,247}\.(?:timer|service)"
BOOT_TRIGGERS: Final = ("OnBootSec", "OnStartupSec", "OnActiveSec")
HANDOVER_DROP_IN: Final = "zz-croncord.conf"
"""Exists only during a timer's adoption or release, and is no part of its definition."""
MARKER_FILE: Final = "croncord.conf"
"""The drop-in of an adopted timer, which is no part of its definition either."""
_TRIGGERS: Final = ("OnCalendar", "OnUnitActiveSec", "OnUnitInactiveSec", *BOOT_TRIGGERS)
_SHORTHANDS: Final = {"TimeoutSec": ("TimeoutStartSec", "TimeoutStopSec")}
_ASSIGNMENT: Final = re.compile(r"([\w.-]{1,64})[ \t]*=[ \t]*(.*)", re.ASCII)

T = TypeVar("T")


class UnitFile(NamedTuple):
    path: PurePosixPath
    text: str


class UnitFiles(Protocol):
    """A place that holds unit files."""

    def find(self, name: str) -> UnitFile | None:
        """Return the main file of a unit. Raises Refused."""

    def drop_ins(self, names: list[str]) -> Iterable[UnitFile]:
        """Return the files in the directories `NAME.d`, highest priority first. Raises Refused."""


@dataclass
class Unit:
    """A unit's directives after all drop-ins. Reading removes them, so the unsupported remain."""

    name: str
    path: PurePosixPath
    specifiers: Mapping[str, str]
    directives: dict[str, list[str]] = field(default_factory=dict)
    """Keyed by `Section.Name` if the directive is not in the section of the unit's type."""
    is_installable: bool = False
    """Whether `systemctl enable` and `disable` apply to it."""
    drop_ins: frozenset[str] = frozenset()
    """The file names of its drop-ins."""

    def take_all(self, name: str, parse: Callable[[str], T]) -> list[T]:
        """Return the values of a list directive. Raises Refused."""
        try:
            return [parse(value) for value in self.directives.pop(name, ())]
        except ValueError as error:
            raise Refused(f"{name.rpartition('.')[2]} in {self.name} {error}") from None

    def take(self, name: str, parse: Callable[[str], T]) -> T | None:
        """Return the last value of a directive. Raises Refused."""
        del self.directives.get(name, [])[:-1]
        return next(iter(self.take_all(name, parse)), None)

    def expand(self, text: str) -> str:
        """Replace specifiers such as `%i`. Raises ValueError."""

        def value(match: re.Match[str]) -> str:
            if match[1] not in self.specifiers:
                raise ValueError(
                    f"uses the specifier {match[0]}, whose value the import does not know; "
                    "replace it with its value, or write %% for a percent sign"
                )
            return self.specifiers[match[1]]

        return re.sub(r"%([A-Za-z0-9%])", value, text)


def load(name: str, files: UnitFiles, specifiers: Mapping[str, str]) -> Unit | None:
    """Read a unit, or its template, with all drop-ins. Raises Refused."""
    main = files.find(name) or files.find(template_of(name))
    if main is None:
        return None
    kind = name.rpartition(".")[2]
    drop_ins: dict[str, UnitFile] = {}
    for names in (_drop_in_names(name), _drop_in_names(main.path.name), [kind]):
        for file in files.drop_ins(names):
            drop_ins.setdefault(file.path.name, file)
    parts = [main, *(drop_ins[it] for it in sorted(drop_ins) if not _is_of_adoption(drop_ins[it]))]
    if sum(len(file.text) for file in parts) > UNIT_CHARACTERS_MAX:
        raise Refused(f"{name} is longer than the limit of {UNIT_CHARACTERS_MAX:,} characters")
    unit = Unit(name, main.path, {**specifiers, **_own_specifiers(name, main.path)})
    unit.drop_ins = frozenset(drop_ins)
    for file in parts:
        for section, key, value in _assignments(file):
            if section == "Install":
                unit.is_installable = True
            elif not section.startswith("X-") and not key.startswith("X-"):
                _assign(unit, key if section == kind.title() else f"{section}.{key}", value)
    return unit


def _is_of_adoption(file: UnitFile) -> bool:
    is_marker = file.path.name == MARKER_FILE and unmark(file.text.partition("\n")[0])[1]
    return bool(is_marker) or file.path.name == HANDOVER_DROP_IN


def template_of(name: str) -> str:
    return re.sub(r"@.*\.", "@.", name)


def _drop_in_names(name: str) -> list[str]:
    """For `a-b@c.timer`, return it, `a-b@.timer` and `a-.timer`."""
    stem, _, kind = name.rpartition(".")
    dashes = [it.end() for it in re.finditer("-", stem.partition("@")[0])]
    return [name, template_of(name), *(f"{stem[:end]}.{kind}" for end in reversed(dashes))]


def _own_specifiers(name: str, path: PurePosixPath) -> dict[str, str]:
    stem = name.rpartition(".")[0]
    prefix, _, instance = stem.partition("@")
    parts = {"p": prefix, "i": instance, "j": prefix.rpartition("-")[2]}
    try:
        parts |= {key.upper(): unquote(part.replace("-", "/")) for key, part in parts.items()}
    except ValueError as error:
        raise Refused(f"the name {name} {error}") from None
    if path.is_absolute():
        parts |= {"y": str(path), "Y": str(path.parent)}
    as_path = "/" + (parts["I"] or parts["P"]).lstrip("/")
    return {**parts, "n": name, "N": stem, "f": as_path, "%": "%"}


def _assign(unit: Unit, key: str, value: str) -> None:
    """Add a value. An empty one clears the directive, or all triggers, conditions or assertions."""
    keys: Iterable[str] = _SHORTHANDS.get(key, (key,))
    if value:
        for each in keys:
            unit.directives.setdefault(each, []).append(value)
        if len(unit.directives) > _DIRECTIVES_MAX:
            raise Refused(f"{unit.name} has more than {_DIRECTIVES_MAX} different directives")
        return
    if key in _TRIGGERS:
        keys = _TRIGGERS
    elif family := re.match(r"Unit\.(Condition|Assert)", key):
        keys = [it for it in unit.directives if it.startswith(family[0])]
    for each in keys:
        unit.directives.pop(each, None)


def _assignments(file: UnitFile) -> Iterator[tuple[str, str, str]]:
    section = ""
    for number, line in _joined_lines(file.text):
        if heading := re.fullmatch(r"\[([^]]{1,64})\]", line):
            section = heading[1]
        elif section and (match := _ASSIGNMENT.fullmatch(line)):
            yield section, match[1], match[2]
        elif line:
            expected = "Name=value" if section else "a section such as [Unit]"
            raise Refused(f"line {number} of {file.path} must be {expected}, not {line[:40]!r}")


def _joined_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the lines without comments. A backslash at the end continues a line."""
    start = ""
    for number, line in enumerate([*text.split("\n"), ""], 1):
        if line.lstrip().startswith(("#", ";")):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2:
            start += line[:-1] + " "
        else:
            yield number, (start + line).strip(" \t\r")
            start = ""
