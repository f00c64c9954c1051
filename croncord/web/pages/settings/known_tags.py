"""The tags that jobs have, for pickers and for warnings about mistyped tags."""

import difflib
import heapq
from collections.abc import Iterable, Mapping
from typing import Final

from croncord.domain.auth.credentials import Grant
from croncord.service import Caller, Services
from croncord.service.auth.visibility import visible_job_ids
from croncord.service.lookup import job_ids_by_tag

_CHECKBOXES_MAX: Final = 40
_SUGGESTIONS_MAX: Final = 300
_WARNINGS_MAX: Final = 3


class KnownTags:
    """The tags of the jobs that a caller can see. Only the most used tags are offered."""

    def __init__(self, counts: Mapping[str, int]) -> None:
        self.counts = counts
        most_used = heapq.nlargest(_SUGGESTIONS_MAX, counts, key=counts.__getitem__)
        self.checkboxes = sorted(most_used[:_CHECKBOXES_MAX])
        self.suggestions = sorted(most_used)

    @classmethod
    async def load(cls, services: Services, caller: Caller) -> "KnownTags":
        state = services.replica.state
        tagged = await job_ids_by_tag(state, visible_job_ids(state, caller))
        return cls({tag: len(job_ids) for tag, job_ids in tagged.items()})

    def warning(self, tags: Iterable[str]) -> str:
        """Name the tags that no job has, each with the closest tag. Empty if there are none."""
        unknown = [tag for tag in dict.fromkeys(tags) if tag and tag not in self.counts]
        sentences = [
            f"No job has the tag “{tag}”.{self._closest(tag)}" for tag in unknown[:_WARNINGS_MAX]
        ]
        if more := unknown[_WARNINGS_MAX:]:
            sentences.append(f"Other tags without jobs: {len(more)}.")
        return " ".join(sentences)

    def grants_warning(self, grants: Iterable[Grant]) -> str:
        return self.warning(tag for grant in grants for tag in grant.tags)

    def _closest(self, tag: str) -> str:
        spellings = {known.casefold(): known for known in self.suggestions}
        close = difflib.get_close_matches(tag.casefold(), spellings, n=1)
        return f" Did you mean “{spellings[close[0]]}”?" if close else ""
