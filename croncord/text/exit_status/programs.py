"""What the exit codes of common programs mean. Every other program is work that can fail."""

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import dropwhile
from typing import Final

from croncord.text.shell_parser import Command, Pipeline, program_name

WRAPPERS: Final = frozenset(
    {"nice", "ionice", "timeout", "env", "nohup", "exec", "chronic", "stdbuf", "time"}
)
"""They run another program, and exit with its code."""
_WRAPPER_ARGUMENT: Final = re.compile(r"-[-\w=.]+|[\d.]+[smhd]?|\w+=.*|(?:SIG)?(?:KILL|TERM|INT)")
QUERIES: Final = frozenset(
    {"ps", "pgrep", "df", "mount", "date", "hostname", "ip", "ss", "netstat", "echo", "grep"}
)
"""They can feed a guard. A pipe would hide the failure of any other program."""
_NO_WORK: Final = re.compile(
    r"(?:printf|yes|true|:|seq|test|\[\[?|read|env|printenv|id|whoami|uname|uptime|free|top|who|w"
    r"|last|ls|lsof|du|dmesg|journalctl|crontab -l|systemctl (?:status|is-\S+|list-\S+|--failed)"
    r"|z?cat|tac|head|tail|sort|uniq|shuf|cut|tr|wc|column|[gm]?awk|diff|cmp)(?: .*)?"
    r"|sed(?!.* (?:-[nEr]*i|--in-place))(?: .*)?"
    r"|find(?!.* -(?:delete|exec)).*"
)
PASSES_MESSAGES: Final = ("tee", "logger", "systemd-cat", "ts", "mail", "mailx", "sendmail")
PREPARATIONS: Final = ("mkdir", "rm", "rmdir", "kill", "pkill", "killall", "umount", ".", "source")
"""They often fail only because there is nothing to prepare."""
_TRANSFER: Final = re.compile(
    r"(?:cd|cp|mv|ln|touch|install|ch(?:mod|own)|mkdir -p|tar|g?(?:un)?zip|bzip2|xz|zstd|rsync|scp"
    r"|rclone|restic|borg|\w*dump(?:all)?|git (?:clone|pull|push|fetch)|aws s3 (?:cp|mv|sync))(?: .*)?",
    re.DOTALL,
)
_SETUP: Final = re.compile(
    r"|(?:cd|export|umask|ulimit|sleep|exit|set)(?: .*)?"
    r"""|(?:\.|source) \S*(?:profile|env|environment|env\.sh|shrc|activate|/default/\S+)["']?"""
)
_SUBSTITUTION: Final = re.compile(r"(?:\$\((?!\()|`(?=\s*[\w./]))(?!date\b|shuf\b|hostname\b)")
_PATTERN: Final = re.compile(r"""(?:"[^"*\n]*")?(?!-)[\w./${}~-]*\*[\w./*-]*""")
_GREP: Final = re.compile(r"(?:[bx]?z)?[ef]?grep")
_QUIET_OPTION: Final = re.compile(r"-[a-zA-Z]*q[a-zA-Z]*|--(?:quiet|silent)")
_COUNT_OPTION: Final = re.compile(r"-[a-zA-Z]*c[a-zA-Z]*|--count")
_INVERTS: Final = re.compile(r"-[a-zA-Z]*v[a-zA-Z]*|--invert-match")
_STOPS_AT_MATCH: Final = re.compile(r"-\w*[mlL]\w*|--(?:max-count|files-with).*")
_FILTERS: Final = ("wc", "sort", "uniq", "cut", "tr", "tail", "tee", "gzip", "xz", "zstd", "logger")
_OTHER_SEARCHES: Final = ("pkill", "killall", "read", "expr", "let")
"""Exit code 1 means no process, the end of the input or the number 0."""
_FAILED_UNDER_XARGS: Final = 123
_TIMED_OUT: Final = 124


def unwrapped(command: Command) -> Command:
    """Return the command without a prefix such as `nice -n 5`."""
    words = command.words
    while len(words) > 1 and program_name(words[0]) in WRAPPERS:
        words = list(dropwhile(_WRAPPER_ARGUMENT.fullmatch, words[1:]))
    if not words or words is command.words:
        return command
    return replace(command, words=words, word_ends=command.word_ends[-len(words) :])


def is_setup(command: Command) -> bool:
    """Whether it only prepares for other commands, and prints nothing unless it fails."""
    has_work = any(map(_SUBSTITUTION.search, [*command.assignments, *command.words]))
    return not has_work and bool(_SETUP.fullmatch(command.text))


