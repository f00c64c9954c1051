"""Reading only the heads of the queues gives the same plans as reading every queued run.

A plan stops reading when its batch is full.
"""

import random
from datetime import timedelta

import pytest

from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Container, Dependency, Limits, Misfire, Retries, Target
from croncord.domain.runs.gates import queues
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.scheduler import planner
from croncord.scheduler.node_waits import NodeWaits
from croncord.scheduler.pending.pending_runs import PendingRuns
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
from tests.plugins.selection import sweep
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
            facts = self.facts()
            expected = planner.plan(self.state, facts, self.limits)
        if expected.node_waits is facts.node_waits:  # it only moved runs, and read no queue
            self.since = before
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


@pytest.mark.parametrize("seed", sweep(range(8)))
def test_plans_equal_those_of_a_full_scan(seed, monkeypatch):
    history = History(seed, monkeypatch)
    history.play()
    assert history.longest_queue > 5


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8, 300))
def test_plans_equal_those_of_a_full_scan_in_many_histories(seed, monkeypatch):
    History(seed, monkeypatch).play()


def in_batches_of_two(runs, *nodes, **fields):
    """Return a cluster, and the IDs of its queued runs in the order of their requests."""
    cluster = Cluster(*nodes)
    cluster.limits = PlannerTimeouts(queued_batch=2)
    job = cluster.add_job("many", "@manual", overlap="allow", **fields)
    return cluster, [queue_one(cluster, job) for _ in range(runs)]


def queue_one(cluster, job):
    cluster.now += timedelta(milliseconds=1)
    return cluster.trigger(job).id


def one_round(cluster):
    """Apply one plan, and return the IDs of the runs that it decides on."""
    commands = cluster.plan().commands
    for command in commands:
        cluster.do(command)
    return [run_id for command in commands for run_id in command.affected_run_ids()]


def test_queued_runs_are_assigned_in_batches_and_in_order():
    cluster, ids = in_batches_of_two(5)
    assert [one_round(cluster) for _ in range(4)] == [ids[:2], ids[2:4], ids[4:], []]
    assert all(run.node for run in cluster.open_runs())


def test_queued_runs_are_missed_in_batches_without_a_new_misfire_window():
    fields = {"locks": ("db:9",), "misfire": Misfire(window_seconds=60)}
    cluster, ids = in_batches_of_two(5, target=Target(labels={"zone": "none"}), **fields)
    assert one_round(cluster) == []
    cluster.now += timedelta(seconds=61)
    assert [one_round(cluster) for _ in range(4)] == [ids[:2], ids[2:4], ids[4:], []]
    assert {run.state for run in cluster.rows} == {RunState.MISSED}


def test_a_batch_keeps_the_misfire_window_of_the_runs_that_it_leaves_unread():
    cluster, _ = in_batches_of_two(3, "n1", target=Target(labels={"zone": "x"}))
    fields = {"locks": ("db",), "misfire": Misfire(window_seconds=60)}
    last = cluster.add_job("last", "@manual", target=Target(labels={"zone": "none"}), **fields)
    run_id = queue_one(cluster, last)
    cluster.decide()
    cluster.now += timedelta(seconds=40)
    cluster.do(PutNode(at=cluster.now, node=node("n1", labels={"zone": "x"})))
    cluster.decide()
    cluster.now += timedelta(seconds=21)
    cluster.decide()
    assert cluster.state.run(run_id).state is RunState.MISSED


def test_a_long_queue_does_not_delay_a_scheduled_run():
    cluster, ids = in_batches_of_two(5)
    job = cluster.add_job("scheduled")
    cluster.now = job.next_due
    decided = one_round(cluster)
    (run,) = cluster.state.runs_with_node(job.id)
    assert decided == [*ids[:2], run.id]


def test_a_scheduled_run_does_not_take_the_lock_of_a_run_in_a_later_batch():
    cluster, _ = in_batches_of_two(4)
    waiter = queue_one(cluster, cluster.add_job("waiter", "@manual", locks=("db",)))
    job = cluster.add_job("scheduled", locks=("db",))
    cluster.now = job.next_due
    cluster.decide()
    (run,) = cluster.state.runs_of_job(job.id)
    assert cluster.state.run(waiter).node
    assert (run.node, run.reason) == (None, Reason.LOCK_HELD)
