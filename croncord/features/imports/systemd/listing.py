"""Unit files in one text, as `systemctl cat` prints them: each below a comment with its path.

`systemctl cat` names only the template of an instance, so the user has to change `dump@.timer` in
that comment to `dump@main.timer`.
"""

import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Final

from croncord.errors import ConfigError, FieldError, Invalid
from croncord.features.imports.systemd.units import NAME_PATTERN, UnitFile

_HEADER: Final = re.compile(
    rf"# ((?:[/~]\S{{0,255}}/)?(?:{NAME_PATTERN}|(?:{NAME_PATTERN}|timer|service)\.d/[^/]+\.conf))"
)
_READ_CHARACTERS_MAX: Final = 4_000_000
_HINT: Final = (
    "Use the output of `systemctl cat NAME.timer NAME.service`, or put a line such as "
    "`# backup.timer` or `# backup.service.d/override.conf` above each file."
)


class Listing:
    """The files of a text. Raises ConfigError if it has no timer or a file has no name."""

    def __init__(self, text: str) -> None:
        self._units: dict[str, UnitFile] = {}
        self._drop_ins: dict[str, dict[str, UnitFile]] = {}
        self._characters_read = 0
        for file in _split(text):
            files = self._units
            if file.path.suffix == ".conf":
                files = self._drop_ins.setdefault(file.path.parent.stem, {})
            if files.setdefault(file.path.name, file).text != file.text:
                message = f"the input has two different files named {file.path.name}"
                raise ConfigError(message, hint="Remove one of them.")
        self.timers = [name for name in self._units if name.endswith(".timer")]
        if not self.timers:
            raise ConfigError("the input has no timer unit", hint=_HINT)

    def find(self, name: str) -> UnitFile | None:
        return self._counted(self._units[name]) if name in self._units else None

    def drop_ins(self, names: list[str]) -> list[UnitFile]:
        return [self._counted(it) for name in names for it in self._drop_ins.get(name, {}).values()]

    def _counted(self, file: UnitFile) -> UnitFile:
        """Limit the work for a text in which many timers share large files."""
        self._characters_read += len(file.text) + len(file.path.name)
        if self._characters_read > _READ_CHARACTERS_MAX:
            raise ConfigError(
                f"the timers and their services exceed {_READ_CHARACTERS_MAX:,} characters",
                hint="Split the input into smaller parts.",
            )
        return file


def _split(text: str) -> Iterator[UnitFile]:
    files: list[tuple[str, list[str]]] = []
    for number, line in enumerate(text.split("\n"), 1):
        # Many unit files start with a comment that repeats their path.
        is_first_line = bool(files) and not files[-1][1]
        if not is_first_line and (header := _HEADER.fullmatch(line.strip())):
            files.append((header[1], []))
        elif files:
            files[-1][1].append(line)
        elif re.fullmatch(r"\[\w+\]", line.strip()):
            raise ConfigError(f"the unit at line {number} has no file name", hint=_HINT)
    for path, lines in files:
        yield UnitFile(PurePosixPath(path), "\n".join(lines).rstrip())


def is_unit_name(name: str) -> bool:
    return re.fullmatch(NAME_PATTERN, name) is not None


def join_files(files: Sequence[tuple[str, str]]) -> str:
    """Return one text for files given by name and content. Raises Invalid."""
    for name, text in files:
        if not is_unit_name(name) and not _HEADER.match(text):
            message = f"{name} is not a .timer or .service file; upload other files one at a time"
            raise Invalid(
                [FieldError("text", message)],
                hint="Start a systemd drop-in with a line such as `# backup.service.d/override.conf`.",
            )
    return "\n\n".join(f"# {name}\n{text}" if is_unit_name(name) else text for name, text in files)