def is_work(command: Command) -> bool:
    """Whether it does more than to prepare, print, select or count."""
    if command.parts:
        inner = (it for body in command.bodies for each in body for it in each.commands)
        return any(map(is_work, inner))
    is_tool = command.program in QUERIES or _NO_WORK.fullmatch(unwrapped(command).text)
    return not (is_tool or is_setup(command) or searches(command))


def is_never_a_test(command: Command) -> bool:
    """Whether it copies, packs or changes files, or the directory, and lets its errors be seen."""
    return bool(_TRANSFER.fullmatch(unwrapped(command).text)) and not _discards_errors(command)


def may_find_nothing(command: Command) -> bool:
    """Whether it is like `rm *.tmp 2>/dev/null`: a tool whose complaint is expected."""
    if command.program in (*PREPARATIONS, "wait"):
        return _discards_errors(command)
    is_test = command.program in ("[", "[[", "test", "cmp", "diff", "id") or searches(command)
    is_tool = not (is_test or is_work(command) or is_setup(command))
    return is_tool and ("2>", "/dev/null") in command.redirections


def optional_pattern(command: Command) -> str:
    """Return the pattern in `mv *.csv done 2>/dev/null`, which is expected to match nothing at times."""
    if not _TRANSFER.fullmatch(command.text) or not _discards_errors(command):
        return ""
    patterns = [it for it in command.words if _PATTERN.fullmatch(it)]
    return patterns[0] if len(patterns) == 1 and not command.substitutions else ""


def _discards_errors(command: Command) -> bool:
    targets = dict(command.redirections)
    is_merged = targets.get("2>&") == "1" and targets.get(">") == "/dev/null"
    return is_merged or "/dev/null" in (targets.get("2>"), targets.get("&>"))


def searches(command: Command) -> bool:
    """Whether it runs a grep, as `xargs grep` and `ssh HOST grep` do too."""
    return any(_GREP.fullmatch(it.rpartition("/")[2]) for it in command.words)


def is_grep(command: Command) -> bool:
    """Whether its exit status is that of a grep, as that of `stdbuf -oL grep` is."""
    return bool(_GREP.fullmatch(unwrapped(command).program))


def is_check(command: Command) -> bool:
    """Whether it is a grep that is there for its exit status, and not to filter."""
    if not is_grep(command):
        return False
    words = unwrapped(command).words
    if any(map(_QUIET_OPTION.fullmatch, words)):
        return True
    is_discarded = any(it == "/dev/null" and to[0] != "2" for to, it in command.redirections)
    return is_discarded and not any(map(_INVERTS.fullmatch, words))


def prints_count(command: Command) -> bool:
    return is_grep(command) and any(map(_COUNT_OPTION.fullmatch, unwrapped(command).words))


def empty_result_code(command: Command, *, is_output_used: bool) -> int | None:
    """Return the exit code with which a search reports that it has found nothing.

    A search or a comparison whose output goes nowhere is a test, and has no such code.
    """
    program = unwrapped(command).program
    if program == "diff":
        return 1 if is_output_used or command.uses_files else None
    if program in ("pgrep", "pidof", "which") or command.words[:2] == ["command", "-v"]:
        return 1 if is_output_used else None
    if command.program == "timeout" and program == "tail":
        return _TIMED_OUT
    if program in _OTHER_SEARCHES or (is_grep(command) and not is_check(command)):
        return 1
    if program == "xargs" and searches(command):
        return _FAILED_UNDER_XARGS
    return 1 if program in ("sudo", "ssh", "git") and searches(command) and is_output_used else None


def reads_all_input(command: Command) -> bool:
    """Whether it is known never to close its pipe early."""
    if is_grep(command):
        is_quiet = is_check(command) or (">", "/dev/null") in command.redirections
        return not is_quiet and not any(map(_STOPS_AT_MATCH.fullmatch, command.words))
    return command.program in _FILTERS


def reads_file(command: Command) -> bool:
    return command.program in ("cat", "zcat") and len(command.words) > 1


def reads_status(command: Command) -> bool:
    texts = (*command.assignments, *command.words)
    return any("$?" in it or "${?}" in it or "PIPESTATUS" in it for it in texts)


def is_chain(pipelines: Sequence[Pipeline], operator: str) -> bool:
    return pipelines[-1].then == ";" and all(it.then == operator for it in pipelines[:-1])
