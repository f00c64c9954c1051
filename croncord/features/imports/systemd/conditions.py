"""Conversion of a unit's conditions, assertions and required mounts to bash; see systemd.unit(5).

Simple path conditions become tests of the shell. For the others, the script asks `systemd-analyze
condition`, because their rules are long and differ between the versions of systemd.
"""

import re
from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import chain
from pathlib import PurePosixPath
from shlex import quote
from typing import Final, NamedTuple, TypeVar

from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.directives import waived_names
from croncord.features.imports.systemd.script import Command, parse_commands
from croncord.features.imports.systemd.units import Unit
from croncord.features.imports.systemd.values import quoted_words, unquote

T = TypeVar("T")

_DEPTH_MAX: Final = 20
"""Each directory above a required path adds a line to the script."""
_SHELL_TESTS: Final = {
    "PathExists": "[[ -e {0} ]]",
    "PathIsDirectory": "[[ -d {0} ]]",
    "PathIsSymbolicLink": "[[ -L {0} ]]",
    "PathIsMountPoint": "is_mount_point {0}",
    "FileNotEmpty": "[[ -f {0} && -s {0} ]]",
    "FileIsExecutable": "[[ -f {0} && $(stat -Lc %A {0}) == *[xst]* ]]",
}
_ON_PATHS: Final = frozenset(
    {*_SHELL_TESTS, "PathExistsGlob", "DirectoryNotEmpty", "PathIsReadWrite", "PathIsEncrypted"}
)
_ON_HOST: Final = frozenset(
    {"ACPower", "Architecture", "CPUFeature", "CPUs", "Capability", "Firmware", "Host", "Memory"}
    | {"KernelCommandLine", "KernelVersion", "OSRelease", "Security", "Virtualization"}
)
_ON_MANAGER: Final = frozenset({"User", "Group"})
"""These describe systemd's own process, so a script can test them only if it has the same user."""
_VALUE: Final = re.compile(r"(\|?)\s*(!?)\s*(.*)", re.DOTALL)


class _Test(NamedTuple):
    text: str
    """The directive, for the run's log."""
    command: str
    is_triggering: bool
    access: str
    """The arguments of `require_access`; empty if the test reads no path."""


class Conditions:
    """Takes the conditions of a timer and its service. Unsupported ones remain in their unit."""

    def __init__(
        self, timer: Unit, service: Unit, without: Collection[str], notes: list[str]
    ) -> None:
        self._timer = timer
        self._service = service
        self._waived = waived_names(without)
        self._notes = notes

    def take_commands(self) -> list[Command]:
        """Return the commands of ExecCondition. Raises Refused."""
        parse = partial(parse_commands, expand=self._service.expand)
        return list(chain(*self._take(self._service, "ExecCondition", parse)))

    def take_tests(self, limited_user: str) -> list[str]:
        """Return lines of bash for `Script.tests`. Raises Refused.

        `limited_user` is the script's user; empty if systemd itself runs as that user.
        """
        return [*self._lines(self._timer, limited_user), *self._lines(self._service, limited_user)]

    def _lines(self, unit: Unit, limited_user: str) -> Iterator[str]:
        for paths in self._take(unit, "Unit.RequiresMountsFor", partial(_paths, unit)):
            yield from self._require_mounts(paths)
        kinds = _ON_PATHS | _ON_HOST | (frozenset() if limited_user else _ON_MANAGER)
        for family, stop in (("Condition", "skip"), ("Assert", "fail")):
            tests = self._tests(unit, family, kinds)
            if limited_user:
                yield from self._require_access(tests, limited_user)
            for group in _alternatives(tests):
                message = quote(f"{' or '.join(it.text for it in group)} is not met")
                yield " || ".join([*(it.command for it in group), f"{stop} {message}"])

    def _tests(self, unit: Unit, family: str, kinds: Collection[str]) -> list[_Test]:
        start = f"Unit.{family}"
        keys = [it for it in unit.directives if it.startswith(start)]
        tests: list[_Test] = []
        for key in keys:
            if (kind := key.removeprefix(start)) in kinds:
                tests += self._take(unit, key, partial(_test, unit, family, kind))
        if any(it.startswith("|") for key in keys for it in unit.directives.get(key, ())):
            # Without one alternative, the others would skip runs that systemd starts.
            self._notes += (
                f"imported without {it.text}, because one of its alternatives is left out"
                for it in tests
                if it.is_triggering
            )
            tests = [it for it in tests if not it.is_triggering]
        if any(it.command.startswith("systemd_condition") for it in tests):
            self._notes.append(
                "the script tests conditions with systemd-analyze, version 243 or later"
            )
        return tests

    def _take(self, unit: Unit, key: str, parse: Callable[[str], T]) -> list[T]:
        """Return a directive's values, except those that the user leaves out. Raises Refused."""
        name = key.removeprefix("Unit.")
        if name.lower() in self._waived:
            return []
        taken = []
        for value in unit.directives.pop(key, ()):
            try:
                taken.append(parse(value))
            except ValueError as error:
                if "conditions" not in self._waived:
                    raise Refused(
                        f"{name} in {unit.name} {error}; if the job is safe to run anyway, "
                        "import it with --without conditions"
                    ) from None
                unit.directives.setdefault(key, []).append(value)
        return taken

    def _require_mounts(self, paths: list[PurePosixPath]) -> Iterator[str]:
        folders = dict.fromkeys(it for path in paths for it in (*path.parents[::-1], path))
        yield from (
            f"require_mount {quote(str(it))} {quote(_mount_unit(it))}" for it in folders if it.name
        )
        self._notes.append("RequiresMountsFor mounts nothing; a run fails if a mount is missing")

    def _require_access(self, tests: list[_Test], user: str) -> Iterator[str]:
        """Yield checks that fail the run, because a path that the user cannot see looks absent."""
        if accesses := dict.fromkeys(it.access for it in tests if it.access):
            yield from (f"require_access {it}" for it in accesses)
            self._notes.append(
                f"{user} needs access to the paths in conditions; systemd tests them as root"
            )


