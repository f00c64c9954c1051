"""The resource limits that limits.conf gives a user."""

import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

_RANGE = re.compile(r"(\d{0,10}):(\d{0,10})", re.ASCII)
_NUMBER = re.compile(r"[-+]?\d{1,20}", re.ASCII)
_UNLIMITED = frozenset({"-1", "-", "unlimited", "infinity"})
_SIGNED = frozenset({"priority", "nice"})
_LAST_LINE_WINS = frozenset({"priority", "nonewprivs", "chroot"})
_ITEMS = frozenset(
    {
        *("as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile"),
        *("nproc", "rss", "rtprio", "rttime", "sigpending", "stack", "maxlogins", "maxsyslogins"),
        *_LAST_LINE_WINS,
    }
)
_BOUNDS = {"soft": ("soft",), "hard": ("hard",), "-": ("soft", "hard")}
_USER, _GROUP, _EVERYONE = range(3)
"""Ranks of the domains. A line does not override one of a lower rank."""

Limit = dict[str, float]
"""The `soft` and `hard` values that are set; infinity for unlimited."""


@dataclass(frozen=True)
class UnixUser:
    """An account of the host."""

    name: str
    uid: int
    gid: int
    groups: Mapping[int, str]
    """Names by ID, including the primary group."""
    home: str
    shell: str


def limits_of(user: UnixUser, texts: Iterable[str], *, exempts_root: bool) -> dict[str, Limit]:
    """Return the user's limits by item. With `exempts_root`, groups and `*` do not cover root."""
    limits: dict[str, Limit] = {}
    ranks: dict[tuple[str, str], int] = {}
    for line in (line for text in texts for line in text.split("\n")):
        domain, *words = line.partition("#")[0].split() or [""]
        rank = _rank(domain, user)
        if rank is None or (exempts_root and user.uid == 0 and rank != _USER):
            continue
        match [word.lower() for word in words]:
            case ["-"] if rank != _EVERYONE:
                return {}
            case [kind, item, word, *_] if item in _ITEMS and kind in _BOUNDS:
                value = _value(item, word)
                for bound in _bounds(kind, item):
                    if value is None or rank > ranks.get((item, bound), rank):
                        break
                    limits.setdefault(item, {})[bound] = value
                    ranks[item, bound] = _EVERYONE if item in _LAST_LINE_WINS else rank
    return limits


def _bounds(kind: str, item: str) -> tuple[str, ...]:
    """Return the bounds that a line sets. An item such as `priority` has one value for both."""
    if item in _LAST_LINE_WINS:
        return _BOUNDS["-"]
    return _BOUNDS[kind]


def _value(item: str, word: str) -> float | None:
    if item == "chroot":
        return 1
    if word in _UNLIMITED and item not in _SIGNED:
        return math.inf
    number = _NUMBER.match(word)
    return int(number[0]) if number else None


def _rank(domain: str, user: UnixUser) -> int | None:
    """Return the rank of a domain that covers the user."""
    if domain == "*":
        return _EVERYONE
    is_group = domain.startswith("@")
    name = domain.removeprefix("@")
    ids = _RANGE.fullmatch(name)
    if ids is None:
        covers = name in user.groups.values() if is_group else name == user.name
    elif ids[1]:
        own = user.gid if is_group else user.uid
        covers = int(ids[1]) <= own <= int(ids[2] or own)
    else:
        covers = bool(ids[2]) and int(ids[2]) in (user.groups if is_group else {user.uid})
    if not covers:
        return None
    return _GROUP if is_group else _USER
