"""Short ways to build the values that tests need."""

from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from croncord.domain.auth.credentials import Secret
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, run_id
from croncord.protocol.vitals import RunningScripts, Vitals
from croncord.scheduler.node_waits import NodeWaits
from croncord.scheduler.planner import Plan, plan
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.service.problems.summary import failing_jobs
from croncord.state.apply import apply
from croncord.state.business_days import JobMove, calendar_revision, can_move
from croncord.state.cluster.nodes import PutNode
from croncord.state.command import Command
from croncord.state.failures.recording import record_run
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.state import ClusterState, Outcome

NOON = datetime(2026, 11, 24, 12, 0, tzinfo=UTC)


def at(seconds: float) -> datetime:
    """Return noon plus that many seconds."""
    return NOON + timedelta(seconds=seconds)


def node(name: str, **fields) -> Node:
    """Return a node that is up."""
    defaults = {"http": f"http://{name}", "raft": f"{name}:1", "joined_at": NOON}
    return Node(name=name, **{"changed_at": NOON, **defaults, **fields})


def secret(name: str, reference: str = "", tags: tuple[str, ...] = ()) -> Secret:
    """Return an external secret, or without a reference one that cannot be decrypted."""
    stored = {"sealed": b"", "key_id": ""} if reference else {"sealed": b"x", "key_id": "k"}
    return Secret(
        name=name, reference=reference, tags=tags, updated_at=NOON, updated_by="", **stored
    )


def vitals(name: str, at: datetime) -> Vitals:
    """Return the report of a node that does nothing."""
    return Vitals(
        name=name,
        at=at,
        cpu_percent=0,
        load_1m=0,
        memory_bytes=0,
        memory_total_bytes=0,
        disk_bytes=0,
        disk_total_bytes=0,
        running_runs=0,
        applied_index=0,
        uptime_seconds=0,
        version="",
    )


def running_scripts(state: ClusterState, now: datetime) -> dict[str, RunningScripts]:
    """Return the reports of nodes that start each script as soon as they may."""
    return {
        name: RunningScripts(
            at=now,
            seconds={
                run.id: (now - max(run.due_at, run.claimed_at)).total_seconds()
                for run in state.runs_of_node(name)
                if run.claimed_at is not None and run.due_at <= now
            },
        )
        for name in state.nodes_with_runs()
    }


def put_finished(state: ClusterState, run: Run) -> None:
    """Store a finished run and its open failure, without alerts or downstream runs."""
    was_lost = run.id in state.lost
    state.close_run(run)
    record_run(state, run, run.finished_at or run.decided_at, was_lost=was_lost)


def attention(state: ClusterState, name: str = "job", now: datetime = NOON) -> str | None:
    """Describe a job's open failures as the health check does."""
    return next((it.summary for it in failing_jobs(state, None, now) if it.job == name), None)


