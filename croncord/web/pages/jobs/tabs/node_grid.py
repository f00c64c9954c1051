"""The results of an every-node job as a grid of nodes by scheduled time."""

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.runs.record import Run, newest_in_slots
from croncord.domain.runs.status import UNSUCCESSFUL_STATES, worst_state
from croncord.domain.runs.superseding import event_order
from croncord.protocol.ports import RunFilter
from croncord.service import Caller, Services
from croncord.service.lookup import find_job
from croncord.state.failures.reading import still_failing
from croncord.text.timestamps import iso_utc

NODES_MAX: Final = 20
TIMES_MAX: Final = 12
RUNS_MAX: Final = 2000
"""Limit for the runs read for one grid. A job on many nodes gets fewer columns."""


class NodeGrid(NamedTuple):
    times: list[str]
    """Newest first."""
    rows: list[tuple[str, list[Run | None]]]
    """The first `NODES_MAX` nodes, failing ones first, with their run for each time."""
    nodes: int
    failing: int


async def node_grid(services: Services, caller: Caller, job_id: str) -> NodeGrid:
    state = services.replica.state
    limit = min(2 * TIMES_MAX * len(state.nodes), RUNS_MAX)
    runs = await services.runs.rows(state, caller, RunFilter(paused=False), job=job_id, limit=limit)
    groups = [list(group) for _, group in groupby(runs, key=lambda run: run.nominal_time)]
    if len(runs) == limit and len(groups) > 1:
        groups.pop()  # the limit may have cut off some of its runs
    groups = [group for group in groups if any(run.target for run in group)][:TIMES_MAX]
    columns = [_by_node(group) async for group in paced(groups)]
    names = sorted({name for column in columns for name in column})
    rows = [(name, [column.get(name) for column in columns]) for name in names]
    failures = still_failing(state, find_job(state, caller, job_id), services.clock.now())
    failing = {it.work.node for it in failures}.intersection(names)
    failed = {
        run.target for it in columns for run in it.values() if run.state in UNSUCCESSFUL_STATES
    }
    rows.sort(key=lambda row: (row[0] not in failing, row[0] not in failed))
    times = [iso_utc(group[0].nominal_time) for group in groups]
    return NodeGrid(times, rows[:NODES_MAX], len(rows), len(failing))


def _by_node(runs: Sequence[Run]) -> dict[str, Run]:
    """Return each node's worst run among those that no later run has superseded."""
    found: dict[str, Run] = {}
    for run in newest_in_slots(sorted(runs, key=event_order), lambda run: run.slot):
        other = found.get(run.target, run)
        if run.target and worst_state((run.state, other.state)) is run.state:
            found[run.target] = run
    return found
