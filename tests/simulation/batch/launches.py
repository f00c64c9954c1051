"""Arranges a batch history by launch: the runs that one trigger, rerun or continuation created."""

from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

from tests.simulation.batch.history import (
    NEVER,
    BatchHistory,
    BatchJob,
    BatchRequest,
    BatchRun,
    Process,
)
from tests.simulation.workflow.checker import Report

FAILED = ("failed", "timed_out", "lost")
LAUNCH_SECONDS = 1.5
"""How long a script may start after the last check: runs are claimed up to a second ahead."""


def share(amount: int | str, size: int) -> int:
    return amount if isinstance(amount, int) else size * int(amount.removesuffix("%")) // 100


@dataclass(eq=False)
class Launch:
    job: BatchJob
    runs: list[BatchRun]
    processes: list[Process]
    previous: "Launch | None"
    """The launch of the same group before this rerun or continuation."""

    def __str__(self) -> str:
        return f"{self.job.name} {self.first.id}, created at {self.first.created:.1f}"

    @property
    def first(self) -> BatchRun:
        return self.runs[0]

    @property
    def is_scheduled(self) -> bool:
        return (
            self.first.trigger in ("schedule", "catch_up", "every_node") and not self.first.rerun_of
        )

    @property
    def is_omitted(self) -> bool:
        """Whether it is the record of a step that the results of earlier steps did not start."""
        reasons = ("nothing_to_do", "dependency_failed")
        return self.first.state == "skipped" and self.first.reason in reasons

    @cached_property
    def members(self) -> dict[str, BatchRun]:
        """The newest run of each item or node, including those that were not repeated."""
        return (self.previous.members if self.previous else {}) | {it.slot: it for it in self.runs}

    @cached_property
    def ended(self) -> float:
        return max(NEVER if it.ended is None else it.ended for it in self.runs)

    @cached_property
    def has_loss(self) -> bool:
        """Whether the cluster had to act without knowing what a script did."""
        return any(it.was_lost for it in self.members.values())

    @property
    def tolerated_failures(self) -> int:
        return share(self.job.max_failures or 0, len(self.members))

    def is_absent(self, run: BatchRun) -> bool:
        """Whether its node was down or unable to run the job."""
        is_missed = run.state == "missed" and run.reason in ("node_down", "no_target")
        return is_missed and bool(self.job.nodes)

    def is_failure(self, run: BatchRun) -> bool:
        """Whether it counts against `max_failures`."""
        return run.state in FAILED or self.is_absent(run)

    @cached_property
    def result(self) -> str:
        """`success`, `nothing`, `failure` or `skipped`."""
        runs = self.members.values()
        states = {it.state for it in runs if not self.is_absent(it)}
        reasons = {it.reason for it in runs}
        if all(it.had_no_work for it in runs):
            return "nothing"
        has_too_many = sum(map(self.is_failure, runs)) > self.tolerated_failures
        has_bad_canary = any(it.is_canary and it.state in FAILED for it in runs)
        if (
            has_too_many
            or has_bad_canary
            or "rollout_stopped" in reasons
            or states & {"killed", "missed"}
        ):
            return "failure"
        if "skipped" in states:
            return "skipped"
        return "success" if "succeeded" in states else "failure"


class Evidence:
    """A history with indexes, and the report that the checks write."""

    def __init__(self, history: BatchHistory) -> None:
        self.history = history
        self.report = Report()
        self.processes: dict[str, list[Process]] = defaultdict(list)
        """By run ID."""
        self.launches: dict[str, list[Launch]] = defaultdict(list)
        """By job, oldest first."""
        self.launch_of: dict[str, Launch] = {}
        for process in history.executions:
            self.processes[process.run_id].append(process)
        together, newest = defaultdict(list), {}
        for run in history.runs.values():
            together[run.created, run.group or run.id].append(run)
        for (_, group), runs in sorted(together.items()):
            processes = [it for run in runs for it in self.processes[run.id]]
            processes.sort(key=lambda it: it.began)
            job = history.jobs[runs[0].job]
            launch = newest[group] = Launch(job, runs, processes, newest.get(group))
            self.launches[job.name].append(launch)
            self.launch_of |= {run.id: launch for run in runs}

    def require(self, holds: object, rule: str, subject: object) -> None:
        """Count that a rule applied, and report a violation unless it holds."""
        self.report.counts[rule] += 1
        if not holds:
            self.report.violations.append((rule, str(subject)))

    def count(self, situation: str, occurred: object) -> None:
        self.report.counts[situation] += bool(occurred)

    def requests(self, launch: Launch, *kinds: str) -> list[BatchRequest]:
        """Return the requests about the launch's run or group that may have had an effect."""
        runs, key = self.history.runs, launch.first.group or launch.first.id
        found = (it for it in self.history.requests if it.kind in kinds and it.result != "refused")
        return [it for it in found if (runs[it.subject].group or it.subject) == key]

    def manual_request(self, launch: Launch) -> BatchRequest | None:
        manual = (it for it in self.history.requests if it.kind == "manual")
        return next((it for it in manual if self.launch_of.get(it.run_id) is launch), None)

    def source(self, launch: Launch) -> str:
        """Return `schedule`, `step`, `backfill`, `backfill step` or `request`."""
        run = launch.first
        if run.rerun_of or run.trigger == "manual":
            return "request"
        if run.trigger == "after":
            is_backfill = self.history.runs[run.workflow].trigger == "backfill"
            return "backfill step" if is_backfill else "step"
        return "backfill" if run.trigger == "backfill" else "schedule"

    def is_prompt(self, cause: float, effect: float, seconds: float = 2) -> bool:
        return self.history.healthy_seconds(cause, effect) <= seconds
