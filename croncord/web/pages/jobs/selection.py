"""The jobs that a bulk form applies to: the checked ones, or all that match a search."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple, Self

from msgspec.structs import replace

from croncord.operations.jobs import JobAnswer
from croncord.service import Caller
from croncord.service.jobs.service import JobService
from croncord.service.paging import LIMIT_MAX
from croncord.web.query import JobSearch, job_search, local_path

_FILTER: Final = "filter."


class Selection(NamedTuple):
    """A selection as the job list posts it."""

    search: JobSearch | None
    ids: Sequence[str]
    back: str
    """The page on which the jobs were selected."""
    fields: Sequence[tuple[str, str]]
    """Hidden fields that carry the selection to the next page."""
    confirmed_ids: frozenset[str] | None = None
    """The jobs that matched the search when the user was asked to confirm."""

    @classmethod
    def of(cls, post: Mapping[str, Any]) -> Self:
        back = local_path(str(post.get("next", "")), "/jobs")
        pairs = [(name, str(value)) for name, value in post.items() if value]
        if post.get("all"):
            filters = [it for it in pairs if it[0].startswith(_FILTER)]
            search = job_search((name.removeprefix(_FILTER), value) for name, value in filters)
            confirmed = frozenset(str(post["matched"]).split()) if "matched" in post else None
            return cls(search, (), back, [("next", back), ("all", "1"), *filters], confirmed)
        checked = [it for it in pairs if it[0] == "job"]
        return cls(None, [value for _, value in checked], back, [("next", back), *checked])

    async def jobs(
        self, service: JobService, caller: Caller, *, limit: int | None, scripts: bool = False
    ) -> tuple[Sequence[JobAnswer], int]:
        """Return the first `limit` jobs by name, and the total number.

        A search is run again, but adds no job to those that the user has confirmed.
        """
        if self.search is None:
            selected = await service.selected(caller, self.ids, scripts=scripts)
            return selected[:limit], len(selected)
        found: list[JobAnswer] = []
        confirmed = self.confirmed_ids
        query = replace(self.search.query(limit=LIMIT_MAX), scripts=scripts)
        while True:
            page = await service.list_for_people(caller, query)
            found += (it for it in page.items if confirmed is None or it.id in confirmed)
            if not page.next_cursor or (limit is not None and len(found) >= limit):
                return found[:limit], page.total
            query = replace(query, cursor=page.next_cursor)
