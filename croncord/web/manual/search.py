"""Full-text search in the manual, with an SQLite FTS5 index in memory."""

import re
import weakref
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from markupsafe import Markup, escape

from croncord.text.manual import PREFIX, anchor_of
from croncord.web.manual.sources import INDEX, Source, Sources

_WORDS_MAX: Final = 16
_WORD: Final = re.compile(r"[^\W_]+(?:[_.-][^\W_]+)*")
_FILLERS: Final = frozenset(
    "a an and are be can do does for from how i if in is it my of on or the to what when where which why with".split()  # noqa: SIM905
)
_BLOCK: Final = re.compile(r"^ *```.*?^ *```$|^(#+) ([^\n]+)$", re.MULTILINE | re.DOTALL)
_LINK: Final = re.compile(r"!?\[([^\]]*)\]\([^)]*\)")
_MARKUP: Final = re.compile(r"```\w*|[`|]|\*\*|:?-{3,}:?")
_WEIGHTS: Final = {"reference/api": 0.5, "reference/cli": 0.5, "changelog": 0.5, "reference/": 0.8}
"""Pages that name everything rank below the guides that explain it. The first prefix applies."""
_GLOSSARY: Final = "reference/glossary"
_OTHER_WORDS: Final = re.compile(
    r"^\| ([^|]+) \| \[[^\]]+\]\(([^)#]+)(#[^)]+)?\) \|$", re.MULTILINE
)
"""A row of the glossary with the words that readers use for a section."""
_FIRST_CELL: Final = re.compile(r"^\| (`[^|]+) \|", re.MULTILINE)
_QUERY: Final = """
    SELECT link, page, heading, snippet(sections, 4, char(2), char(3), '…', 28) FROM sections
    WHERE sections MATCH ? ORDER BY weight * bm25(sections, 0, 0, 3, 6, 1, 10) LIMIT ?
"""


class Match(NamedTuple):
    """A section of a page."""

    link: str
    page: str
    heading: str
    """Empty for the beginning of a page."""
    excerpt: Markup


class Index:
    """The sections of all pages. Only one thread at a time may use it."""

    def __init__(self, sources: Sources) -> None:
        import sqlite3  # noqa: PLC0415 - a node must start on a Python that was built without it

        self._database = sqlite3.connect(":memory:", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._database.execute(
            "CREATE VIRTUAL TABLE sections"
            " USING fts5(link UNINDEXED, weight UNINDEXED, page, heading, text, words, tokenize=porter)"
        )
        words: defaultdict[str, str] = defaultdict(str)
        for link, others in _other_words(sources):
            words[link] += f" {others}"
        for name, source in sources.pages.items():
            if name != INDEX:
                rows = [*_sections(name, source, words)]
                self._database.executemany("INSERT INTO sections VALUES (?, ?, ?, ?, ?, ?)", rows)

    def search(self, typed: str, limit: int) -> list[Match]:
        """Return the sections that best fit some words or a question."""
        words = _words(typed)
        phrases = [f'"{it}"' for it in words if it not in _FILLERS] or [f'"{it}"' for it in words]
        found = self._matches(" OR ".join([*phrases, *_joined_names(" ".join(words))]), limit)
        return found or self._matches(" OR ".join(f"{it}*" for it in phrases), limit)

    def headings(self, typed: str, limit: int) -> list[Match]:
        """Return the sections whose title has a word beginning with each of the typed words."""
        beginnings = [f'{{page heading}}: "{it}"*' for it in _words(typed)]
        return self._matches(" AND ".join(beginnings), limit)

    def _matches(self, query: str, limit: int) -> list[Match]:
        rows = self._database.execute(_QUERY, (query, limit)) if query else ()
        return [Match(link, page, heading, _marked(text)) for link, page, heading, text in rows]


def _words(typed: str) -> list[str]:
    return _WORD.findall(typed.lower())[:_WORDS_MAX]


def _joined_names(text: str) -> list[str]:
    """Return each name with underscores as one word, or `CRONCORD_NODE` would equal `croncord node`."""
    return [it.replace("_", "") for it in re.findall(r"[a-z0-9]+(?:_[a-z0-9]+)+", text.lower())]


def _marked(excerpt: str) -> Markup:
    return escape(excerpt).replace("\2", Markup("<mark>")).replace("\3", Markup("</mark>"))


def _other_words(sources: Sources) -> Iterator[tuple[str, str]]:
    glossary = sources.pages[_GLOSSARY]
    for words, path, anchor in _OTHER_WORDS.findall(glossary.text):
        yield f"{PREFIX}{sources.linked(glossary, path)}{anchor}", words


def _sections(
    name: str, source: Source, other_words: Mapping[str, str]
) -> Iterator[tuple[str, float, str, str, str, str]]:
    """Split a page at its headings. The Markdown parser would take seconds for all pages."""
    weight = next((it for prefix, it in _WEIGHTS.items() if name.startswith(prefix)), 1.0)
    headings = [it for it in _BLOCK.finditer(source.text) if it[1]]
    ends = [*(it.start() for it in headings[1:]), len(source.text)]
    for found, end in zip(headings, ends, strict=True):
        heading = "" if found[1] == "#" else found[2].replace("`", "")
        link = f"{PREFIX}{name}#{anchor_of(heading)}".removesuffix("#")
        text = source.text[found.end() : end]
        if name == _GLOSSARY:
            text = _OTHER_WORDS.sub("", text)
        defined = _joined_names(" ".join(_FIRST_CELL.findall(text)))
        words = " ".join([other_words.get(link, ""), *defined])
        text = _MARKUP.sub("", _LINK.sub(r"\1", text))
        yield link, weight, source.title, heading, " ".join(text.split()), words
