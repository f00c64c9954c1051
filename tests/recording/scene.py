"""A state that is told what to do, command by command, and keeps each command with what came of it.

Runs with the code of the release that is recorded, so it uses nothing but commands and the state.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import msgspec

from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.state.apply import apply
from croncord.state.cluster.nodes import PutNode
from croncord.state.command import LeaderCommand
from croncord.state.commands import decode_command, encode_command
from croncord.state.image import encode_image
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import ConcludeRuns, Conclusion, FinishRuns, RunResult
from croncord.state.runs.scheduling import (
    Assignment,
    AssignRuns,
    DecideTicks,
    Decision,
    JobDecisions,
)
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState, Outcome
from tests.recording.replay import Step

NOON = datetime(2026, 11, 24, 12, 0, tzinfo=UTC)
MINUTE = timedelta(minutes=1)


def at(seconds: float) -> datetime:
    """Return noon plus that many seconds."""
    return NOON + timedelta(seconds=seconds)


def node(name: str, **fields) -> Node:
    """Return a node that is up, with a disk of its own."""
    usual = {"http": f"http://{name}", "raft": f"{name}:1", "disk": f"disk of {name}"}
    return Node(name=name, **{"joined_at": NOON, "changed_at": NOON, **usual, **fields})


class Recorded:
    """A state that keeps each command that it is told, with what came of it."""

    def __init__(self) -> None:
        self.state = ClusterState()
        self.steps: list[Step] = []

    def apply(self, command: bytes, *, look: bool = True) -> Outcome:
        """Apply a command as a node does that reads it in its journal, and look at the state then."""
        outcome = apply(self.state, decode_command(command))
        refused = outcome.refusal.code if outcome.refusal else ""
        rows = msgspec.msgpack.encode(outcome.rows)
        self.steps.append(Step(command, refused, rows, self.snapshot() if look else b""))
        return outcome

    def snapshot(self) -> bytes:
        """Return the state as a snapshot holds it."""
        return b"".join(encode_image(copy_state(self.state), []))


class Scene(Recorded):
    """One short history. Three nodes are up at its beginning, and term 1 has a leader."""

    LEVEL = LEVEL
    """The feature level at which scenes are played."""

    def __init__(self, *nodes: Node) -> None:
        super().__init__()
        self.now = NOON
        self.term = 1
        self.state.level = self.LEVEL
        self.begin_with()
        for each in nodes or map(node, ("n1", "n2", "n3")):
            self.do(PutNode, node=each)

    def begin_with(self, **tables: dict) -> None:
        """Fill tables as a long life would have, so that a few commands reach their bounds."""
        for name, entries in tables.items():
            getattr(self.state, name).update(entries)
        self.state.rebuild_indexes()
        self.steps.append(Step(b"", "", b"", self.snapshot()))

    def do(self, kind: Callable[..., object], **fields) -> Outcome:
        """Apply a command that is made now."""
        usual: dict[str, object] = {"at": self.now, "by": "user:ada"}
        if issubclass(kind, LeaderCommand):
            usual |= {"by": "node:n1", "term": self.term}
        outcome = self.apply(encode_command(kind(**{**usual, **fields})))
        self.state.check()
        return outcome

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.now += timedelta(seconds=seconds)

    # What happens to jobs and runs

    def job(self, name: str, **fields) -> Job:
        """Create a job that is due each minute, or save it again."""
        known = self.state.job_named(name)
        due = known.next_due if known else self.now + MINUTE
        spec = JobSpec(**{"name": name, "script": "true\n", "schedule": ("* * * * *",), **fields})
        self.do(PutJob, job_id=f"id-{name}", spec=spec, next_due=due)
        return self.state.jobs[f"id-{name}"]

    def run(self, job: Job, key: str = "k", **fields) -> Run:
        """Ask for a run by hand."""
        wanted = run_id(job.id, self.now, key)
        self.do(TriggerRun, job_id=job.id, run_id=wanted, **fields)
        return self.look(wanted)

    def look(self, wanted: str) -> Run:
        """Return a run as it is now."""
        return self.state.open_runs.get(wanted) or self.state.run(wanted)

    def tick(self, job: Job, *nodes: str, state: RunState = RunState.PENDING, **fields) -> Run:
        """Decide the job's next tick when it is due; returns its (first) run."""
        job = self.state.jobs[job.id]
        due = job.next_due
        self.now = max(self.now, due)
        decisions = tuple(
            Decision(
                **{
                    "run_id": run_id(job.id, due, target=name if len(nodes) > 1 else ""),
                    "nominal_time": due,
                    "due_at": due,
                    "trigger": Trigger.SCHEDULE,
                    "state": state,
                    "node": name or None,
                    "replicas": (name,) if name else (),
                    **fields,
                }
            )
            for name in nodes or ("",)
        )
        self.decide(job, *decisions)
        return self.look(decisions[0].run_id)

    def decide(self, job: Job, *decisions: Decision, **fields) -> Outcome:
        """Propose what a leader decided about a job's next tick."""
        usual = {
            "job_id": job.id,
            "job_version": job.version,
            "due": job.next_due,
            "next_due": job.next_due + MINUTE,
        }
        batch = JobDecisions(**{**usual, **fields}, decisions=decisions)
        return self.do(DecideTicks, jobs=(batch,))

    def assign(self, run: Run, name: str, **fields) -> Run:
        """Give a run to a node."""
        wanted = {"run_id": run.id, "attempt": run.attempt, "node": name, "replicas": (name, "n3")}
        self.do(AssignRuns, assignments=(Assignment(**{**wanted, **fields}),))
        return self.look(run.id)

    def claim(self, run: Run, **fields) -> Run:
        """Have the run's node claim it."""
        claim = Claim(run_id=run.id, attempt=fields.pop("attempt", run.attempt))
        self.do(ClaimRuns, **{"node": run.node, "by": "", "claims": (claim,), **fields})
        return self.look(run.id)

    def start(self, run: Run, name: str = "n2") -> Run:
        """Give a run to a node, which claims it if it gets it."""
        run = self.assign(run, name)
        return self.claim(run) if run.node else run

    def finish(self, run: Run, state: RunState = RunState.SUCCEEDED, **fields) -> Run:
        """Report a result as the run's node."""
        by = fields.pop("node", run.node)
        usual = {
            "run_id": run.id,
            "attempt": run.attempt,
            "state": state,
            "started_at": run.claimed_at,
            "finished_at": self.now,
            "exit_code": {RunState.SUCCEEDED: 0, RunState.FAILED: 1}.get(state),
        }
        result = RunResult(**{**usual, **fields})
        self.do(FinishRuns, node=by, by="", results=(result,))
        return self.look(run.id)

    def conclude(self, run: Run, state: RunState, reason: Reason, **fields) -> Run:
        """End a run by the leader's word."""
        usual = {"run_id": run.id, "attempt": run.attempt, "state": state, "reason": reason}
        self.do(ConcludeRuns, conclusions=(Conclusion(**{**usual, **fields}),))
        return self.look(run.id)


Play = Callable[[], Scene]
SCENES: dict[str, list[Play]] = {}
"""By the module that they are in."""


def scene(play: Play) -> Play:
    """List a function that plays a scene and returns it."""
    SCENES.setdefault(play.__module__, []).append(play)
    return play
