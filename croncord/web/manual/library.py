"""The manual of a running node. Each part is prepared on first use, off the event loop."""

import asyncio
from functools import cached_property

from croncord.text.manual import source_root
from croncord.web.manual.markdown import Rendered, render
from croncord.web.manual.search import Index, Match
from croncord.web.manual.sources import Sources


class Manual:
    def __init__(self) -> None:
        self._rendered: dict[str, Rendered] = {}
        self._lock = asyncio.Lock()
        """Readers need no sign-in, so together they get one thread."""

    @cached_property
    def _sources(self) -> Sources:
        return Sources(source_root())

    @cached_property
    def _index(self) -> Index:
        return Index(self._sources)

    async def sources(self) -> Sources:
        async with self._lock:
            return await asyncio.to_thread(lambda: self._sources)

    async def page(self, name: str) -> Rendered:
        async with self._lock:
            if name not in self._rendered:
                self._rendered[name] = await asyncio.to_thread(lambda: render(self._sources, name))
        return self._rendered[name]

    async def search(self, typed: str, limit: int) -> list[Match]:
        async with self._lock:
            return await asyncio.to_thread(lambda: self._index.search(typed, limit))

    async def headings(self, typed: str, limit: int) -> list[Match]:
        async with self._lock:
            return await asyncio.to_thread(lambda: self._index.headings(typed, limit))
