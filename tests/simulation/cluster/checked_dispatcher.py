"""A dispatcher that compares its shortcuts with a plan that reads all nodes and assigned runs."""

import asyncio
from copy import copy

from msgspec.structs import replace

from croncord.protocol.report_index import ReportIndex
from croncord.scheduler import planner
from croncord.scheduler.dispatcher import Dispatcher
from croncord.scheduler.holds import Holds
from croncord.scheduler.pending.assigned_review import review_assigned
from croncord.scheduler.pending.pending_runs import PendingRuns
from croncord.state.tables.assigned_runs import AssignedRuns


class _AllNodes(PendingRuns):
    def _nodes_to_check(self):
        return sorted(self._state.nodes_with_runs())


def full_plan(state, facts, limits):
    kept = state.queues.assigned, planner.PendingRuns
    state.queues.assigned, planner.PendingRuns = AssignedRuns(), _AllNodes
    try:
        return planner.plan(state, facts, limits)
    finally:
        state.queues.assigned, planner.PendingRuns = kept


def _reviewed(state, facts, notes):
    """Update a copy of the notes, so that the check does not do the next plan's work."""
    kept, state.queues.assigned = state.queues.assigned, AssignedRuns()
    vars(state.queues.assigned).update({name: copy(it) for name, it in vars(notes).items()})
    review_assigned(state, Holds(state, facts, frozenset()), facts.now)
    reviewed, state.queues.assigned = state.queues.assigned, kept
    return reviewed


class CheckedDispatcher(Dispatcher):
    """`run` raises AssertionError at the first difference."""

    _last = None
    _failure = None

    async def run(self):
        self._task = asyncio.current_task()
        try:
            await super().run()
        finally:
            if self._failure:
                raise self._failure

    def _plan(self, facts):
        state, reports = self._replica.state, self._node_reports
        names = sorted({*state.nodes, *state.nodes_with_runs()})
        rebuilt = vars(ReportIndex(reports.table()))
        assert vars(reports.index) == rebuilt, "reports are indexed"
        all_facts = replace(
            facts,
            silent_seconds=reports.silent_seconds(names, since=self._elected_at),
            quiet=self._quiet(names),
            scripts=dict(facts.scripts),
            **{name: it for name, it in rebuilt.items() if hasattr(facts, name)},
        )
        decided, full = super()._plan(facts), full_plan(state, all_facts, self._limits)
        assert decided == full, f"the plan {decided} differs from the full plan {full}"
        self._last = replace(all_facts, node_waits=decided.node_waits), decided.wake_at
        return decided

    def _on_applied(self, index, command, outcome):
        super()._on_applied(index, command, outcome)
        try:
            self._check(command)
        except AssertionError as failure:  # the replica would only log it
            self._failure = failure
            self._task.cancel()

    def _check(self, command):
        state = self._replica.state
        state.nodes.check()
        if self._last is None or self._replica.status().role != "leader":
            return
        facts, wake_at = self._last
        kept, fresh = (
            _reviewed(state, facts, it) for it in (state.queues.assigned, AssignedRuns())
        )
        assert kept.watched.items() >= fresh.watched.items(), "assigned runs are watched"
        assert kept.may_queue == fresh.may_queue, "unclaimed runs are listed"
        if self._would_skip(state):
            full = full_plan(state, facts, self._limits)
            assert not full.commands, f"the skipped plan after {command} has {full.commands}"
            assert full.wake_at >= wake_at, f"the skipped plan after {command} wakes earlier"

    def _would_skip(self, state):
        if self._idle is None:
            return False
        changes = list(self._idle._changes)
        stands = self._idle.stands(state)
        self._idle._changes[:] = changes
        return stands
