r"""Conversion of a crontab command to an equivalent script.

An unescaped `%` ends the command. The rest is its standard input, in which each further `%` is a
newline, and a missing final newline is added. `\%` is a literal percent sign. Debian's cron also
collapses a double backslash in the command, but not in the input.
"""

import re
import shlex

HERE_SHELLS = frozenset({"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"})
"""Shells in which `exec <<'WORD'` gives a script its standard input, byte for byte."""

_TEST = re.compile(
    r"""\s*(?P<test>
        \[\s[^\]&|;<>]*\]\s* | test\s[^&|;<>]*
        | (?:command\s+-v|type|which)\s+[\w./-]+ (?:\s*(?:&>|[12]?>)\s*(?:/dev/null|&1))*\s*
    )&&\s*""",
    re.VERBOSE,
)
_OPENING = frozenset({"{", "(", "if", "case", "do"})
_CLOSING = frozenset({"}", ")", "fi", "esac", "done"})
_BEFORE_KEYWORD = _OPENING | _CLOSING | {";", "&&", "||", "|", "&", "then", "else", "elif", "!"}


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

    The exception is that it exits with 0 if a leading test fails, because cron ignores that status.
    """
    is_sh = shell.rsplit("/", 1)[-1] in HERE_SHELLS
    return plain_script(without_failing_tests(command) if is_sh else command, stdin, shell)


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
    if stdin and shell.rsplit("/", 1)[-1] not in HERE_SHELLS:
        return f"the text after % is the command's standard input, and an imported job cannot pass input when SHELL is {shell}"
    return ""


def without_failing_tests(command: str) -> str:
    """Make `[ -x PROGRAM ] && PROGRAM` exit with 0 if the test fails.

    The command is rewritten only if the tests guard all of it.
    """
    tests, end = [], 0
    while m := _TEST.match(command, end):
        tests.append(f"{m['test'].strip()} || exit 0")
        end = m.end()
    rest = command[end:]
    return "\n".join([*tests, rest]) if tests and _is_one_list(rest) else command


def _is_one_list(command: str) -> bool:
    """Whether none of the command would run after a failed command joined by `&&`."""
    if "\\'" in command or '\\"' in command:
        return False  # shlex does not handle escaped quotes in this mode
    words = shlex.shlex(command, posix=False, punctuation_chars=True)
    words.commenters = ""  # the # in $# does not start a comment
    depth, may_be_keyword = 0, True
    try:
        for word in words:
            if may_be_keyword or word in {"(", ")"}:
                depth += (word in _OPENING) - (word in _CLOSING)
            if depth <= 0 and word in {";", "||", "&", ";;"}:
                return False
            may_be_keyword = word in _BEFORE_KEYWORD
    except ValueError:
        return False  # unclosed quote
    return depth == 0
