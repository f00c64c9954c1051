"""API schemas for the outcome of a run together with the runs of its job on other nodes."""

from croncord.domain.fields import write_fields
from croncord.domain.runs.outcome import GroupOutcome
from croncord.operations import Json, View
from croncord.service.schemas import RunView


class NodeRun(View, frozen=True, kw_only=True):
    """The current run on one node."""

    id: str
    node: str | None
    state: str


class OutcomeView(View, frozen=True, kw_only=True):
    """The outcome of a job on all nodes for one due time. Reruns replace the runs that they repeat.

    `state` is an active state until all runs have finished, and then the worst state. It is
    `incomplete` if the runs succeeded but some nodes have none. `run` is the ID of the run that decides
    the state. `summary` is a text such as "failed on 1 of 4 nodes".
    """

    state: str
    summary: str
    run: str
    runs: list[NodeRun]


class RunWithOutcome(RunView, frozen=True, kw_only=True):
    """A run record, with the `outcome` of its job on all nodes."""

    outcome: OutcomeView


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
