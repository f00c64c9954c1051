"""Checks that "succeeded" means that the work was done, and that no work is dropped in silence.

The checker imports nothing from the product and reads only a `History`. It uses run records to learn
which workflow run a process belongs to, never as evidence that work was done.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby

from tests.simulation.workflow.history import (
    DEFAULT_VALUE,
    Execution,
    History,
    JobDefinition,
    Notification,
    Request,
    RunRecord,
    Status,
)
from tests.simulation.workflow.steps import RequiredSteps, has_received, on_target, upstream_jobs

_CLOCK_SECONDS = 0.2
"""How far the clock of a node can be off."""
_STARTS = ("manual", "webhook", "delayed")
_REPEATS = ("rerun", "resume")
_PAUSES = ("paused", "cluster_paused")

Findings = Iterator[tuple[str, str]]


@dataclass
class Report:
    """The result of a check."""

    violations: list[tuple[str, str]] = field(default_factory=list)
    """The kind and description of each broken promise."""
    counts: Counter[str] = field(default_factory=Counter)
    """How often each situation was checked."""


def check(history: History) -> Report:
    """Check the history of a simulation that has ended with no active runs."""
    checker = _Checker(history)
    return Report(list(checker.violations()), checker.counts)


def _cause(run: RunRecord) -> tuple:
    return run.job, run.state, run.reason


class _Checker:
    def __init__(self, history: History) -> None:
        self._history = history
        self._jobs = history.jobs
        self._runs = history.runs
        self.counts = Counter[str]()
        self._of_run: dict[str, list[Execution]] = defaultdict(list)
        self._of_workflow: dict[str, list[Execution]] = defaultdict(list)
        for execution in history.executions:
            self._of_run[execution.run_id].append(execution)
            self._of_workflow[self._workflow_of(execution.run_id)].append(execution)
        self._records: dict[str, list[RunRecord]] = defaultdict(list)
        for run in history.runs.values():
            self._records[run.workflow].append(run)
        self._counted: dict[tuple, set[str]] = defaultdict(set)
        """By cause, the runs that notifications must have counted without naming them."""

    def violations(self) -> Findings:
        for run in self._runs.values():
            yield from self._check_run(run)
        for execution in self._history.executions:
            yield from self._check_inputs(execution)
        for status in self._history.statuses:
            yield from self._check_status(status)
        for request in self._history.requests:
            yield from self._check_request(request)
        for workflow in self._records:
            yield from self._check_dropped_steps(workflow)
        yield from self._check_lock_holders()
        for job in self._jobs.values():
            yield from self._check_starvation(job)

    def _workflow_of(self, run_id: str) -> str:
        return self._runs[run_id].workflow

    def _requests(self, kinds: Iterable[str], workflow: str) -> list[Request]:
        """Return the requests about runs of a workflow run that may have taken effect."""
        return [
            request
            for request in self._history.requests
            if request.kind in kinds and request.result != "refused"
            if (run_id := request.subject or request.run_id)
            if self._workflow_of(run_id) == workflow
        ]

    # Nothing that is shown as succeeded lacks work

    def _check_run(self, run: RunRecord) -> Findings:
        if run.state in ("pending", "running"):
            yield "stuck", f"still active at the end: {run}"
        first = self._runs[run.workflow]
        if (run.reason == "overlap" and run.job != first.job) or (
            run.reason == "replaced" and first.trigger == "backfill"
        ):
            yield "not-queued", f"it has inputs of its own, and did not wait for its turn: {run}"
        if run.state == "succeeded":
            self.counts["succeeded runs"] += 1
            executions = on_target(self._of_run[run.id], run.target)
            if not any(it.attempt == run.attempt and it.exit_code == 0 for it in executions):
                yield "false-run", f"{run} has the processes {executions}"

    def _check_inputs(self, execution: Execution) -> Findings:
        job, workflow = self._jobs[execution.job], self._workflow_of(execution.run_id)
        first = self._runs[workflow]
        if execution.nominal_time != first.nominal_time:
            yield "wrong-inputs", f"the nominal time is {first.nominal_time}: {execution}"
        if job.has_parameter and execution.value not in (values := self._values(workflow)):
            yield "wrong-inputs", f"the parameter is {values}: {execution}"
        if job.name == first.job:
            return
        self.counts["inherited parameters"] += execution.value not in (None, DEFAULT_VALUE)
        known = {item for each in self._of_workflow[workflow] for item in each.outputs.items()}
        if foreign := execution.inputs.items() - known:
            yield "wrong-inputs", f"{foreign} are not from its workflow run: {execution}"
        received = [
            self._has_outputs(execution, self._jobs[name], job.after_mode)
            for name, condition in job.after.items()
            if condition == "success"
        ]
        # An upstream run that was lost or never started has no outputs for other conditions.
        is_complete = (
            all(received)
            if job.after_mode == "all"
            else any(received) or len(received) < len(job.after)
        )
        self.counts["steps with upstream outputs"] += any(received)
        if not is_complete:
            yield "wrong-inputs", f"upstream outputs are missing in {execution.inputs}: {execution}"

    def _values(self, workflow: str) -> set[str]:
        """Return the possible parameter values of a workflow run: one, if its request is known."""
        first = self._runs[workflow]
        if first.trigger != "manual":
            return {DEFAULT_VALUE}
        if requests := self._requests(_STARTS, workflow):
            return {min(requests, key=lambda request: request.answered).value}
        # A request without a response may have taken effect (reference/guarantees.md).
        unanswered = (it for it in self._history.requests if it.result == "unknown")
        return {request.value for request in unanswered if request.job == first.job}

    def _has_outputs(self, execution: Execution, upstream: JobDefinition, mode: str) -> bool:
        sources = [
            each
            for each in self._of_workflow[self._workflow_of(execution.run_id)]
            if each.job == upstream.name and each.exit_code == 0 and has_received(execution, each)
        ]
        per_target = (on_target(sources, target) for target in upstream.targets)
        return all(per_target) if mode == "all" else any(per_target)

    def _check_status(self, status: Status) -> Findings:
        if status.state != "succeeded":
            self._count_other_status(status)
            return
        self.counts[f"succeeded {status.of} statuses"] += 1
        lacking = self._workflow_lacks if status.of == "workflow" else self._job_lacks
        # The answer can describe any instant of the request.
        if (text := lacking(status, status.answered)) and lacking(status, status.asked):
            yield f"false-{status.of}", f"{text}: {status}"

    def _count_other_status(self, status: Status) -> None:
        run = self._runs[status.run_id]
        if status.of == "workflow":
            self.counts[f"{status.state} workflow statuses"] += 1
        elif self._jobs[run.job].is_every_node and status.state == "failed":
            states = {it.state for it in self._records[run.workflow] if it.job == run.job}
            self.counts[f"{status.of} statuses with some nodes failed"] += "succeeded" in states

    def _job_lacks(self, status: Status, at: float) -> str:
        """Describe what a job lacked in the workflow run of a status; empty if nothing."""
        run = self._runs[status.run_id]
        executions = [
            each
            for each in self._of_workflow[run.workflow]
            if each.job == run.job and each.began <= at
        ]
        succeeded = [each for each in executions if each.exit_code == 0 and each.ended <= at]
        if status.request is not None and self._jobs[run.job].has_parameter:
            succeeded = [each for each in succeeded if each.value == status.request.value]
        for target in self._jobs[run.job].targets:
            if not on_target(succeeded, target):
                return f"{run.job} has not succeeded with its values on {target or 'any node'}"
        for execution in executions:
            has_succeeded = any(each in succeeded for each in self._of_run[execution.run_id])
            # A rerun replaces the run that it repeats (reference/runs.md).
            if not has_succeeded and not self._is_superseded(execution, at):
                return f"{execution} has not succeeded"
        return ""

    def _is_superseded(self, execution: Execution, at: float) -> bool:
        """Whether a user has repeated the step, or one that it depends on."""
        earlier = upstream_jobs(self._jobs, execution.job)
        return any(
            request.job in earlier
            or (request.job == execution.job and request.run_id != execution.run_id)
            for request in self._requests(_REPEATS, self._workflow_of(execution.run_id))
            if request.sent <= at
        )

    def _workflow_lacks(self, status: Status, at: float) -> str:
        """Describe what a workflow run lacked; empty if nothing."""

        def result(execution: Execution) -> str | None:
            return "success" if execution.exit_code == 0 and execution.ended <= at else None

        workflow = self._workflow_of(status.run_id)
        executions = [each for each in self._of_workflow[workflow] if each.began <= at]
        steps = self._steps(workflow, executions, result)
        if steps.missing or steps.impossible:
            return f"{[*steps.missing, *steps.impossible]} did not run"
        if failed := [each for each in steps.done if not result(each)]:
            return f"{failed} did not succeed"
        self._count_steps(workflow, steps)
        return ""

    def _steps(self, workflow: str, executions: list[Execution], result) -> RequiredSteps:
        first = self._runs[workflow]
        backfills = (it for it in self._history.requests if it.kind == "backfill")
        dependents = all(it.dependents for it in backfills if first.nominal_time in it.times)
        # A backfill starts later steps only on request (workflows/backfills.md).
        jobs = self._jobs if dependents else {first.job: self._jobs[first.job]}
        return RequiredSteps(jobs, first.job, executions, result)

    def _count_steps(self, workflow: str, steps: RequiredSteps) -> None:
        first = self._runs[workflow]
        later = [self._jobs[each.job] for each in steps.done if each.job != first.job]
        joins = {job.after_mode for job in later if len(job.after) > 1}
        situations = {
            "an all-join": "all" in joins,
            "an any-join": "any" in joins,
            "an every-node step": any(job.is_every_node for job in later),
            "a step with a lock": any(job.locks for job in later),
            "backfilled steps": bool(later) and first.trigger == "backfill",
            "a rerun": bool(later and self._requests(["rerun"], workflow)),
            "a resume": bool(later and self._requests(["resume"], workflow)),
        }
        self.counts.update(
            f"succeeded workflows with {name}" for name, applies in situations.items() if applies
        )

    # Every accepted request ran or was notified

    def _check_request(self, request: Request) -> Findings:
        self.counts[f"{request.result} {request.kind} requests"] += 1
        if request.result != "accepted":
            return
        if request.kind == "backfill":
            yield from self._check_backfill(request)
        elif request.kind in _STARTS:
            yield from self._check_start(request)
        elif request.kind in _REPEATS:
            yield from self._check_repeat(request)

    def _check_backfill(self, request: Request) -> Findings:
        firsts = [self._runs[workflow] for workflow in self._records]
        for time in request.times:
            found = [run for run in firsts if (run.job, run.nominal_time) == (request.job, time)]
            if len(found) != 1:
                yield "dropped-request", f"{time} has {len(found)} workflow runs: {request}"
            for run in found:
                yield from self._check_first_step(request, run.workflow)

    def _check_start(self, request: Request) -> Findings:
        run = self._runs[request.run_id]
        same_key = [it for it in self._history.requests if it.key == request.key]
        earliest = min(each.sent for each in same_key) - _CLOCK_SECONDS
        is_timely = earliest <= run.nominal_time <= request.answered + _CLOCK_SECONDS
        if not (run.nominal_time in request.times if request.times else is_timely):
            yield "wrong-inputs", f"the nominal time is {run.nominal_time}: {request}"
        if len({each.run_id for each in same_key if each.result == "accepted"}) > 1:
            yield "repeated-request", f"one idempotency key started several runs: {same_key}"
        self.counts["repeated requests"] += request is not same_key[0]
        if request.value not in self._values(run.workflow):
            yield "dropped-request", f"the answer is the run of another request: {request}"
        yield from self._check_first_step(request, run.workflow)

    def _check_first_step(self, request: Request, workflow: str) -> Findings:
        executions = [each for each in self._of_workflow[workflow] if each.job == request.job]
        for target in self._jobs[request.job].targets:
            runs = [
                it for it in self._records[workflow] if (it.job, it.target) == (request.job, target)
            ]
            # A delayed run has no target until its time comes.
            if not on_target(executions, target) and not self._is_reported(
                runs or [self._runs[workflow]]
            ):
                yield "dropped-request", f"no process and no notification for {runs}: {request}"

    def _check_repeat(self, request: Request) -> Findings:
        run, executions = self._runs[request.run_id], self._of_run[request.run_id]
        if not executions and not self._is_reported([run]):
            yield "dropped-request", f"no process and no notification for {run}: {request}"
        for original in self._of_run[request.subject][-1:]:
            for execution in executions:
                self.counts["repeated steps with upstream outputs"] += bool(original.inputs)
                is_same = (
                    original.inputs.items() <= execution.inputs.items()
                    and original.nominal_time == execution.nominal_time
                    and original.value == execution.value
                )
                if not is_same:
                    text = f"{execution} has {execution.inputs}, {original} had {original.inputs}"
                    yield "wrong-repeat", text

    def _check_dropped_steps(self, workflow: str) -> Findings:
        def result(execution: Execution) -> str | None:
            # The cluster does not know how a lost run ended, so it follows neither condition surely.
            run = self._runs[execution.run_id]
            if run.was_lost or execution.exit_code is None or execution.attempt != run.attempt:
                return None
            return "success" if execution.exit_code == 0 else "failure"

        first = self._runs[workflow]
        steps = self._steps(workflow, self._of_workflow[workflow], result)
        later = [each for each in steps.done if each.job != first.job]
        self.counts["required steps that ran"] += len(later)
        self.counts["failure handlers that ran"] += sum(
            set(self._jobs[each.job].after.values()) == {"failure"} for each in later
        )
        for name, target in steps.missing:
            earlier = upstream_jobs(self._jobs, name)
            causes = [
                run
                for run in self._records[workflow]
                if run.job in earlier or (run.job == name and run.target in ("", target))
                if not any(each.attempt == run.attempt for each in self._of_run[run.id])
            ]
            if name != first.job and not self._is_reported(causes):
                text = f"{name} did not run on {target or 'any node'} after {first}"
                yield "dropped-step", f"{text}, and there is no notification for {causes}"

    def _is_reported(self, runs: list[RunRecord]) -> bool:
        """Whether a user canceled one of the runs, or was notified of it."""
        ids = {run.id for run in runs}
        # A user who cancels a run needs no alert about it.
        cancels = (it for it in self._history.requests if it.kind == "cancel")
        if any(it.subject in ids and it.result != "refused" for it in cancels):
            self.counts["dropped runs that were canceled"] += 1
            return True
        is_notified = any(self._is_notified(run) for run in runs)
        self.counts["dropped runs that were notified"] += is_notified
        return is_notified

    def _is_notified(self, run: RunRecord) -> bool:
        about_job = [it for it in self._history.notifications if it.job == run.job]
        alerts = [it for it in about_job if it.kind not in ("success", "recovery")]
        if any(alert.run_id == run.id for alert in alerts):
            return True
        if run.ended is None:
            return False
        # Not every dropped run has its own alert (reference/alerts.md).
        if run.reason in _PAUSES:
            # One alert covers the steps that pauses skip, until the job recovers.
            recoveries = (it for it in about_job if it.kind == "recovery" and it.raised < run.ended)
            since = max((it.delivered for it in recoveries), default=0)
            if self._was_paused(run) and any(
                self._runs[it.run_id].reason in _PAUSES
                for it in alerts
                if it.delivered > since and it.raised <= run.ended + _CLOCK_SECONDS
            ):
                return True
        # A notification can count further runs that were dropped in its minute for its reason.
        cause = _cause(run)
        alike = [it for it in alerts if _cause(self._runs[it.run_id]) == cause]
        if not any(abs(run.ended - it.raised) < 60 for it in alike):
            return False
        self._counted[cause].add(run.id)
        unnamed = sum(1 + it.more for it in alike) - len({it.run_id for it in alike})
        return len(self._counted[cause]) <= unnamed

    def _was_paused(self, run: RunRecord) -> bool:
        pauses = (it for it in self._history.pauses if it.job in ("", run.job))
        return any(
            it.began - _CLOCK_SECONDS <= run.ended <= it.ended + _CLOCK_SECONDS for it in pauses
        )

    # Locks

    def _check_lock_holders(self) -> Findings:
        holders: dict[str, list[Execution]] = defaultdict(list)
        for execution in sorted(self._history.executions, key=lambda each: each.began):
            # A lost run releases its locks (jobs/concurrency.md).
            if self._runs[execution.run_id].was_lost:
                continue
            for name, limit in self._jobs[execution.job].locks.items():
                alive = [each for each in holders[name] if each.ended > execution.began]
                holders[name] = [*alive, execution]
                self.counts["lock holders"] += 1
                if len(holders[name]) > limit:
                    yield "shared-lock", f"{name} is held by {holders[name]}"

    def _check_starvation(self, job: JobDefinition) -> Findings:
        exclusive = {name for name, limit in job.locks.items() if limit == 1}
        rivals = [
            each
            for each in self._history.executions
            if each.job != job.name and exclusive & self._jobs[each.job].locks.keys()
            if each.nominal_time in self._history.scheduled_times.get(each.job, ())
        ]
        rivals.sort(key=lambda each: each.job)
        for time in self._history.scheduled_times.get(job.name, ()) if exclusive else ():
            served = min(self._times_served(job, time), default=None)
            if served is None:
                yield "starved", f"{job.name} was due at {time} and neither ran nor was reported"
                return
            before = [each for each in rivals if time <= each.began < served]
            self.counts["scheduled runs that waited for a lock"] += bool(before)
            for name, executions in groupby(before, key=lambda each: each.job):
                later = {each.nominal_time for each in executions if each.nominal_time > time}
                if later:
                    yield "starved", f"{job.name} was due at {time}, and {name} ran for {later}"

    def _stands_until(self, alert: Notification) -> float:
        """Return until when an alert reports skips: repeated ones send one until a recovery."""
        if alert.kind != "missed":
            return alert.delivered
        ends = (it for it in self._history.notifications if it.kind == "recovery")
        later = (it.raised for it in ends if it.job == alert.job and it.raised >= alert.raised)
        return max(alert.delivered, min(later, default=math.inf))

    def _times_served(self, job: JobDefinition, due: float) -> Iterator[float]:
        """Yield the times from `due` on at which the job ran, was reported, paused or canceled."""
        history = self._history
        spans = [(it.began, it.ended) for it in history.executions if it.job == job.name]
        spans += [(it.began, it.ended) for it in history.pauses if it.job in ("", job.name)]
        alerts = (it for it in history.notifications if it.kind not in ("success", "recovery"))
        spans += [(it.delivered, self._stands_until(it)) for it in alerts if it.job == job.name]
        spans += [
            (it.sent, it.answered)
            for it in history.requests
            if it.kind == "cancel" and it.job == job.name and it.result != "refused"
        ]
        return (max(began, due) for began, ended in spans if ended >= due - _CLOCK_SECONDS)
