"""The Tags menu, which narrows a page with repeated `?tag=`, and the page that lists all tags.

A page puts `await tag_bar(frame, request)` into its context as `tag_bar`, and includes
`tag_bar.html` in its row of filters, outside its live regions.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import parse_qsl

import msgspec
from aiohttp import web
from multidict import MultiDict

from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.domain.runs.status_style import look
from croncord.operations.jobs import TagsQuery, TagView
from croncord.service.filters import values_of
from croncord.service.jobs.tags import TagService
from croncord.web import auth
from croncord.web.pages.frame import Frame
from croncord.web.pages.paging import POSITION, SIZE, shown
from croncord.web.query import Pairs, address, local_path

TAGS_SHOWN: Final = 32
_LABEL_CHARACTERS: Final = 16


class TagLink(NamedTuple):
    """A tag, and the URL that adds it to the selection or removes it."""

    tag: TagView
    url: str
    is_selected: bool

    @property
    def is_failing(self) -> bool:
        return self.tag.state in UNSUCCESSFUL_STATES or bool(self.tag.jobs_with_problems)

    @property
    def state(self) -> str:
        return "not_run" if self.tag.shown.state == "waiting" else self.tag.shown.state

    @property
    def tone(self) -> str:
        return look(self.state).tone if self.is_failing else "mute"

    @property
    def tally(self) -> str:
        """The number of jobs, with those that need attention: `1 of 4 failed`."""
        tag = self.tag.shown
        if not self.is_failing:
            return f"{tag.jobs:,}"
        word = look(tag.state).word.lower() if tag is self.tag else "with a problem"
        return f"{tag.jobs_in_state:,} of {tag.jobs:,} {word}"


class TagBar(NamedTuple):
    """The context of `tag_bar.html`."""

    links: Sequence[TagLink]
    more: int
    """The number of tags that do not fit."""
    more_url: str
    clear_url: str
    selected: Sequence[str]

    @property
    def label(self) -> str:
        """The text of the menu's button, which shows the selection."""
        if not self.selected:
            return "Tags"
        first, *others = self.selected
        if len(first) > _LABEL_CHARACTERS:
            first = first[: _LABEL_CHARACTERS - 1] + "…"
        return f"Tags: {first} +{len(others)}" if others else f"Tag: {first}"


class _TaggedUrl:
    """The URL of a page, for which other tags can be selected."""

    def __init__(self, path: str, query: Pairs) -> None:
        self._path = path
        self._others = MultiDict(it for it in query if it[0] not in POSITION)
        self.tags = values_of(self._others.popall("tag", ()))

    def with_tags(self, tags: Sequence[str]) -> str:
        pairs = [*self._others.items(), *(("tag", it) for it in tags)]
        return address(self._path, MultiDict(pairs))

    def link(self, tag: TagView) -> TagLink:
        is_selected = tag.name in self.tags
        tags = [it for it in self.tags if it != tag.name] if is_selected else [*self.tags, tag.name]
        return TagLink(tag, self.with_tags(tags), is_selected)


async def tag_bar(frame: Frame, request: web.Request, query: Pairs | None = None) -> TagBar:
    """Return the menu for the current page. Its links keep `query`, by default that of the request."""
    url = _TaggedUrl(request.path, request.query.items() if query is None else query)
    found = await frame.services.get(TagService).list(
        auth.caller(request),
        TagsQuery(tag=url.tags, sort="relevance", limit=TAGS_SHOWN, stale="allow"),
    )
    tags = found.items or [
        TagView(name=it, jobs=0, state="waiting", jobs_in_state=0) for it in url.tags[:TAGS_SHOWN]
    ]
    return TagBar(
        links=sorted(
            map(url.link, tags), key=lambda it: (not it.is_selected, not it.is_failing, it.tag.name)
        ),
        more=found.total - len(found.items),
        more_url=address("/tags", {}, next=url.with_tags(url.tags)),
        clear_url=url.with_tags(()),
        selected=url.tags,
    )


class TagList:
    """Handler for `GET /tags`. Each tag links to the page `next` with that tag selected."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/tags", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        query = request.query
        back = local_path(query.get("next", ""), "/jobs")
        path, _, parameters = back.partition("?")
        url = _TaggedUrl(path, parse_qsl(parameters))
        found = await self._frame.services.get(TagService).list(
            auth.caller(request),
            TagsQuery(
                q=query.get("q", ""), tag=url.tags, limit=SIZE, cursor=query.get("cursor", "")
            ),
        )
        context = {
            "links": [url.link(it) for it in found.items],
            "selected": url.tags,
            "back": back,
            "pages": shown("/tags", query, msgspec.structs.asdict(found)),
        }
        return await self._frame.page(request, "tags.html", context)
