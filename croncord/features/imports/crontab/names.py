"""Generation of job names from the words of crontab commands.

`/usr/local/bin/backup` in the crontab of `postgres` becomes `postgres-backup`. Wrappers such as
`bash -c '…'`, `flock` and `bundle exec` are left out.
"""

import re
import shlex
from pathlib import PurePath

_LONGEST = 60
_WORDS = 2
_COMMAND_CHARACTERS_MAX = 1000
"""Only this many characters of a command are used for its name."""
_NOISE = re.compile(
    r"""
    '[^']*' | "[^"]*" | `[^`]*` | \$\([^)]*\)     # quoted text, what other commands print
    | (?<!\S)\#.*                               # comments
    | (?<!\S)\[\s[^\]]*\] | \btest\s[^&|;]*     # tests
    | \b(?:command\s+-v|source)\s+\S+ | (?<!\S)\.\s+\S+  # is it there, settings that are read
    | \d?>>?\s*&?\S+                           # where the output goes
    | (?<!\S)\w+=\S* | \$\{?\w+\}?               # variables
    """,
    re.VERBOSE,
)
_BREAKS = re.compile(r"[\s;&|<>()\[\]{}\"'`$!=]+")
_COMMON = frozenset(
    re.findall(
        r"\w+",
        """
        bash cd command cron dash dev do done echo elif else env exec exit export fi flock for if in
        ionice log log.txt nice nohup null perl php python python3 sh sleep sudo test then time
        timeout true umask while
        """,
    )
)
"""Words that say nothing about the purpose of a command."""
_SHELL_CALL = re.compile(
    r"""
    (?<![^\s;&|(]) (?: (?:\S*/)?(?:ba|da|z|k)?sh (?:\s+-[\w-]+)*? | su (?:\s+[\w/.-]+)*? ) \s+-[a-z]*c\s+
    (?P<script>(?: '[^']*' | "(?:\\.|[^"\\])*" | \\. )+)
    """,
    re.VERBOSE,
)
_QUOTED_TASK = re.compile(
    r"""
    \S*\brunner\s+(?:-e\s+\w+\s+)? (['"]) (?P<method>[\w:.]+) .*\1
    | (?<!\S) (['"]) (?P<path>(?:/|\$\{?\w+\}?/|https?://)[^'"$`]*) \3
    """,
    re.VERBOSE,
)
_LAUNCHERS = re.compile(
    r"""
    /(?:current|releases/[\w.-]+|public_html|htdocs)/?(?=[\s;&]) | (?<=\w)\?\S+
    | \|\s*(?:\S*/)?(?:logger|mailx?|tee|ts)\b[^;&|]*
    | (?<![^\s;&|(]) (?:\S*/)? (?:
        (?:flock|timeout) (?:\s+-[wEks]\s+[\dA-Z]\w* | \s+-\S+)* \s+\S+ | sudo\s+-u\s+\S+ | sleep\s[^;&]*
        | (?:bundle|rbenv|docker|poetry|pipenv|uv|npm) \s+ (?:exec|run) | (?:php|python)[\d.]+
        | rake | rails | artisan | console | manage\.py | node | ruby | chronic | cronic | run-one
    ) (?=\s)
    """,
    re.VERBOSE,
)


def task_of(command: str) -> str:
    """Return the part of a command that says what it does, without shells and other launchers."""
    text = command[:_COMMAND_CHARACTERS_MAX]
    text = _SHELL_CALL.sub(lambda it: shlex.split(it["script"])[0], text)
    text = _QUOTED_TASK.sub(lambda it: it["method"] or it["path"], text)
    text = _LAUNCHERS.sub(" ", text)
    return text if _rare(_words(text)) else command


def quoted_words(command: str) -> tuple[str, ...]:
    """Return the words for the name of a command such as `bash -c '…'`, which has no others."""
    if _rare(_words(command)) or not _SHELL_CALL.search(command[:_COMMAND_CHARACTERS_MAX]):
        return ()
    return _rare(_words(task_of(command)))


def says_nothing(name: str) -> bool:
    """Whether a name is like `deploy-bash-2`, which imports up to 0.5.0 gave to such a command."""
    return re.sub(r"-\d+$", "", name).rpartition("-")[2] in _COMMON


def name_for(command: str, file: str, given: dict[str, int]) -> str:
    """Return an unused name such as `certbot-renew`, and record it in `given`.

    It consists of the file name and two words of the command. More words, and then a number, are
    added if needed to make it unique. `given` holds the highest number used for each name.
    """
    stem = stem_of(file)
    candidates = _words(command)
    rare = [word for word in _rare(candidates) or quoted_words(command) if word != stem]
    words = list(dict.fromkeys(rare)) or candidates[:1]
    del words[_LONGEST // 2 :]  # more do not fit into a name
    names = [_joined(stem, *words[:n]) for n in range(min(_WORDS, len(words)), len(words) + 1)]
    name = next((name for name in names if name not in given), "")
    while not name or name in given:
        given[names[0]] += 1
        name = f"{names[0]}-{given[names[0]]}"
    given[name] = 1
    return name


def stem_of(file: str) -> str:
    """Return the prefix of all job names from a file."""
    return _plain(PurePath(file).name.removesuffix(".crontab").removesuffix(".txt")) or "crontab"


def _words(command: str) -> list[str]:
    return [
        plain
        for word in _BREAKS.split(_NOISE.sub(" ", command[:_COMMAND_CHARACTERS_MAX]))
        if not word.startswith("-")
        and (plain := _plain(word.rstrip("/").rsplit("/", 1)[-1].removesuffix(".sh")))
        and not plain.isdigit()
    ]


def _rare(words: list[str]) -> tuple[str, ...]:
    return tuple(word for word in words if word.lower() not in _COMMON)


def _joined(*words: str) -> str:
    return "-".join(words)[:_LONGEST].rstrip("-._")


def _plain(word: str) -> str:
    return re.sub(r"[^A-Za-z0-9._]+", "-", word).strip("-._")
