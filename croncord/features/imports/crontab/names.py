"""Generation of job names from the words of crontab commands."""

import re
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


def name_for(command: str, file: str, given: dict[str, int]) -> str:
    """Return an unused name such as `certbot-renew`, and record it in `given`.

    It consists of the file name and two words of the command. More words, and then a number, are
    added if needed to make it unique. `given` holds the highest number used for each name.
    """
    stem = stem_of(file)
    candidates = [
        plain
        for word in _BREAKS.split(_NOISE.sub(" ", command[:_COMMAND_CHARACTERS_MAX]))
        if not word.startswith("-")
        and (plain := _plain(word.rstrip("/").rsplit("/", 1)[-1].removesuffix(".sh")))
        and not plain.isdigit()
    ]
    rare = [word for word in candidates if word.lower() not in _COMMON and word != stem]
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


def _joined(*words: str) -> str:
    return "-".join(words)[:_LONGEST].rstrip("-._")


def _plain(word: str) -> str:
    return re.sub(r"[^A-Za-z0-9._]+", "-", word).strip("-._")
