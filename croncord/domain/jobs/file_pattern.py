# Replicated state: CONTRIBUTING.md says how to change it.
"""Paths of file conditions, with `{date}` and `*`. Imports only the standard library."""

import re
from datetime import date
from typing import Final

PATH_BYTES_MAX: Final = 4095
_DATE: Final = re.compile(r"\{date(?::((?:%[YymdjGVu]|[^%{}*])+))?\}")
"""Only numeric codes, which do not depend on a node's locale."""


def with_date(pattern: str, day: date) -> str:
    def written(found: re.Match[str]) -> str:
        return re.sub("%.", lambda code: day.strftime(code[0]), found[1] or "%Y-%m-%d")

    return _DATE.sub(written, pattern)


def date_formats(pattern: str) -> list[str]:
    """Return the formats of the path's `{date:FORMAT}` placeholders."""
    return [it for it in _DATE.findall(pattern) if it]


def pattern_problem(pattern: str) -> str:
    """Return a phrase that describes what is wrong with the path; empty if it is valid."""
    path = with_date(pattern, date(2000, 1, 1))
    if not path.startswith("/"):
        return "needs an absolute path, such as /srv/in/orders.csv"
    if re.search(r"[\x00-\x1f\x7f\ud800-\udfff]", path) or len(path.encode()) > PATH_BYTES_MAX:
        return f"needs a path of at most {PATH_BYTES_MAX} bytes without control characters"
    if "{" in path or "}" in path:
        return (
            "has an unknown placeholder; use {date}, or a format such as {date:%Y%m%d} "
            "with the codes %Y, %y, %m, %d, %j, %G, %V and %u"
        )
    if "**" in path:
        return "cannot search recursively with **; write one * for each directory level"
    if path.rpartition("/")[2] in ("", ".", ".."):
        return "names a directory; add a file name or *"
    return ""


def has_date(pattern: str) -> bool:
    return _DATE.search(pattern) is not None


def directory_of(path: str) -> str:
    return path.rpartition("/")[0]


def name_matches(pattern: str, name: str) -> bool:
    """Match one path component. As in a shell, `*` does not match a leading dot."""
    if "*" not in pattern:
        return name == pattern
    first, *middle, last = pattern.split("*")
    if name in ("", ".", "..") or not name.startswith(first) or (name[0] == "." and not first):
        return False
    rest = name[len(first) :]
    for part in filter(None, middle):
        _, found, rest = rest.partition(part)
        if not found:
            return False
    return rest.endswith(last)


def path_matches(pattern: str, path: str) -> bool:
    wanted = pattern.split("/")
    names = path.split("/")
    return len(wanted) == len(names) and "\0" not in path and all(map(name_matches, wanted, names))
