r"""Conversion of a crontab command to an equivalent script.

An unescaped `%` ends the command. The rest is its standard input, in which each further `%` is a
newline, and a missing final newline is added. `\%` is a literal percent sign. Debian's cron also
collapses a double backslash in the command, but not in the input.
"""

import re

from croncord.text.exit_status.guards import leading_tests, with_empty_filter
from croncord.text.exit_status.work_result import with_work_result
from croncord.text.shell_lines import SHELLS

TAKES_WORK_RESULT = (
    "the job fails if the work fails, although that is not the last program of its pipe"
)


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


def is_cut(command: str) -> bool:
    """Whether a `%` probably cut the command off by accident, as in `echo $(date +%F)`."""
    is_open = command.count("(") > command.count(")") or any(command.count(q) & 1 for q in "'\"`")
    return is_open or command.endswith("+")


def script(command: str, stdin: str, shell: str) -> str:
    """Return a script that is equivalent to `shell -c command` with the given input.

    Only its exit status differs, which cron ignores: a false leading test is no failure, and a pipe
    has the result of its work.
    """
    return _script(command, stdin, shell, reads_pipes=True)


def earlier_script(command: str, stdin: str, shell: str) -> str:
    """Return the script that releases up to 0.6.0 wrote, which left pipes as they were."""
    return _script(command, stdin, shell, reads_pipes=False)


def takes_work_result(command: str, shell: str) -> bool:
    return with_work_result(command, shell.rpartition("/")[2]) is not None


def _script(command: str, stdin: str, shell: str, *, reads_pipes: bool) -> str:
    name = shell.rpartition("/")[2]
    if name not in SHELLS:
        return plain_script(command, stdin, shell)
    # The job may run on any node, where `&>` in sh can be a redirection.
    tests, rest = leading_tests(command, is_bash=True)
    if reads_pipes:
        rest = with_work_result(rest, name) or with_empty_filter(rest, is_bash=name == "bash")
    return plain_script("\n".join([*(f"{it} || exit 0" for it in tests), rest]), stdin, shell)


def plain_script(command: str, stdin: str, shell: str) -> str:
    lines = [f"#!{shell}"]
    if stdin:
        word = "CRONTAB_INPUT"
        while word in stdin.split("\n"):
            word += "_"
        lines.append(f"exec <<'{word}'\n{stdin}{word}")
    lines.append(command)
    return "\n".join(lines) + "\n"


def cannot_script(command: str, stdin: str | None, shell: str) -> str:
    """Return why the line cannot be converted to a script; empty if it can."""
    if len(command) - len(command.rstrip("\\")) & 1:
        return (
            "the command ends with a backslash, which a script would treat as a line continuation"
        )
    if stdin and not stdin.endswith("\n"):
        return "the text after % is the command's standard input, and it does not end with a newline; an imported job can only pass input that ends with a newline"
    if stdin and shell.rsplit("/", 1)[-1] not in SHELLS:
        return f"the text after % is the command's standard input, and an imported job cannot pass input when SHELL is {shell}"
    return ""
