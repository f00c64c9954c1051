"""Names that a caller can use in a job's `after`, `tags` and `secrets`."""

from croncord.errors import FieldError, Invalid
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visible_job_ids
from croncord.service.lookup import job_ids_by_tag, jobs_named_like, may_use_secret, search_key
from croncord.state.state import ClusterState


async def matching_names(state: ClusterState, caller: Caller, field: str, text: str) -> list[str]:
    """Return the names that contain the text, ignoring case. Those that start with it are first."""
    part, visible = search_key(text), visible_job_ids(state, caller)
    if field == "after":
        names = [job.name async for job in jobs_named_like(state, visible, text)]
    elif field == "tags":
        names = [*await job_ids_by_tag(state, visible, text)]
    elif field == "secrets":
        usable = (it.name for it in state.secrets.values() if may_use_secret(caller, it))
        names = [name for name in usable if part in name.casefold()]
    else:
        raise Invalid([FieldError("field", "must be after, tags or secrets")])
    return sorted(names, key=lambda name: (not name.casefold().startswith(part), name))
