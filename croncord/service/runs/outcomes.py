"""API schemas for the outcome of a run together with the runs of its job on other nodes."""

from croncord.domain.fields import write_fields
from croncord.domain.runs.outcome import GroupOutcome
from croncord.operations import Json
from croncord.operations.runs import NodeRun, OutcomeView


def with_outcome(run: Json, group: GroupOutcome) -> Json:
    """Return a run record as a `RunWithOutcome`."""
    runs = sorted(group.runs, key=lambda it: it.shard_index)
    view = OutcomeView(
        state=group.status,
        summary=group.text,
        run=group.run.id,
        runs=[NodeRun.of(it, node=it.node or it.target or None) for it in runs],
    )
    return run | {"outcome": write_fields(view)}