class Cluster:
    """A state, a clock and the planner: what the leader does, without any machine."""

    def __init__(self, *nodes: str, now: datetime = NOON, leader: str = "n1") -> None:
        self.state = ClusterState()
        self.now = now
        self.term = 1
        self.leader = leader
        self.silent: dict[str, float] = {}
        self.offsets_ms: dict[str, int] = {}
        self.quiet: frozenset[str] = frozenset()
        self.pressed: dict[str, str] = {}
        self.users = {}
        self.faults: dict[str, tuple[str, ...]] = {}
        self.off_periods = {}
        self.holding_cpu: frozenset[str] = frozenset()
        self.members_of_workers: dict[str, str] = {}
        self.led_since: datetime | None = None
        self.passed_over: tuple[datetime, datetime] | None = None
        self.knows_time = True
        self.set_back_at: datetime | None = None
        self.node_waits = NodeWaits()
        self.scripts: dict[str, RunningScripts] | None = None
        """What the nodes report. None: each claimed run has been running since it was due."""
        self.limits = PlannerTimeouts()
        self.rows: list[Run] = []
        for name in nodes or ("n1", "n2", "n3"):
            self.do(PutNode(at=now, node=node(name)))

    def do(self, command: Command) -> Outcome:
        """Apply a command, keep the rows it made final, and check the invariants."""
        outcome = apply(self.state, command)
        self.rows += outcome.rows
        self.state.check()
        return outcome

    def add_job(self, name: str = "job", schedule: str = "* * * * *", **fields) -> Job:
        """Create a job, or replace it, as the services do."""
        spec = JobSpec(name=name, script="true\n", schedule=(schedule,), **fields)
        job_id = f"id-{name}"
        outcome = self.do(self.put_job(spec, job_id))
        assert outcome.refusal is None, outcome.refusal
        return outcome.value

    def put_job(self, spec: JobSpec, job_id: str) -> PutJob:
        """Return the command that saves a job now."""
        state, old = self.state, self.state.jobs.get(job_id)
        new = Timetable.rescheduled(spec, old, state.calendars, self.now, job_id).job
        return PutJob(
            at=self.now,
            by="user:ada",
            job_id=job_id,
            spec=spec,
            next_due=new.next_due,
            calendar_revision=calendar_revision(state, spec),
            move=JobMove.of(state, old, new) if old and can_move(old.spec) else None,
        )

    def plan(self) -> Plan:
        """Ask the planner once."""
        decided = plan(self.state, self.facts(), self.limits)
        self.node_waits = decided.node_waits
        return decided

    def facts(self) -> PlannerInput:
        """Return what the leader knows besides the state."""
        return PlannerInput(
            now=self.now,
            term=self.term,
            leader=self.leader,
            silent_seconds={**dict.fromkeys(self.state.nodes, 0.0), **self.silent},
            offsets_ms=self.offsets_ms,
            quiet=self.quiet,
            pressed=self.pressed,
            off_periods=dict.fromkeys(self.state.nodes, ((0, 1),)) | self.off_periods,
            faults=self.faults,
            users=self.users,
            holding_cpu=self.holding_cpu,
            members_of_workers=self.members_of_workers,
            scripts=running_scripts(self.state, self.now) if self.scripts is None else self.scripts,
            led_since=self.led_since,
            passed_over=self.passed_over,
            knows_time=self.knows_time,
            set_back_at=self.set_back_at,
            node_waits=self.node_waits,
        )

    def decide(self) -> Plan:
        """Plan and apply until nothing is left to decide; returns the last plan."""
        for _ in range(1000):
            decided = self.plan()
            if not decided.commands:
                return decided
            for command in decided.commands:
                self.do(command)
        raise AssertionError("the planner never comes to rest")

    def run_until(self, moment: datetime) -> None:
        """Let time pass, deciding whenever the planner asks to."""
        limits = self.limits
        while True:
            # An idle planner asks every second. Far from the end, that only repeats the same answer.
            idle_seconds = max(limits.idle_seconds, (moment - self.now).total_seconds() // 300)
            self.limits = replace(limits, idle_seconds=idle_seconds)
            wake_at = self.decide().wake_at
            if wake_at >= moment:
                break
            self.now = max(self.now + timedelta(milliseconds=1), wake_at)
        self.now, self.limits = moment, limits
        self.decide()

    def be_ahead(self, seconds: float, *, lasts_seconds: float = 10) -> None:
        """Decide for a while by a clock that is ahead, then by one that is right again."""
        true = self.now
        self.now += timedelta(seconds=seconds)
        self.run_until(self.now + timedelta(seconds=lasts_seconds))
        self.set_back(true + timedelta(seconds=lasts_seconds))

    def set_back(self, moment: datetime) -> None:
        """Notice that the clock was set back."""
        self.now = self.set_back_at = moment
        self.decide()
        self.set_back_at = None

    def trigger(self, job: Job, *, key: str = "k", **fields) -> Run:
        """Ask for a run by hand."""
        command = TriggerRun(
            at=self.now,
            by="user:ada",
            job_id=job.id,
            run_id=run_id(job.id, self.now, key),
            **fields,
        )
        return self.do(command).value

    def claim(self, run: Run) -> tuple[str, ...]:
        """Claim as the run's node."""
        assert run.node is not None
        claims = (Claim(run_id=run.id, attempt=run.attempt),)
        return self.do(ClaimRuns(at=self.now, node=run.node, claims=claims)).value

    def claim_all(self) -> list[Run]:
        """Claim everything that is assigned; returns the runs as they are now."""
        claimed = []
        for run in sorted(self.state.open_runs.values(), key=lambda run: run.id):
            if run.state is RunState.PENDING and run.node is not None:
                claimed += self.claim(run)
        return [self.state.open_runs[run_id] for run_id in claimed]

    def finish(self, run: Run, state: RunState = RunState.SUCCEEDED, **fields) -> tuple[str, ...]:
        """Report a result as the run's node."""
        result = RunResult(
            run_id=run.id,
            attempt=run.attempt,
            state=state,
            started_at=run.due_at,
            finished_at=self.now,
            exit_code=fields.pop(
                "exit_code", {RunState.SUCCEEDED: 0, RunState.FAILED: 1}.get(state)
            ),
            **fields,
        )
        assert run.node is not None
        return self.do(FinishRuns(at=self.now, node=run.node, results=(result,))).value

    def open_runs(self) -> list[Run]:
        """Return open runs, oldest first."""
        return sorted(self.state.open_runs.values(), key=lambda run: run.id)

    def outcomes(self) -> list[tuple[str, str, str]]:
        """Final rows as (nominal HH:MM:SS, state, reason)."""
        return [
            (f"{row.nominal_time:%H:%M:%S}", str(row.state), str(row.reason or ""))
            for row in self.rows
        ]
