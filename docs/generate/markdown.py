"""Markdown building blocks, and the checks that nothing is listed without a description."""

import posixpath
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

DOCS: Final = Path(__file__).parents[1]
Page = list[str]
"""The blocks of a page: headings, paragraphs and tables. Empty ones are left out."""

_CODE: Final = re.compile(r"(`[^`]+`|(?<![\w'-])--[a-z][\w=-]*|\$[A-Z_]+\b)")


class IncompleteReference(Exception):
    """The code has something that the reference cannot describe."""


def require_all(expected: Iterable[str], described: Iterable[str], place: str) -> None:
    """Raise IncompleteReference unless `place` describes exactly the expected names."""
    if different := set(expected) ^ set(described):
        raise IncompleteReference(f"add to {place}, or remove: {', '.join(sorted(different))}")


def sentence(text: str | None, *, of: str) -> str:
    """Convert a help text or docstring to a sentence. Raises IncompleteReference if it is empty."""
    words = plain(text or "")
    if not words:
        raise IncompleteReference(f"{of} has no description")
    # A first word such as `host:port` or `stdout_file` is a name, and keeps its case.
    if re.match(r"[a-z][a-z-]*[,;:]?( |$)", words):
        words = words[0].upper() + words[1:]
    return words if words.endswith(".") else f"{words}."


def plain(text: str) -> str:
    """Escape text outside its code spans, put options and variables in code font, and join its lines."""
    parts = _CODE.split(" ".join(text.split()))
    parts[::2] = [re.sub(r"([\\*<\[])", r"\\\1", it) for it in parts[::2]]
    parts[1::2] = [code(it.strip("`")) for it in parts[1::2]]
    return "".join(parts)


def code(text: str) -> str:
    return f"`{text}`" if text else ""


def codes(texts: Iterable[str]) -> str:
    return ", ".join(map(code, texts))


def code_block(text: str) -> str:
    return f"```\n{text}\n```"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table; empty if it has no rows."""
    lines = [" | ".join(cell.replace("|", r"\|") for cell in row) for row in (head, *rows)]
    if len(lines) == 1:
        return ""
    first, *others = (f"| {line} |" for line in lines)
    return "\n".join([first, "|" + "---|" * len(head), *others])


def link(target: str) -> str:
    """Link from `reference/` to a guide such as `jobs/retries#timeouts`, by the guide's title."""
    name, mark, anchor = target.partition("#")
    title = (DOCS / f"{name}.md").read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
    return f"[{title}]({posixpath.relpath(name, 'reference')}.md{mark}{anchor})"


def see(text: str, target: str | None) -> str:
    """Return the text, followed by a link to its guide if it has one."""
    return f"{text} See {link(target)}.".lstrip() if target else text
