"""The comparison with a full plan finds a fault in each of the scheduler's shortcuts."""

import pytest

from croncord.scheduler.dispatcher import Dispatcher
from croncord.scheduler.pending.pending_runs import PendingRuns
from croncord.scheduler.planner import IdlePlan
from croncord.state.tables.assigned_runs import AssignedRuns
from croncord.state.tables.node_table import NodeTable
from croncord.state.tables.table import Table
from tests.simulation.cluster.bug_searches import search_plan
from tests.simulation.cluster.scenario import run_scenario
from tests.simulation.cluster.world import Violation

pytestmark = [pytest.mark.simulation, pytest.mark.full]

MUTATIONS = {
    "no run matters": (IdlePlan, "_matters", lambda *_: False, "the skipped plan"),
    "no table matters": (IdlePlan, "_current_basis", lambda _: 0, "the skipped plan"),
    "no node is silent": (Dispatcher, "_maybe_silent", lambda _: [], "differs from the full"),
    "no node is checked": (PendingRuns, "_nodes_to_check", lambda _: [], "differs from the full"),
    "assignments are not noted": (AssignedRuns, "add", lambda *_: None, " runs are "),
    "the node index is kept": (NodeTable, "__setitem__", Table.__setitem__, "nodes are indexed"),
}


def violations(seed):
    try:
        return run_scenario(search_plan(seed))[1]
    except Violation as during_start:
        return [during_start]


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_wrong_shortcut_is_found(monkeypatch, name):
    *mutation, message = MUTATIONS[name]
    monkeypatch.setattr(*mutation)
    assert any(message in str(it) for seed in range(10) for it in violations(seed))
