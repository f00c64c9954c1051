"""Finds the lines that cannot reach any work on this host. Nothing is executed.

Only lasting facts decide a guard: that systemd or anacron is there, or that a program is not. Any
other guard may be true or false, and any other command is work.

The guards are file tests and `command -v`. One for a data file, such as `[ -f import.csv ]`,
decides nothing, nor does a program that is missing from a place such as /mnt or /tmp. A script that
begins by exiting under systemd is idle too.
"""

import os
import re
import shlex
import stat
from collections.abc import Sequence
from typing import Final

from croncord.features.discovery.host.activity.anacron import ANACRON
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.masking import masked
from croncord.text.exit_status.guards import false_codes
from croncord.text.exit_status.programs import is_setup
from croncord.text.shell_parser import Command, Pipeline, parse

DEFERS_TO_SYSTEMD: Final = "it leaves its work to systemd"
_SYSTEMD: Final = "/run/systemd/system"
_BUILTINS: Final = frozenset({"cd", "source", "ulimit", "umask", "time"})
_SCHEDULERS: Final = {
    _SYSTEMD: DEFERS_TO_SYSTEMD,
    ANACRON: "it leaves its work to anacron",
}
_SYSTEM_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_TRANSIENT: Final = re.compile(r"(?:/var)?/(?:tmp|run|mnt|media|dev|proc|sys)/")
_LITERAL: Final = re.compile(r"""(['"]?)[\w./+@-]+\1|\\?!|\]+""")
_LAUNCHER: Final = re.compile(r"(?:ba|da)?sh|(?:php|python)[\d.]*|perl|ruby|nice|nohup")
_SETS_PATH: Final = re.compile(r"PATH=|(?<![^\s;&|(])(?:\.|source)\s")
_HEAD_BYTES: Final = 4096
_NAME_MAX: Final = 80
_EXITS_UNDER_SYSTEMD: Final = re.compile(
    rb"""
    (?: (?: set\ -\w+ | \w+=[\w/.:"'$-]* )? [ \t]*\n |(?!))*+
    (?: if\ \[\ -[de]\ /run/systemd/system\ \] [\s;]+ then
      | \[\ !\ -[de]\ /run/systemd/system\ \]\ \|\| | \[\ -[de]\ /run/systemd/system\ \]\ &&
    ) \s+ exit(?:\ 0)? [ \t]*[\n;]
    """,
    re.VERBOSE,
)

Results = frozenset[bool]
"""Whether a command can succeed, and whether it can fail. After `exit`, it can do neither."""
_TRUE: Final = Results({True})
_FALSE: Final = Results({False})
_EITHER: Final = _TRUE | _FALSE


class _Works(Exception):
    """The line can reach a command that may have an effect."""


def why_idle(machine: Machine, command: str, path: str = "", *, is_bash: bool = False) -> str:
    """Return nothing in any doubt. `path` has the line's directories besides the usual ones."""
    folders = [*filter(None, f"{path}:{_SYSTEM_PATH}".split(":"))]
    is_known = all(it[0] == "/" for it in folders) and not _SETS_PATH.search(command)
    line = _Line(machine, folders if is_known else [])
    try:
        line.results(parse(command, is_bash=is_bash))
    except (_Works, OSError, ValueError, RecursionError):
        return ""
    return line.cause


