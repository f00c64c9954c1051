"""Converts a page of the manual to HTML."""

from collections.abc import Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from markupsafe import Markup

from croncord.text.manual import anchor_of
from croncord.web.manual.sources import Sources

if TYPE_CHECKING:
    from markdown_it.token import Token


class Rendered(NamedTuple):
    html: Markup
    headings: tuple[tuple[str, str], ...]
    """The anchor and text of each second-level heading."""


def render(sources: Sources, name: str) -> Rendered:
    """Render a page. Its links are relative, so that they work below any path prefix."""
    from markdown_it import MarkdownIt  # noqa: PLC0415 - it would slow down every start of a node

    parser = MarkdownIt("commonmark", {"html": False}).enable("table")
    # Boxes that scroll must be reachable by keyboard.
    parser.add_render_rule("table_open", lambda *_: '<div class="table" tabindex="0"><table>')
    parser.add_render_rule("table_close", lambda *_: "</table></div>")
    tokens = parser.parse(sources.pages[name].text)
    headings = _add_anchors(tokens)
    _prepare_cells(tokens)
    for token in tokens:
        for child in token.children or ():
            _relink(child, sources, name)
    html = parser.renderer.render(tokens, parser.options, {}).replace("<pre>", '<pre tabindex="0">')
    return Rendered(Markup(html), headings)  # noqa: S704 - the parser escapes all HTML


def _add_anchors(tokens: Sequence["Token"]) -> tuple[tuple[str, str], ...]:
    """Give an ID to each heading, and to each table row that begins with a name in code font."""
    headings = []
    named: list[tuple[Token, str]] = []
    for token, inline in pairwise(tokens):
        if token.type == "heading_open":
            named.append((token, inline.content))
    for token, inline in zip(tokens, tokens[2:], strict=False):
        if token.type == "tr_open" and inline.content.startswith("`"):
            named.append((token, inline.content.split("`")[1]))
    taken = {""}
    for token, text in named:
        anchor = anchor_of(text)
        if anchor not in taken:
            taken.add(anchor)
            token.attrSet("id", anchor)
            if token.tag == "h2":
                headings.append((anchor, text.replace("`", "")))
    return tuple(headings)


def _prepare_cells(tokens: Sequence["Token"]) -> None:
    """Name each cell's column for narrow screens, and replace inline styles, which the CSP forbids."""
    labels: list[str] = []
    cells = 0
    for token, inline in pairwise(tokens):
        if token.type == "table_open":
            labels = []
            cells = 0
        elif token.type == "th_open":
            labels.append(inline.content.replace("`", ""))
        elif token.type == "td_open":
            token.attrSet("data-label", labels[cells % len(labels)])
            cells += 1
        if token.attrs.pop("style", "") == "text-align:right":
            token.attrSet("class", "num")


def _relink(token: "Token", sources: Sources, name: str) -> None:
    attribute = "src" if token.type == "image" else "href"
    path, mark, anchor = str(token.attrs.get(attribute, "")).partition("#")
    if not path or "://" in path:
        return
    target = sources.linked(sources.pages[name], path)
    if target is None:  # a file that only a checkout has
        del token.attrs[attribute]
    else:
        to_top = "../" * name.count("/") or "./"
        token.attrSet(attribute, f"{to_top}{target}{mark}{anchor}")
