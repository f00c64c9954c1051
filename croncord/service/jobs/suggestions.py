"""Names that a caller can use in a job's `after`, `tags` and `secrets`."""

from collections.abc import Iterator

from croncord.clock.pacing import paced
from croncord.errors import FieldError, Invalid
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import may_use_secret, seen_jobs
from croncord.state.state import ClusterState


async def matching_names(state: ClusterState, caller: Caller, field: str, text: str) -> list[str]:
    """Return the names that contain the text, ignoring case. Those that start with it are first."""
    wanted = text.lower()
    starting: set[str] = set()
    containing: set[str] = set()
    async for name in paced(_names(state, caller, field)):
        if (position := name.lower().find(wanted)) >= 0:
            (containing if position else starting).add(name)
    return sorted(starting) + sorted(containing)


def _names(state: ClusterState, caller: Caller, field: str) -> Iterator[str]:
    if field == "after":
        yield from (job.name for job in seen_jobs(state, caller))
    elif field == "tags":
        yield from (tag for job in seen_jobs(state, caller) for tag in job.spec.tags)
    elif field == "secrets":
        yield from [it.name for it in state.secrets.values() if may_use_secret(caller, it)]
    else:
        raise Invalid([FieldError("field", "must be after, tags or secrets")])