def _test(unit: Unit, family: str, kind: str, value: str) -> _Test:
    """Convert one value of a directive. Raises ValueError."""
    parts = _VALUE.fullmatch(value)
    assert parts is not None
    pipe = parts[1]
    negation = parts[2]
    argument = unit.expand(parts[3])
    access = ""
    if kind in _ON_PATHS:
        argument = str(_absolute(argument))
        access = _access(kind, argument)
    if kind in _SHELL_TESTS:
        command = ("! " if negation else "") + _SHELL_TESTS[kind].format(quote(argument))
    else:
        directive = f"Condition{kind}={negation}{argument.replace('%', '%%')}"
        command = f"systemd_condition {quote(directive)}"
    return _Test(f"{family}{kind}={pipe}{negation}{argument}", command, bool(pipe), access)


def _access(kind: str, path: str) -> str:
    if kind == "DirectoryNotEmpty":
        return quote(path)
    if kind == "PathExistsGlob" and (wildcard := re.search(r"[*?[{]", path)):
        return quote(path[: path.rindex("/", 0, wildcard.start()) + 1])
    return f"-d {quote(path)}"


def _alternatives(tests: list[_Test]) -> Iterator[list[_Test]]:
    """Yield the groups of which one test must pass: each regular test, and all triggering ones."""
    yield from ([it] for it in tests if not it.is_triggering)
    if triggering := [it for it in tests if it.is_triggering]:
        yield triggering


def _paths(unit: Unit, line: str) -> list[PurePosixPath]:
    paths = [_absolute(unit.expand(unquote(it))) for it in quoted_words(line)]
    if any(len(it.parts) > _DEPTH_MAX for it in paths):
        raise ValueError(f"has a path of more than {_DEPTH_MAX} directories")
    return paths


def _absolute(path: str) -> PurePosixPath:
    if not path.startswith("/"):
        raise ValueError("must be an absolute path")
    return PurePosixPath(path)


def _mount_unit(folder: PurePosixPath) -> str:
    """Return the name that `systemd-escape --path --suffix=mount` gives."""
    path = str(folder).lstrip("/").encode()
    escaped = re.sub(rb"^\.|[^\w:./]", lambda it: b"\\x%02x" % it[0][0], path)
    return escaped.decode().replace("/", "-") + ".mount"
