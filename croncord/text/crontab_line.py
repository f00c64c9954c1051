r"""The command of a crontab line, and the script that stores it in a job.

An unescaped `%` ends the command. The rest is its standard input, in which each further `%` is a
newline, and a missing final newline is added. `\%` is a literal percent sign. Debian's cron also
collapses a double backslash in the command, but not in the input.
"""

import re
from typing import Final, NamedTuple

from croncord.text.shell_lines import SHELLS

_COMMAND_CHARACTERS_MAX: Final = 25_000
"""It has to fit into one argument of a process."""
_SCRIPT: Final = re.compile(
    r"#!(?P<shell>\S+)\n"
    r"(?:exec <<'(?P<word>CRONTAB_INPUT_*)'\n(?P<stdin>(?:(?!(?P=word)\n).*\n|(?!))*+)(?P=word)\n)?"
    r"(?P<command>(?:.+ \|\| exit 0\n(?=.))*.+)\n?"
)


class CrontabLine(NamedTuple):
    command: str
    stdin: str
    shell: str

    @property
    def script(self) -> str:
        """The script that is equivalent to `shell -c command` with the input."""
        lines = [f"#!{self.shell}"]
        if self.stdin:
            word = "CRONTAB_INPUT"
            while word in self.stdin.split("\n"):
                word += "_"
            lines.append(f"exec <<'{word}'\n{self.stdin}{word}")
        lines.append(self.command)
        return "\n".join(lines) + "\n"


def line_in(script: str) -> CrontabLine | None:
    """Return the line that a script stores; None if it is any other script."""
    found = _SCRIPT.fullmatch(script)
    if not found or found["shell"].rpartition("/")[2] not in SHELLS:
        return None
    if len(found["command"]) > _COMMAND_CHARACTERS_MAX:
        return None
    # A stored script can have the line's leading tests on lines of their own.
    return CrontabLine(found["command"].replace("\n", "; "), found["stdin"] or "", found["shell"])


def split_percent(text: str, *, halves_backslashes: bool) -> tuple[str, str | None]:
    """Return the command and its standard input, which is None without an unescaped `%`."""
    escaped = {"%", "\\"} if halves_backslashes else {"%"}
    command: list[str] = []
    i = 0
    while i < len(text):
        if text[i] == "\\":
            command.append(text[i + 1] if text[i + 1 : i + 2] in escaped else text[i : i + 2])
            i += 2
        elif text[i] == "%":
            return "".join(command), _input(text[i + 1 :])
        else:
            command.append(text[i])
            i += 1
    return "".join(command), None


def _input(text: str) -> str:
    lines = re.sub(r"(\\?)%", lambda m: "%" if m[1] else "\n", text)
    unfinished = lines.rstrip(
        "\\"
    )  # cron ignores trailing backslashes when it checks for a newline
    return lines if unfinished == "" or unfinished.endswith("\n") else lines + "\n"
