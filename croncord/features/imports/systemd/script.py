"""Conversion of a service's command lines to a bash script; see systemd.service(5).

Variables are expanded when the script runs, so environment files and their secrets stay on the
host, and edits of the job's environment take effect.

An environment file cannot set bash's read-only variables, such as UID. If a command exits with the
code of an unmet condition, the run fails with code 1. An ExecCondition that exits with 129 to 192
or 255 fails the run too.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from shlex import quote
from typing import Final

from croncord.features.imports.source_job import Refused
from croncord.features.imports.systemd.values import quoted_words, unquote

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_REFERENCE: Final = re.compile(r"(\$\$|\$\{[^}:]*+\}?)")
_SET_BY_BASH: Final = re.compile(r"BASH\w*|E?UID|GROUPS|HOSTNAME|OSTYPE|PPID|RANDOM|SECONDS|IFS")

_LOAD_ENVIRONMENT: Final = r"""
# Exports the variables of an EnvironmentFile. Unlike `source`, it expands and runs nothing.
load_environment() {
  local _text _name _value _part _escape _space=$' \t\r' _nl=$'\n'
  local _start="^[$_space]*([A-Za-z_][A-Za-z0-9_]*)[$_space]*="
  local _single="^[$_space]*'([^']*)'?" _double="^[$_space]*\"(([^\"\\]|\\\\.)*)\"?"
  local _bare="^[$_space]*(([$_space]*([^$_space$_nl\\]|\\\\.))+)"
  _text=$(/bin/cat -- "$1")$_nl || return
  while [[ $_text == *$_nl* ]]; do
    if [[ $_text =~ $_start ]]; then
      _name=${BASH_REMATCH[1]} _value= _text=${_text#*=}
      while { _escape= && [[ $_text =~ $_single ]]; } ||
        { _escape=$'["\\\\`$\n]' && [[ $_text =~ $_double ]]; } ||
        { _escape='?' && [[ $_text =~ $_bare ]]; }; do
        _part=${BASH_REMATCH[1]} _text=${_text:${#BASH_REMATCH[0]}}
        while [[ $_escape && $_part == *\\* ]]; do
          _value+=${_part%%\\*} _part=${_part#*\\}
          [[ ${_part:0:1} == $_escape ]] || _value+='\'
          [[ ${_part:0:1} == "$_nl" ]] || _value+=${_part:0:1}
          _part=${_part:1}
        done
        _value+=$_part
      done
      export "$_name=$_value" || return
    fi
    _text=${_text#*"$_nl"}
  done
}
"""
_SPLIT_WORDS: Final = r"""
# Splits $2 into the array named $1, as systemd splits $NAME: at whitespace outside quotes.
split_words() {
  local -n _words=$1
  local _at _char _quote= _word= _started=
  _words=()
  for ((_at = 0; _at < ${#2}; _at++)); do
    _char=${2:_at:1}
    if [[ $_char == '\' ]]; then _word+=${2:(++_at):1} _started=1
    elif [[ $_char == "$_quote" ]]; then _quote=
    elif [[ ! $_quote && $_char == [\"\'] ]]; then _quote=$_char _started=1
    elif [[ $_quote || $_char != [$' \t\r\n'] ]]; then _word+=$_char _started=1
    elif [[ $_started ]]; then _words+=("$_word") _word= _started=
    fi
  done
  [[ ! $_started ]] || _words+=("$_word")
}
"""
_NOTHING_CODE_MAX: Final = 250
"""Programs rarely exit with this code, and shells give it no meaning."""
_TEST_FUNCTIONS: Final = {
    "is_mount_point": r"""
is_mount_point() {
  mountpoint -q -- "$1"
  case $? in 0) return 0 ;; 1 | 32) return 1 ;; *) fail "cannot test the mount point $1" ;; esac
}""",
    "require_mount": r"""
require_mount() {
  if [[ -s /etc/systemd/system/$2 ]] || findmnt --fstab --mountpoint "$1" >/dev/null; then
    is_mount_point "$1" || fail "$1 is not mounted (RequiresMountsFor)"
  fi
}""",
    "require_access": r"""
require_access() {
  local _error=$(LC_ALL=C ls -L "$@" 2>&1 >/dev/null)
  [[ $_error != *'Permission denied' ]] || fail "cannot test a condition: $_error"
}""",
    "systemd_condition": r"""
systemd_condition() {
  local _answer
  _answer=$(systemd-analyze condition "$1" 2>&1) && return
  [[ $_answer == *'Conditions failed.'* ]] || fail "cannot test $1: $_answer"
  return 1
}""",
}


@dataclass(frozen=True)
class Command:
    """One command of an Exec line, without quotes and specifiers."""

    prefixes: str
    program: str
    arguments: Sequence[str]

    @property
    def is_privileged(self) -> bool:
        return "+" in self.prefixes or self.prefixes.count("!") == 1

    @property
    def split_variables(self) -> list[str]:
        """The variables that are written as `$NAME`, and give any number of arguments."""
        names = (it[1:] for it in self.arguments if it.startswith("$") and ":" not in self.prefixes)
        return [name for name in dict.fromkeys(names) if VARIABLE.fullmatch(name)]


def parse_commands(line: str, expand: Callable[[str], str]) -> list[Command]:
    """Parse an Exec line, whose specifiers `expand` replaces. Raises ValueError."""
    commands = []
    for is_separator, words in groupby(quoted_words(line), lambda word: word == ";"):
        if is_separator:
            continue
        first, *arguments = (";" if it == r"\;" else expand(unquote(it)) for it in words)
        program = first.lstrip("@-:+!")
        if not re.fullmatch(r"/.*[^/]|[^/$|=]+", program):
            raise ValueError(f"must start with an absolute path or a program name, not {first!r}")
        prefixes = first.removesuffix(program)
        if "@" in prefixes and (not arguments or arguments[0].startswith("$")):
            raise ValueError("has the prefix @, so a fixed process name must follow the program")
        commands.append(Command(prefixes, program, arguments))
    if not commands:
        raise ValueError("has no command")
    return commands


@dataclass(frozen=True, kw_only=True)
class Script:
    """The commands of a service, and the settings that affect how they are started."""

    tests: Sequence[str]
    """Lines of bash that end the script with `skip MESSAGE` or `fail MESSAGE`."""
    checks: Sequence[Command]
    """From ExecCondition."""
    commands: Sequence[Command]
    user: str
    switches_user: bool
    """Whether the script runs as root and starts the unprivileged commands as `user`."""
    environment: Mapping[str, str]
    files: Sequence[str]
    """The values of EnvironmentFile."""
    success: Sequence[int]

    @property
    def exit_codes(self) -> dict[str, Sequence[int]]:
        return {"success": self.success, "nothing": [self._nothing] if self._nothing else []}

    @cached_property
    def _nothing(self) -> int | None:
        """The exit code for an unmet condition; None without conditions. Raises Refused."""
        if not self.checks and not self.tests:
            return None
        free = [it for it in range(1, _NOTHING_CODE_MAX + 1) if it not in self.success]
        if len(free) < 2:
            raise Refused("SuccessExitStatus leaves no exit code for a condition; shorten it")
        return free[-1]

    def text(self) -> str:
        """Return the script. Raises Refused."""
        lines = ["#!/bin/bash", *self._preamble()]
        steps = [(it, self._guarded(it, "check_result $?")) for it in self.checks]
        steps += [(it, self._line(it, is_last=it is self.commands[-1])) for it in self.commands]
        for command, line in steps:
            if self.files:
                lines.append("load_files")  # an earlier command may have written them
            lines += (f"split_words _{it}_words {_value(it)}" for it in command.split_variables)
            lines.append(line)
        return "\n".join(lines) + "\n"

    def _preamble(self) -> Iterator[str]:
        if self._nothing:
            yield from self._conditions()
        if self.files:
            yield _LOAD_ENVIRONMENT
            yield from ("load_files() {", *map(self._load, self.files), "}")
        if any(it.split_variables for it in (*self.checks, *self.commands)):
            yield _SPLIT_WORDS
        if not self._nothing and len(self.success) > 1 and len(self.commands) > 1:
            yield f'exit_on_failure() {{ case $1 in {self._success_pattern}) ;; *) exit "$1" ;; esac; }}'
        if self.switches_user:
            names = ("USER", "_", "_", "_group", "_", "HOME", "SHELL")
            fields = " ".join("_" if it in self.environment else it for it in names)
            getent = f"{self._program('getent')} passwd {quote(self.user)}"
            yield f"IFS=: read -r {fields} < <({getent}) || {self._fail()}"
            if "LOGNAME" not in self.environment:
                yield f"LOGNAME={quote(self.user)}"

    @property
    def _success_pattern(self) -> str:
        return "|".join(map(str, self.success))

    def _conditions(self) -> Iterator[str]:
        yield f"""
# Exit code {self._nothing} means that a condition is not met, so no command may pass it on.
skip() {{ printf 'Nothing to do: %s\\n' "$1"; exit {self._nothing}; }}
fail() {{ printf 'Error: %s\\n' "$1" >&2; {self._fail()}; }}
exit_on_failure() {{
  case $1 in {self._success_pattern}) ;; {self._nothing}) fail "a command exited with code $1" ;; *) exit "$1" ;; esac
}}"""
        if self.checks:
            yield f"""
# As in systemd, exit code 255 and signals are failures.
check_result() {{
  case $1 in {self._success_pattern}) return ;; esac
  if (($1 == 255 || ($1 > 128 && $1 <= 192))); then exit_on_failure "$1"; fi
  skip "ExecCondition exited with code $1"
}}"""
        if self.tests:
            used = "\n".join(self.tests).replace("require_mount", "require_mount is_mount_point")
            yield from (text for name, text in _TEST_FUNCTIONS.items() if name in used)
            yield from ("", "check_conditions() {", f"  local PATH={PATH}")
            yield from (*(f"  {it}" for it in self.tests), "}", "check_conditions", "")

    def _fail(self) -> str:
        return f"exit {min(set(range(1, 256)) - set(self.success), default=1)}"

    def _load(self, file: str) -> str:
        pieces = re.split(r"([*?]|\[[\w!-]+\])", file.removeprefix("-"))
        pattern = "".join(it if at % 2 else it and quote(it) for at, it in enumerate(pieces))
        load = f'load_environment "$_file" || {self._fail()}'
        if file.startswith("-"):  # a file in a directory that the user cannot enter is not absent
            load = f"[[ $(LC_ALL=C /bin/ls -L \"$_file\" 2>&1) == *'No such file'* ]] || {load}"
        return f"  for _file in {pattern}; do {load}; done"

    def _program(self, name: str) -> str:
        """Return the word for a program. systemd does not search the service's own PATH."""
        if "/" in name or (self.environment["PATH"] == PATH and not self.files):
            return quote(name)
        return f'"$(PATH={PATH} type -P {quote(name)} || echo {quote("/usr/bin/" + name)})"'

    def _line(self, command: Command, *, is_last: bool) -> str:
        if is_last and not self._nothing and "-" not in command.prefixes:
            return f"exec {self._call(command)[0]}"
        is_plain = len(self.success) == 1 and not self._nothing
        return self._guarded(command, "exit" if is_plain else "exit_on_failure $?")

    def _guarded(self, command: Command, on_failure: str) -> str:
        line, needs_exec = self._call(command)
        if "-" in command.prefixes:
            on_failure = "true"
        return f"(exec {line}) || {on_failure}" if needs_exec else f"{line} || {on_failure}"

    def _call(self, command: Command) -> tuple[str, bool]:
        """Return the command's words, and whether they must follow `exec`. Raises Refused."""
        convert = quote if ":" in command.prefixes else _argument
        words = [self._program(command.program), *filter(None, map(convert, command.arguments))]
        needs_exec = "/" not in command.program  # bash has its own echo, kill and test
        if self.switches_user and not command.is_privileged:
            if "@" in command.prefixes:
                raise Refused(
                    "the prefix @ cannot be kept if another command has the prefix + or !"
                )
            options = f'--reuid={quote(self.user)} --regid="$_group" --init-groups'
            words, needs_exec = [self._program("setpriv"), options, *words], False
        elif "@" in command.prefixes:
            words, needs_exec = ["-a", words[1], words[0], *words[2:]], True
        return " ".join(words), needs_exec


def _argument(word: str) -> str:
    """Return the bash word for an argument; empty if systemd drops the argument."""
    if word.startswith("$") and not word.startswith(("${", "$$")):
        return f'"${{_{word[1:]}_words[@]}}"' if VARIABLE.fullmatch(word[1:]) else ""
    pieces = []
    for at, piece in enumerate(_REFERENCE.split(word)):
        if piece == "$$":
            pieces.append(r"\$")
        elif at % 2 == 0 or not piece.endswith("}"):
            pieces.append(piece and quote(piece))
        elif VARIABLE.fullmatch(piece[2:-1]):
            pieces.append(_value(piece[2:-1]))
    return "".join(pieces) or "''"


def _value(name: str) -> str:
    return f'"$(/usr/bin/printenv {name})"' if _SET_BY_BASH.fullmatch(name) else f'"${{{name}}}"'
