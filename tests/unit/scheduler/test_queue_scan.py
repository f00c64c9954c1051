"""Reading only the heads of the queues gives the same plans as reading every queued run."""

import random
from datetime import timedelta

import pytest

from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Container, Dependency, Limits, Misfire, Retries, Target
from croncord.domain.runs.gates import queues
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.scheduler import planner
from croncord.scheduler.node_waits import NodeWaits
from croncord.scheduler.pending_runs import PendingRuns
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.state.apply import apply
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import DrainNode, PutNode, RemoveNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.cluster.workers import ReserveNode
from croncord.state.jobs import PauseJob
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.kills import RequestKill
from croncord.state.secrets import PutSecret
from tests.support.builders import NOON, Cluster, node, secret
from tests.support.state.snapshots import through_snapshot

pytestmark = pytest.mark.heavy

NODES = ("n1", "n2", "n3", "n4")
JOBS = "abcdef"
STEPS = 120


class FullScan(PendingRuns):
    """Reads all open runs, and remembers for each run since when it has found no node."""

    def __init__(self, *arguments, since_before, since, **named):
        super().__init__(*arguments, **named)
        self._since_before, self._since = since_before, since

    def _start_queued(self):
        runs = (run for run in self._state.open_runs.values() if run.is_queued)
        for run in sorted(runs, key=lambda run: (run.nominal_time, run.decided_at, run.id)):
            self._start(run)
            if run.id not in self._concluded and run.due_at - self._horizon > self._facts.now:
                self._wake(run.due_at - self._horizon)

    def _expire_approvals(self):
        for run in self._state.open_runs.values():
            if run.awaits_approval and run.approval.until <= self._facts.now:
                self._conclude(run, RunState.SKIPPED, Reason.EXPIRED)
            elif run.awaits_approval:
                self._wake(run.approval.until)

    def _needs_node_since(self, run):
        if not (queues(run) or run.locks):
            return run.due_at
        now = self._facts.now
        self._since[run.id] = self._since_before.get(run.id, now)
        if not run.is_queued:
            return self._since[run.id]
        # The window starts again when a change of the job or of reservations moves the run.
        needs = self._state.queues.line_of[run.id].needs
        self._since[needs] = self._since_before.get(needs, now)
        return max(self._since[run.id], self._since[needs], run.due_at)


