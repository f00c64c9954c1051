# Replicated state: CONTRIBUTING.md says how to change it.
"""Creates the members of a run group."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from croncord.domain.runs.record import Run, run_id

NO_LIST: Final = (
    "the job gets its items from a successful run of the upstream job in for_each.from; "
    "run that job instead"
)


def members_of(run: Run, *, items: Sequence[str] = (), nodes: Sequence[str] = ()) -> list[Run]:
    """Return a copy of a new run for each item or node. The first and the group get its ID."""
    shares = [(item, run.target) for item in items] or [("", node) for node in nodes]
    key = f"member:{run.id}"
    return [
        replace(
            run,
            id=run_id(run.job_id, run.nominal_time, key, str(index)) if index else run.id,
            flow=run.flow_id if index else run.flow,
            group=run.id,
            item=item,
            target=target,
            shard_index=index,
            shard_count=len(shares),
        )
        for index, (item, target) in enumerate(shares)
    ]
