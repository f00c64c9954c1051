r"""The command of a crontab entry: percent signs, tests before it, and the script that does the same.

An unescaped `%` ends the command, what follows is its standard input with each further `%` a line
end, and a line end is added if the last is missing. `\%` is a percent sign. Debian's cron also makes
one backslash of two in the command, though not in its input.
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
    """Return the command and its standard input; None when there is no `%` that ends it."""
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
    unfinished = lines.rstrip("\\")  # whether a line end is missing, cron asks of what is before
    return lines if unfinished == "" or unfinished.endswith("\n") else lines + "\n"


def is_cut(command: str) -> bool:
    """Whether a command that a `%` ended was probably meant to go on, as `echo $(date +%F)`."""
    is_open = command.count("(") > command.count(")") or any(command.count(q) & 1 for q in "'\"`")
    return is_open or command.endswith("+")


def script(command: str, stdin: str, shell: str) -> str:
    """Return the script that does what `shell -c command` does with `stdin` to read.

    But for its status when a test before the command says no: cron takes no notice of that.
    """
    lines = [f"#!{shell}"]
    if stdin:
        word = "CRONTAB_INPUT"
        while word in stdin.split("\n"):
            word += "_"
        lines.append(f"exec <<'{word}'\n{stdin}{word}")
    is_sh = shell.rsplit("/", 1)[-1] in HERE_SHELLS
    lines.append(without_failing_tests(command) if is_sh else command)
    return "\n".join(lines) + "\n"


def cannot_script(command: str, stdin: str | None, shell: str) -> str:
    """Return why a script could not do what the line does; empty if it can."""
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
    """Let `[ -x PROGRAM ] && PROGRAM` end well where the program is not there.

    Only where the tests decide about all of the command.
    """
    tests, end = [], 0
    while m := _TEST.match(command, end):
        tests.append(f"{m['test'].strip()} || exit 0")
        end = m.end()
    rest = command[end:]
    return "\n".join([*tests, rest]) if tests and _is_one_list(rest) else command


def _is_one_list(command: str) -> bool:
    """Whether nothing of it would run if a command before it, joined by `&&`, failed."""
    if "\\'" in command or '\\"' in command:
        return False  # quotes that are none; the reader of words does not know them
    words = shlex.shlex(command, posix=False, punctuation_chars=True)
    words.commenters = ""  # in $# there is none
    depth, may_be_keyword = 0, True
    try:
        for word in words:
            if may_be_keyword or word in {"(", ")"}:
                depth += (word in _OPENING) - (word in _CLOSING)
            if depth <= 0 and word in {";", "||", "&", ";;"}:
                return False
            may_be_keyword = word in _BEFORE_KEYWORD
    except ValueError:
        return False  # a quote is not closed
    return depth == 0