class History(Cluster):
    """Random commands; every plan is compared with that of the full scan."""

    def __init__(self, seed, monkeypatch):
        super().__init__(*NODES)
        self.random = random.Random(seed)
        self.monkeypatch = monkeypatch
        self.limits = PlannerTimeouts(idle_seconds=3600)
        self.since = {}
        self.requests = 0
        self.longest_queue = 0
        closed = tuple(
            Period(start=NOON + timedelta(minutes=n), end=NOON + timedelta(minutes=n + 1))
            for n in range(1, 30, 3)
        )
        self.do(PutCalendar(at=NOON, calendar=CalendarSpec(name="c", periods=closed)))
        for name in NODES:
            self.put_node(name)
        self.move_secret()
        for name in JOBS:
            self.save_job(name)

    def do(self, command):
        outcome = apply(self.state, command)
        self.rows += outcome.rows
        return outcome

    def plan(self):
        before, self.since = self.since, {}
        with self.monkeypatch.context() as patch:
            patch.setattr(
                planner,
                "PendingRuns",
                lambda *them, **named: FullScan(
                    *them, since_before=before, since=self.since, **named
                ),
            )
            expected = planner.plan(self.state, self.facts(), self.limits)
        decided = super().plan()
        assert (decided.commands, decided.wake_at) == (expected.commands, expected.wake_at)
        self.longest_queue = max(self.longest_queue, len(self.state.queues.runs))
        return decided

    def pick(self, *choices):
        return self.random.choice(choices)

    def job(self):
        return self.state.job_named(self.pick(*JOBS))

    def put_node(self, name=""):
        name = name or self.pick(*NODES)
        ephemeral = {"role": "worker", "ephemeral_seconds": 60} if name == "n4" else {}
        labels = {"zone": self.pick("x", "y")}
        capabilities = self.pick((), ("vault",), ("containers", "vault"))
        made = node(
            name, capabilities=capabilities, max_runs=self.pick(1, 1, 2), labels=labels, **ephemeral
        )
        self.do(PutNode(at=self.now, node=made))

    def save_job(self, name=""):
        name, pick = name or self.pick(*JOBS), self.pick
        earlier = JOBS[: JOBS.index(name)]
        after = (Dependency(job=pick(*earlier), on="always"),) if earlier and pick(0, 1) else ()
        self.add_job(
            name,
            pick("@manual", "@manual", "*/20 * * * * *"),
            overlap=pick("allow", "allow", "skip", "skip", "queue_all", "queue_one", "replace"),
            locks=pick((), (), (), ("p",), ("q:2",), ("p", "q:2"), ("q:3", "r")),
            target=Target(
                labels=pick({}, {}, {}, {"zone": "x"}, {"zone": "none"}),
                every_node=pick(False, False, False, True),
                strategy=pick("least_loaded", "spread"),
            ),
            misfire=Misfire(
                policy=pick("run_once", "run_all"),
                window_seconds=pick(20, 20, 90),
                per_minute=pick(None, 6),
            ),
            retries=Retries(count=pick(0, 2), delay_seconds=pick(0, 15), other_node=pick(0, 1) > 0),
            limits=Limits(cpu_percent=pick(None, None, None, None, 50)),
            container=Container(image=pick("", "", "", "busybox")),
            secrets=pick((), (), ("KEY",)),
            tags=pick((), ("prod",)),
            calendars=pick((), ("c",)),
            approver=pick(*["none"] * 7, "admin"),
            after=after,
        )

    def request(self):
        job = self.job()
        for _ in range(self.pick(1, 1, 4)):
            self.requests += 1
            self.now += timedelta(milliseconds=1)
            self.trigger(
                job,
                key=str(self.requests),
                environment=self.pick({}, {"A": "1"}),
                node=self.pick("", "", "", *NODES[2:]),
                run_at=self.pick(None, None, None, self.now + timedelta(seconds=25)),
            )
            self.decide()

    def backfill(self):
        self.requests += 1
        ticks = tuple(NOON - timedelta(minutes=self.random.randrange(99)) for _ in range(4))
        self.do(
            Backfill(
                at=self.now,
                job_id=self.job().id,
                backfill_id=str(self.requests),
                ticks=ticks,
                max_parallel=self.pick(1, 2),
            )
        )

    def finish_one(self):
        if running := [run for run in self.open_runs() if run.state is RunState.RUNNING]:
            self.finish(self.pick(*running), self.pick(RunState.SUCCEEDED, RunState.FAILED))

    def cancel_or_approve(self):
        if runs := self.open_runs():
            run = self.pick(*runs)
            if run.awaits_approval:
                self.do(DecideApproval(at=self.now, by="user:bo", run_id=run.id, is_approved=True))
            else:
                self.do(RequestKill(at=self.now, run_id=run.id))

    def change_nodes(self):
        at, name, pick = self.now, self.pick(*NODES[1:]), self.pick
        self.silent = pick({}, {}, {name: 10.0}, {name: 100.0})
        self.pressed = pick({}, {}, {name: "short of memory"})
        self.holding_cpu = pick(frozenset(), frozenset(NODES))
        self.do(
            pick(
                DrainNode(at=at, name=name, draining=pick(True, False)),
                ReserveNode(at=at, name=name, only_for=pick((), ("prod",))),
                SetLabelLimits(at=at, limits=pick({}, {"zone=x": 1})),
                RemoveNode(at=at, name="n4", deregisters=True),
            )
        )

    def move_secret(self):
        self.do(PutSecret(at=self.now, secret=secret("KEY", self.pick("", "vault:kv/a#b"))))

    def pause(self):
        self.do(PauseJob(at=self.now, job_id=self.job().id, paused=self.pick(True, False, False)))

    def wait(self):
        self.run_until(self.now + timedelta(seconds=self.pick(2, 7, 13)))

    def fail_over(self):
        """A new leader starts from a snapshot, after an outage."""
        self.now += timedelta(seconds=self.pick(1, 70))
        self.since, self.node_waits = {}, NodeWaits()
        self.state = through_snapshot(self.state)

    def play(self):
        actions = (
            *[self.request, self.wait, self.finish_one, self.claim_all] * 6,
            *[self.cancel_or_approve, self.change_nodes, self.move_secret] * 2,
            *[self.backfill, self.put_node, self.save_job, self.pause, self.fail_over],
        )
        for _ in range(STEPS):
            self.pick(*actions)()
            self.decide()
        self.state.check()


@pytest.mark.parametrize("seed", range(8))
def test_plans_equal_those_of_a_full_scan(seed, monkeypatch):
    history = History(seed, monkeypatch)
    history.play()
    assert history.longest_queue > 5


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8, 300))
def test_plans_equal_those_of_a_full_scan_in_many_histories(seed, monkeypatch):
    History(seed, monkeypatch).play()
