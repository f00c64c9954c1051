"""Search syntax and URL helpers for list pages. No I/O.

Example: `backup tag:prod -tag:test owner:ops state:failed node:web-1 "two words"`

A word with a known name before a colon is a filter; everything else is search text. Filters are
query parameters, so links and bookmarks preserve the state of a page. Inside quotes, `""` is a quote.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import quote, urlencode

from croncord.errors import FieldError, Invalid
from croncord.operations.jobs import JobsQuery

Pairs = Iterable[tuple[str, str]]

_WORD = re.compile(r'(?:(-?[A-Za-z]+):)?(?:"((?:[^"]|"")*)"?|(\S+))')
_NEEDS_QUOTES = re.compile(r'[\s"]')
_NAMES = {
    "tag": "tag",
    "-tag": "-tag",
    "owner": "owner",
    "state": "state",
    "status": "state",
    "node": "node",
    "paused": "paused",
    "source": "source",
}


_RESERVED_NAMES = frozenset({"new", "preview", "check", "bulk", "import"})
_BOOLEANS = dict.fromkeys(("yes", "true", "1"), True) | dict.fromkeys(("no", "false", "0"), False)
JOB_FILTERS = ("tag", "-tag", "owner", "state", "node", "paused", "source")
RUN_FILTERS = ("tag", "state", "reason", "node", "trigger")
NODE_FILTERS = ("state", "role")
"""The query parameters that may be repeated in the URLs of these three lists."""


class JobSearch(NamedTuple):
    """Search text for the job list, and filters as (name, value) pairs."""

    q: str = ""
    filters: tuple[tuple[str, str], ...] = ()

    def values(self, name: str) -> list[str]:
        return [value for its_name, value in self.filters if its_name == name]

    def query(
        self, *, limit: int, sort: str = "name", cursor: str = "", stale: bool = False
    ) -> JobsQuery:
        """Return the search as the input of the job list. Raises Invalid."""
        answers = {_BOOLEANS.get(value.lower()) for value in self.values("paused")}
        if None in answers or len(answers) > 1:
            raise Invalid([FieldError("paused", "must be either yes or no")])
        return JobsQuery(
            q=self.q,
            tag=tuple(self.values("tag")),
            without_tag=tuple(self.values("-tag")),
            owner=tuple(self.values("owner")),
            state=tuple(self.values("state")),
            node=tuple(self.values("node")),
            source=tuple(self.values("source")),
            paused=next(iter(answers), None),
            sort=sort,
            limit=limit,
            cursor=cursor,
            stale="allow" if stale else "",
        )

    def text(self) -> str:
        """Format the search for the search box."""
        words = (it if parse_search(it).q == it else _quoted(it) for it in self.q.split())
        terms = (
            f"{name}:{_quoted(it) if _NEEDS_QUOTES.search(it) else it}" for name, it in self.filters
        )
        return " ".join((*words, *terms))

    def terms(self) -> list[tuple[str, str]]:
        """Return each term as written, and the search without it."""
        found = [(self.q, self._replace(q="").text())] if self.q else []
        for term in self.filters:
            rest = self._replace(filters=tuple(it for it in self.filters if it != term))
            found.append((JobSearch(filters=(term,)).text(), rest.text()))
        return found


def parse_search(text: str) -> JobSearch:
    """Parse the search box. Never fails: an unknown filter name is plain text."""
    words: list[str] = []
    filters: list[tuple[str, str]] = []
    for match in _WORD.finditer(text):
        value = match[2].replace('""', '"') if match[2] is not None else match[3]
        if name := _filter_name(match):
            filters.append((name, value))
        else:
            words.append(f"{match[1]}:{value}" if match[1] else value)
    return JobSearch(" ".join(words), _distinct(filters))


def job_search(query: Pairs) -> JobSearch:
    """Read the parameters of the job list's URL: the search box `q`, combined with the filters."""
    pairs = list(query)
    typed = parse_search(dict(pairs).get("q", ""))
    named = [(name, value) for name, value in pairs if name in JOB_FILTERS]
    return typed._replace(filters=_distinct([*typed.filters, *named]))


def search_box(query: Mapping[str, str]) -> str:
    """Return the text of the search box: what was typed, and the URL's filters that have no chip."""
    typed = query.get("q", "")
    shown = parse_search(typed).filters
    named = (it for it in query.items() if it[0] in JOB_FILTERS and it not in shown)
    added = JobSearch(filters=_distinct(it for it in named if it[0] != "state")).text()
    return " ".join(filter(None, (added, typed)))


def without_filter(text: str, name: str) -> str:
    """Return the text of the search box without the terms of one filter."""
    return " ".join(it[0] for it in _WORD.finditer(text) if _filter_name(it) != name)


def _quoted(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'


def _filter_name(term: re.Match[str]) -> str:
    return _NAMES.get((term[1] or "").lower(), "")


def _distinct(filters: Pairs) -> tuple[tuple[str, str], ...]:
    return tuple(dict.fromkeys((name, value) for name, value in filters if value))


def single_valued(query: Pairs) -> dict[str, str]:
    """Return the non-empty parameters. Raises Invalid for one that has two different values."""
    found: dict[str, str] = {}
    for name, value in query:
        if value and found.setdefault(name, value) != value:
            message = "is given more than once with different values; it accepts only one value"
            raise Invalid([FieldError(name[:64], message)])
    return found


def spread(expression: str) -> str:
    """Replace a fixed minute, as in `0 3 * * *`, with `H`. Leave other expressions unchanged."""
    minute, _, rest = expression.strip().partition(" ")
    return f"H {rest}" if minute.isdecimal() and len(rest.split()) == 4 else expression


def address(
    path: str, parameters: Mapping[str, str | Sequence[str]], /, **changes: str | int | None
) -> str:
    """Build a URL from a path and query parameters, with `changes` applied.

    Empty values are omitted. A repeated or list-valued parameter keeps all its values.
    """
    merged: dict[str, list[str | int | None]] = {}
    for name, value in parameters.items():
        merged.setdefault(name, []).extend(
            [value] if isinstance(value, str | int | None) else value
        )
    merged |= {name: [value] for name, value in changes.items()}
    kept = tuple((k, v) for k, values in merged.items() for v in values if v not in ("", None))
    return f"{path}?{_encoded(kept)}" if kept else path


_encoded = lru_cache(maxsize=4096)(urlencode)


@lru_cache(maxsize=4096)
def job_path(name: str, job_id: str) -> str:
    """Return the path of a job's page. Use the ID if the name collides with a built-in page."""
    if name in _RESERVED_NAMES and not job_id:
        return f"/jobs?q={name}"
    return f"/jobs/{job_id if name in _RESERVED_NAMES else quote(name, safe='')}"


def local_path(target: str, default: str = "/") -> str:
    """Return a redirect target if it is a path on this site, otherwise `default`."""
    if not target.startswith("/") or target.startswith("//"):
        return default
    if any(c in target for c in "\\\r\n\t") or not target.isprintable():
        return default
    return target
