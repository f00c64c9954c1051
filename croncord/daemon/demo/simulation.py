"""A cluster in memory, whose clock jumps from one event to the next.

The real planner decides, and ordinary commands change the state. So the run records, failures and
audit entries agree with each other, as they do in a real cluster.
"""

import heapq
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from itertools import count
from typing import Final, cast

from croncord.daemon.demo.attempts import Attempts
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.features.notifications.alerts.missed_pings import MissedPings
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines
from croncord.features.notifications.notifier import alarms
from croncord.scheduler.planner import plan
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.state.apply import apply
from croncord.state.audit import audit_entries, chained
from croncord.state.command import Command
from croncord.state.heartbeats import RecordMissedPings
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.state import ClusterState, R_co
from croncord.state.waiting.commands import FoundResult, PutDateResults
from croncord.state.waiting.date_results import date_result

_TERM: Final = timedelta(days=4)
"""The leader takes few runs, so it changes now and then to give every node a history."""
_LIMITS: Final = PlannerTimeouts(horizon_seconds=0, idle_seconds=86400)
_MILLISECOND: Final = timedelta(milliseconds=1)


class Simulation:
    """The state, run records and audit log of a cluster that has run from `start` until `now`."""

    def __init__(self, start: datetime, attempts: Attempts) -> None:
        self.start = self.now = start
        self.attempts = attempts
        self.state = ClusterState()
        self.index = 0
        """The number of commands so far, which stands for the Raft index."""
        self.runs: dict[str, Run] = {}
        self.audit: list[AuditEntry] = []
        self.faults: dict[str, str] = {}
        """By job name, a failing script that runs in place of the job's own."""
        self._events: list[tuple[datetime, int, Callable[[], object]]] = []
        self._order = count()

    @property
    def term(self) -> int:
        return 1 + (self.now - self.start) // _TERM

    @property
    def leader(self) -> str:
        names = sorted(self.state.nodes)
        return names[(self.term - 1) % len(names)]

    def at(self, time: datetime, event: Callable[[], object]) -> None:
        heapq.heappush(self._events, (time, next(self._order), event))

    def do(self, command: Command[R_co]) -> R_co:
        """Apply a command that must be accepted, and return its value."""
        self.index += 1
        outcome = apply(self.state, command)
        assert outcome.refusal is None, outcome.refusal
        self.runs.update((run.id, run) for run in outcome.rows)
        entries = audit_entries(self.state, self.index, command, outcome)
        self.audit += [chained(self.state, entry) for entry in entries]
        return cast("R_co", outcome.value)

    def run_until(self, end: datetime) -> None:
        """Let everything happen up to `end`. Runs that are due only then are left to the nodes."""
        while True:
            while self._events and self._events[0][0] <= self.now:
                heapq.heappop(self._events)[2]()
            self._deliver_alerts()
            if self.now >= end:
                return
            wake_at = self._schedule()
            self._start_runs()
            next_event = self._events[0][0] if self._events else end
            self.now = max(self.now + _MILLISECOND, min(wake_at, next_event, end))

    def raise_alarms(self) -> None:
        """Mark the jobs that are late, and record their missed pings."""
        state = self.state
        now = self.now
        by = f"node:{self.leader}"
        if command := alarms(state, now, Expectations(), Deadlines(), term=self.term, by=by):
            self.do(command)
        if pings := MissedPings().unrecorded(state, now):
            self.do(RecordMissedPings(at=now, by=by, term=self.term, pings=pings))

    def _deliver_alerts(self) -> None:
        now = self.now
        by = f"node:{self.leader}"
        queued = self.state.deliveries
        if results := tuple(DeliveryResult(delivery_id=it, at=now, reached=True) for it in queued):
            self.do(RecordDeliveries(at=now, by=by, term=self.term, results=results))

    def _schedule(self) -> datetime:
        """Apply the leader's decisions, and return the time of its next ones."""
        facts = PlannerInput(now=self.now, term=self.term, leader=self.leader, silent_seconds={})
        while (decided := plan(self.state, facts, _LIMITS)).commands:
            for command in decided.commands:
                self.do(command)
            self._confirm_awaited_results()
        return decided.wake_at

    def _confirm_awaited_results(self) -> None:
        """Stand in for the leader's search of the run history, which would add nothing here."""
        for job_id, days in list(self.state.waits.for_jobs.items()):
            for day in list(days):
                known = date_result(self.state, job_id, day)
                if not known.has_history:
                    found = FoundResult(job_id=job_id, day=day, replaces=known, result=known)
                    self.do(PutDateResults(at=self.now, term=self.term, found=(found,)))

    def _start_runs(self) -> None:
        for run in [*self.state.open_runs.values()]:
            if run.state is RunState.PENDING and run.node and run.due_at <= self.now:
                claims = (Claim(run_id=run.id, attempt=run.attempt),)
                self.do(ClaimRuns(at=self.now, by=f"node:{run.node}", node=run.node, claims=claims))
                result = self._execute(self.state.open_runs[run.id])
                self.at(result.finished_at, partial(self._finish, run.node, result))

    def _execute(self, run: Run) -> RunResult:
        job = self.state.jobs[run.job_id]
        upstream = [self.runs[it] for it in (run.upstream, *run.joined) if it]
        return self.attempts.run(run, job, self.faults.get(run.job, job.spec.script), upstream)

    def _finish(self, node: str, result: RunResult) -> None:
        self.do(FinishRuns(at=self.now, by=f"node:{node}", node=node, results=(result,)))