class _Line:
    def __init__(self, machine: Machine, folders: Sequence[str]) -> None:
        self._machine = machine
        self._folders = folders
        self.cause = ""

    def results(self, pipelines: Sequence[Pipeline]) -> Results:
        results = _TRUE
        operator = ";"
        for it in pipelines:
            if operator == "&":
                raise _Works
            skipped = results & {"&&": _FALSE, "||": _TRUE}.get(operator, Results())
            if results != skipped:
                results = skipped | {result != it.is_negated for result in self._pipeline(it)}
            operator = it.then
        return results

    def _pipeline(self, pipeline: Pipeline) -> Results:
        command, *others = pipeline.commands
        # Its words may have substitutions that do work.
        if others or not is_setup(Command(assignments=[*command.assignments, *command.words])):
            raise _Works
        if command.parts:
            return self._block(command)
        words = [shlex.split(it)[0] if _LITERAL.fullmatch(it) else "" for it in command.words]
        if false_codes(pipeline):
            return self._guard(command.program, words[1:])
        if (is_setup(command) or command.program in ("true", ":")) and not command.redirections:
            return Results() if command.program == "exit" else _EITHER
        if _LAUNCHER.fullmatch(command.program) and words[1:] and words[1].startswith("/"):
            del words[0]
        return self._program(words[0] if words else "")

    def _block(self, block: Command) -> Results:
        if block.program in ("{", "("):
            results = self.results(block.parts[0])
            return results if block.program == "{" else _EITHER  # `exit` only ends a subshell
        if block.program != "if":
            raise _Works
        results = Results()
        parts = block.parts
        while len(parts) > 1:
            condition = self.results(parts[0])
            if True in condition:
                results |= self.results(parts[1])
            if False not in condition:
                return results
            parts = parts[2:]
        return results | (self.results(parts[0]) if parts else _TRUE)

    def _guard(self, program: str, arguments: list[str]) -> Results:
        match program, *arguments:
            case ("command", "-v", name) | ("which", name) if self._is_gone(name):
                return _FALSE
            case ("test", *terms) | ("[" | "[[", *terms, _) if all(terms) and "-o" not in terms:
                tests = [self._test(it.split()) for it in " ".join(terms).split(" -a ")]
                return _FALSE if _FALSE in tests else Results().union(*tests)
        return _EITHER

    def _test(self, words: list[str]) -> Results:
        match words:
            case ["!", *rest]:
                return Results(not it for it in self._test(rest))
            case ["-e" | "-d" | "-f" | "-x" as test, name]:
                name = name.rstrip("/")
                if name in _SCHEDULERS:
                    return self._scheduler(test, name)
                is_program = name.rpartition("/")[0] in _SYSTEM_PATH.split(":")
                if (is_program or (test == "-x" and name[:5] == "/usr/")) and self._is_gone(name):
                    return _FALSE
        return _EITHER

    def _scheduler(self, test: str, name: str) -> Results:
        path = self._machine.path(name)
        passes = {"-d": path.is_dir(), "-f": path.is_file(), "-x": os.access(path, os.X_OK)}
        if not passes.get(test, path.exists()):
            return _EITHER
        self.cause = self.cause or _SCHEDULERS[name]
        return _TRUE

    def _program(self, name: str) -> Results:
        # A name without a directory may be a part of the shell.
        if name.startswith("/") and self._is_gone(name):
            return _FALSE
        file = next(filter(self._mode, self._places(name)), "")
        if not file or not stat.S_ISREG(self._mode(file)) or not self._mode(file) & 0o111:
            raise _Works
        with self._machine.path(file).open("rb") as script:
            head = re.sub(rb"(?<!\S)#.*", b"", script.read(_HEAD_BYTES))
        if not _EXITS_UNDER_SYSTEMD.match(head) or False in self._scheduler("-d", _SYSTEMD):
            raise _Works
        return _TRUE

    def _is_gone(self, name: str) -> bool:
        places = self._places(name)
        if (
            not places
            or name in _BUILTINS
            or _TRANSIENT.match(name)
            or any(map(self._mode, places))
        ):
            return False
        shortened = masked(name) if len(name) <= _NAME_MAX else "its program"
        self.cause = self.cause or f"{shortened} does not exist"
        return True

    def _places(self, name: str) -> list[str]:
        if name.startswith("/"):
            return [name]
        return [f"{it}/{name}" for it in self._folders if name and "/" not in name]

    def _mode(self, name: str) -> int:
        """Return 0 if there is no such file. Raises OSError if this user cannot tell."""
        try:
            return self._machine.path(name).stat().st_mode
        except (FileNotFoundError, NotADirectoryError):
            return 0
