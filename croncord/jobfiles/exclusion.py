"""The `exclude` patterns of a source: those of `.gitignore`, without `**` and `!`."""

import glob
from collections.abc import Sequence
from fnmatch import fnmatchcase

from croncord.errors import FieldError, Invalid


def is_excluded(path: str, patterns: Sequence[str]) -> bool:
    """Whether a pattern matches a file, or a directory that contains it."""
    names = path.split("/")
    return any(_matches(names, it.rstrip("/")) for it in patterns)


def pattern_for(path: str) -> str:
    """Return a pattern for only this file. The CLI would split it at a comma."""
    pattern = glob.escape(path).replace(",", "?").replace("\\", "?")
    return pattern if "/" in pattern and pattern[0] not in "-!" else f"/{pattern}"


def check_patterns(patterns: Sequence[str]) -> None:
    """Raise Invalid for a pattern that would not do what its author expects."""
    for it in patterns:
        has_bad_name = not {"", ".", ".."}.isdisjoint(it.strip("/").split("/"))
        if has_bad_name or "**" in it or "\\" in it or it.startswith("!") or not it.isprintable():
            raise Invalid(
                [FieldError("exclude", f"{it!r} is not a supported pattern")],
                hint="Give a name such as '*.json', which matches in every directory, or a path "
                "from the root of the repository such as jobs/data. A directory includes all files "
                "below it. **, ! and backslashes are not supported.",
            )


def _matches(names: list[str], pattern: str) -> bool:
    if "/" not in pattern:
        return any(fnmatchcase(name, pattern) for name in names)
    parts = pattern.lstrip("/").split("/")
    return len(parts) <= len(names) and all(map(fnmatchcase, names, parts))
