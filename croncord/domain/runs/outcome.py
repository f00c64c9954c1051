"""The outcome of a run, of a job's runs on all nodes, and of a workflow run. Pure.

Success means that everything that had to run did run and succeeded. `croncord.domain.jobs.result`
applies the same rules to a job.

These outcomes are derived from run records on request, and are not part of the replicated state.
The rules that commands apply too, such as `meets_condition`, are in `croncord.domain.runs.status`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from croncord.domain.model import Job, join_names
from croncord.domain.runs.group_verdict import tally_of
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import (
    HAS_RUN,
    UNSUCCESSFUL_STATES,
    WITHOUT_WORK,
    Result,
    conditions,
    counted_runs,
    describe_runs,
    meets_condition,
    rank_of,
    state_words,
    status,
)
from croncord.domain.runs.superseding import current_runs, outdated_runs, still_needed
from croncord.text.format import plural

WorkflowState = Literal["running", "succeeded", "failed", "incomplete"]
StepResult = Literal["open", "success", "failure", "skipped", "nothing", "not_needed", "not_run"]
"""`not_needed`: its condition was not met. `not_run`: it had to run and has no run."""


class GroupOutcome(NamedTuple):
    """The outcome of a job's runs in one workflow run, such as on all nodes for one due time."""

    run: Run
    """The run that decides it: an active one, else the worst."""
    runs: tuple[Run, ...]
    """The current runs, oldest first."""

    @property
    def state(self) -> RunState:
        """An active state, else the worst."""
        return self.run.state

    @property
    def is_open(self) -> bool:
        return self.run.is_open

    @property
    def succeeded(self) -> bool:
        """Whether all runs succeeded, and no node's record is missing: it may have been the failure."""
        return self.state is RunState.SUCCEEDED and all(
            run.shard_count <= len(self.runs) for run in self.runs
        )

    @property
    def status(self) -> str:
        """The state to report: `incomplete` instead of a success while a node has no run record."""
        lacks_records = self.state is RunState.SUCCEEDED and not self.succeeded
        return "incomplete" if lacks_records else self.state

    @property
    def text(self) -> str:
        """For example "failed on 1 of 4 nodes"; only the state for a single run."""
        if not self.run.group:
            return describe_runs(self.runs)
        counts = self.counts
        size = len(self.runs)
        counts = plural(size, "run") if counts == f"{size} {self.status}" else counts
        return f"{state_words(self.status, self.run.reason)} ({counts})"

    @property
    def counts(self) -> str:
        """For the members of run groups, for example "27 succeeded, 3 failed, 70 queued"."""
        states = [run.state for run in self.runs]
        others = {
            "running": states.count(RunState.RUNNING),
            "queued": states.count(RunState.PENDING),
            "no longer in the run history": max(0, self.run.shard_count - len(states)),
        }
        finished = tally_of(run for run in self.runs if not run.is_open).text
        parts = (f"{count} {words}" for words, count in others.items() if count)
        return ", ".join(filter(None, (finished, *parts)))


def group_outcome(runs: Iterable[Run]) -> GroupOutcome:
    """Return the outcome of one or more runs of one job."""
    return _group(current_runs(runs))


def _group(current: Sequence[Run]) -> GroupOutcome:
    by_group: dict[str, list[Run]] = {}
    for run in current:
        by_group.setdefault(run.group, []).append(run)
    deciding = [run for runs in by_group.values() for run in _without_tolerated(runs)]
    return GroupOutcome(min(reversed(counted_runs(deciding)), key=rank_of), tuple(current))


def _without_tolerated(runs: list[Run]) -> list[Run]:
    """Replace a finished run group whose failures are tolerated by one success with a warning."""
    if not runs[0].group or any(it.is_open for it in runs) or tally_of(runs).verdict != "tolerated":
        return runs
    return [replace(max(runs, key=rank_of), reason=Reason.WARNING, variant="")]


def member_order(run: Run) -> tuple[bool, bool, bool, int]:
    """Return a sort key for group members: failures, running ones, skips and warnings, the rest."""
    is_running = run.state is RunState.RUNNING
    is_notable = run.state is RunState.SKIPPED or run.reason is Reason.WARNING
    return run.state not in UNSUCCESSFUL_STATES, not is_running, not is_notable, run.shard_index


class StepOutcome(NamedTuple):
    """One job's part in a workflow run."""

    job_id: str
    job: str
    result: StepResult
    group: GroupOutcome | None
    """None without a current run."""
    text: str
    """The upstream jobs that it waits for, why it did not start, or why it is outdated."""
    idle_cause: "StepOutcome | None" = None
    """The step with nothing to do because of which this one did not start."""
    is_outdated: bool = False
    """Whether it succeeded without a result that an upstream job has now."""
    is_owed: bool = False
    """Whether it counts as `not_run` only because an earlier run of it is an open failure."""

    @property
    def passed_on(self) -> StepResult | Result:
        """Its result for later steps, to which an empty branch is not the same as no work."""
        is_empty = self.group is not None and status(self.group.run).dependents == "empty"
        return "empty" if is_empty and self.result in _IDLE else self.result

    @property
    def may_lack_work(self) -> bool:
        """Whether it was omitted because of a script that found nothing to do after a failure."""
        cause = self.idle_cause and self.idle_cause.group
        return cause is not None and cause.run.variant == "nothing_after_failure"


class WorkflowOutcome(NamedTuple):
    """The outcome of a workflow run."""

    steps: tuple[StepOutcome, ...]
    """In dependency order."""

    @property
    def state(self) -> WorkflowState:
        """`incomplete` when nothing failed, but a step that had to run was skipped or never started."""
        results = {step.result for step in self.steps}
        if "open" in results:
            return "running"
        if "failure" in results:
            return "failed"
        return "incomplete" if results & {"skipped", "not_run"} else "succeeded"

    @property
    def text(self) -> str:
        """For example "2 of 5 steps succeeded". Names only the jobs of its steps."""
        needed = [step for step in self.steps if step.result != "not_needed" or step.idle_cause]
        done = sum(it.result in ("success", "nothing") and not it.is_outdated for it in needed)
        text = f"{done} of {plural(len(needed), 'step')} succeeded"
        reasons = [it.group.run.reason for it in needed if it.group and not it.idle_cause]
        for reason, words in (Reason.WARNING, "a warning"), (Reason.NOTHING_TO_DO, "nothing to do"):
            text += f", {reasons.count(reason)} with {words}" if reason in reasons else ""
        if spare := len(self.steps) - len(needed):
            text += f", {spare} not needed"
        return "; ".join((text, *self._remarks()))

    def _remarks(self) -> Iterator[str]:
        if omitted := [step for step in self.steps if step.idle_cause]:
            yield self._why_omitted(omitted)
        if owed := [step.job for step in self.steps if step.is_owed]:
            yield f"the failure of {join_names(owed)} is still open"
        if outdated := [step.job for step in self.steps if step.is_outdated]:
            verb = "is" if len(outdated) == 1 else "are"
            yield f"warning: {join_names(outdated)} {verb} outdated, because an earlier step has newer results"

    def _why_omitted(self, omitted: Sequence[StepOutcome]) -> str:
        """Return, for example, "load did not run because extract had nothing to do"."""
        # `text_for` may have left out the step that is the cause, which then must not be named.
        cause_ids = {step.idle_cause.job_id for step in omitted if step.idle_cause}
        causes = join_names(step.job for step in self.steps if step.job_id in cause_ids)
        names = join_names(step.job for step in omitted)
        text = f"{names} did not run because {causes or 'an earlier step'} had nothing to do"
        may_lack_work = any(step.result == "not_run" and not step.is_owed for step in omitted)
        return f"{text} after a failure" if may_lack_work else text

    def text_for(self, visible: Iterable[StepOutcome]) -> str:
        """Return the text for a user who may see only these steps."""
        shown = WorkflowOutcome(tuple(visible))
        is_misleading = shown.state != self.state
        return shown.text + ("; you cannot access the other steps" if is_misleading else "")


def workflow_outcome(
    runs: Collection[Run], jobs: Mapping[str, Job], owed: Collection[str] = ()
) -> WorkflowOutcome:
    """Return the outcome of a workflow run from its runs and, by id, the jobs that can be its steps.

    `owed` has the ids of its runs that are on the failure list.
    """
    by_job: dict[str, list[Run]] = {}
    for run in current_runs(runs):
        by_job.setdefault(run.job_id, []).append(run)
    steps: list[StepOutcome] = []
    by_name: dict[str, StepOutcome] = {}
    for job_id in _in_dependency_order(by_job, jobs):
        job = jobs.get(job_id)  # None if the job was deleted after its run
        if job_id in by_job:
            step = _step_with_runs(job, _group(by_job[job_id]), by_name)
        else:
            step = _step_without_run(jobs[job_id], by_name)
        if job is not None:
            step = _with_upstream(step, job, by_name)
            if step.result == "not_needed" and _had_all_inputs(job, by_name, runs):
                text = "an upstream rerun found nothing to do before this step got its inputs."
                step = step._replace(result="not_run", text=f"{text} Rerun the step before it.")
            by_name[job.name] = step
        steps.append(step)
    hidden = _hidden_failures(runs, owed) if owed else {}
    broken = _broken_jobs(runs)
    return WorkflowOutcome(
        tuple(_with_missing_work(it, hidden.get(it.job_id), broken) for it in steps)
    )


def _in_dependency_order(with_runs: Iterable[str], jobs: Mapping[str, Job]) -> Iterable[str]:
    """Return the IDs of the jobs, and of any others that have runs, each after its upstream jobs."""
    ids = {job.name: job.id for job in jobs.values()}
    graph = {
        job.id: [ids[entry.job] for entry in job.spec.after if entry.job in ids]
        for job in jobs.values()
    }
    return TopologicalSorter({**dict.fromkeys(with_runs, ()), **graph}).static_order()


def _broken_jobs(runs: Collection[Run]) -> set[str]:
    """Return the IDs of the jobs whose script went wrong, and that did no work in any of the runs.

    A repair without later steps takes the input, so a rerun then finds nothing and gets no warning.
    """
    broken = {it.job_id for it in runs if status(it).broke == "retried"}
    return broken - {it.job_id for it in runs if it.did_work}


def _had_all_inputs(job: Job, earlier: Mapping[str, StepOutcome], runs: Collection[Run]) -> bool:
    """Whether only an idle rerun kept a join from starting with the results of the first run."""
    if job.spec.after_mode != "all" or needs_a_failure(job):
        return False
    if not any(run.rerun_of and run.had_no_work for run in runs):
        return False
    outdated = outdated_runs(runs)
    worked = {run.job_id for run in runs if run.did_work and run.id not in outdated}
    return all(it in earlier and earlier[it].job_id in worked for it in conditions(job))


def _hidden_failures(runs: Collection[Run], owed: Collection[str]) -> dict[str, Run]:
    """Return, by job id, an open failure that a later run has replaced without doing its work."""
    # A current failure counts by itself, unless its rollout tolerates it.
    hidden = still_needed(runs, owed) - {run.id for run in current_runs(runs)}
    return {run.job_id: run for run in runs if run.id in hidden}


def _with_missing_work(
    step: StepOutcome, failure: Run | None, broken: Collection[str]
) -> StepOutcome:
    """Count a step as `not_run` if a failure, its own or an earlier step's, has left work undone."""
    if step.may_lack_work or (step.idle_cause and step.idle_cause.job_id in broken):
        return step._replace(result="not_run")
    if failure is None or step.result not in ("success", *_IDLE):
        return step
    text = f"the work of run {failure.id} is not done. Rerun or acknowledge its failure."
    return step._replace(result="not_run", text=text, is_owed=True)


def _with_upstream(step: StepOutcome, job: Job, earlier: Mapping[str, StepOutcome]) -> StepOutcome:
    """Add why a step was omitted or is outdated. Neither applies to a failure handler."""
    wanted = conditions(job)
    must_fail = {name for name, on in wanted.items() if on == {"failure"}}
    upstream = [earlier[name] for name in wanted if name in earlier and name not in must_fail]
    if step.result == "not_needed":
        # A join that needs one failure would not have started, even if the other steps had work.
        is_handler = bool(must_fail) and job.spec.after_mode == "all"
        return step if is_handler else step._replace(idle_cause=_idle_cause(upstream))
    if step.group is not None and step.result in ("success", "nothing"):
        return _with_later_reruns(step, step.group.runs, upstream)
    return step


def _idle_cause(upstream: Iterable[StepOutcome]) -> StepOutcome | None:
    """Return the step, directly upstream or further, that had nothing to do."""
    causes = []
    for step in upstream:
        if step.result == "nothing":
            causes.append(step)
        elif step.idle_cause:
            causes.append(step.idle_cause)
    return min(causes, key=_cause_order, default=None)


def _with_later_reruns(
    step: StepOutcome, runs: Sequence[Run], upstream: Sequence[StepOutcome]
) -> StepOutcome:
    """Add what has happened upstream since a successful step got its inputs."""
    for it in upstream:
        if it.group and _has_lost_input(it.group.run, runs):
            return step._replace(idle_cause=it)
    if newer := [it.job for it in upstream if it.group and _has_newer_work(it.group.runs, runs)]:
        text = f"outdated: {join_names(newer)} has newer results. Rerun this step."
        return step._replace(text=text, is_outdated=True)
    return step


def _has_lost_input(upstream: Run, runs: Sequence[Run]) -> bool:
    """Whether a later upstream rerun may have taken input that never reached the step.

    A rerun of `extract` takes a new file and fails. Its retry finds nothing, so `load` never gets it.
    """
    if upstream.variant != "nothing_after_failure":
        return False
    return upstream.inherited.generation > max(run.inherited.generation for run in runs)


def _cause_order(step: StepOutcome) -> tuple[int, bool]:
    """Return a sort key: a warning, then an exit code, which stops a join where an empty list does not."""
    return rank_of(step.group.run) if step.group else 0, step.passed_on == "empty"


def _has_newer_work(upstream: Sequence[Run], runs: Sequence[Run]) -> bool:
    """Whether an upstream run, or a member of its group, succeeded after a step got its inputs."""
    # Such a success comes from a rerun, or from a lost run whose node has reconnected.
    late = [it for it in upstream if it.did_work and (it.rerun_of or it.reconnected)]
    if not late:
        return False
    readers = _last_readers(upstream, runs)
    for result in late:
        reader = readers.get(result.group or result.id)
        if reader is None:  # none of the step's runs got its inputs from that run or group
            continue
        if result.inherited.generation > reader.inherited.generation:
            return True
        if result.reconnected is not None and result.reconnected.at > reader.decided_at:
            return True
    return False


def _last_readers(upstream: Sequence[Run], runs: Sequence[Run]) -> dict[str, Run]:
    """Return, by the ID of an upstream run or group, the step's last run that got its results."""
    keys = {it.id: it.group or it.id for it in upstream}
    readers: dict[str, Run] = {}
    for run in runs:
        for source in run.joined or (run.upstream,):
            if source in keys:
                readers[keys[source]] = run
    return readers


def _step_with_runs(
    job: Job | None, group: GroupOutcome, earlier: Mapping[str, StepOutcome]
) -> StepOutcome:
    """Return the outcome of a step that has run records, and why it was skipped or is incomplete."""
    run = group.run
    result = _result_of(group)
    if result in ("success", "nothing") and not group.succeeded:
        text = f"some {'items' if run.item else 'nodes'} have no run record"
        return StepOutcome(run.job_id, run.job, "not_run", group, text)
    if job is None:  # it was deleted, so its conditions are unknown
        return StepOutcome(run.job_id, run.job, result, group, "")
    text = ""
    if run.reason is Reason.DEPENDENCY_FAILED:
        text = _unmet(job, earlier)
        if _failure_was_idle(job, earlier):
            result = "not_needed"
    elif result == "not_needed":
        text = _unmet(job, earlier) or _why_idle(_upstream_results(job, earlier))
    return StepOutcome(run.job_id, job.name, result, group, text)


def _failure_was_idle(job: Job, earlier: Mapping[str, StepOutcome]) -> bool:
    """Whether the failure for which a step was skipped has turned out to be a run without work.

    `extract` is lost, so `load` is skipped. Then its node reports that it had nothing to do.
    """
    upstream = {earlier[name].passed_on for name in conditions(job) if name in earlier}
    has_no_failure = upstream <= {"success", *WITHOUT_WORK}
    return has_no_failure and bool(upstream & _IDLE) and _has_idle_step(earlier)


def _upstream_results(job: Job, earlier: Mapping[str, StepOutcome]) -> dict[str, StepResult]:
    return {name: earlier[name].result for name in conditions(job) if name in earlier}


def _result_of(group: GroupOutcome) -> StepResult:
    if group.is_open:
        return "open"
    result = status(group.run).dependents
    if result == "empty":
        return "not_needed" if group.run.never_started else "nothing"
    # A warning stands for the other runs, also if it is the only one without work.
    return "success" if result == "nothing" and any(it.did_work for it in group.runs) else result


def _why_idle(results: Mapping[str, StepResult]) -> str:
    idle = [name for name, result in results.items() if result == "nothing"]
    return f"{join_names(idle)} had nothing to do" if idle else _did_not_run(results, "not_needed")


def _has_idle_step(steps: Mapping[str, StepOutcome]) -> bool:
    return any(step.result == "nothing" for step in steps.values())


def _step_without_run(job: Job, earlier: Mapping[str, StepOutcome]) -> StepOutcome:
    """Return whether a step still waits, was not needed, or is missing."""
    if job.spec.after_mode == "all" and (blocked := _blocked_join(job, earlier)):
        return blocked
    wanted = conditions(job)
    results = _upstream_results(job, earlier)
    if active := [name for name, result in results.items() if result == "open"]:
        return _without_run(job, "open", f"waiting for {join_names(active)}")
    if any(_starts(wanted[name], earlier[name]) for name in results):
        # It had to start. Retention may have deleted its record, for example.
        return _without_run(job, "not_run", "no run record")
    if text := _did_not_run(results, *_ABSENT):
        # A failure handler is not missing: the step that it guards did not fail.
        is_handler = all(wanted[name] == {"failure"} for name in results)
        return _without_run(job, "not_needed" if is_handler else "not_run", text)
    text = _unmet(job, earlier) or _did_not_run(results, "not_needed")
    return _without_run(job, "not_needed", text)


def _blocked_join(job: Job, earlier: Mapping[str, StepOutcome]) -> StepOutcome | None:
    """Return the outcome of a join if one upstream step rules it out, whatever the others do."""
    results = _upstream_results(job, earlier)
    unmet = _unmet(job, earlier)
    if unmet or _follows_unneeded_step(job, earlier):
        has_failed = "failure" in results.values()
        text = unmet or _did_not_run(results, "not_needed")
        return _without_run(job, "not_run" if has_failed else "not_needed", text)
    if absent := [name for name in conditions(job) if results.get(name, "not_run") in _ABSENT]:
        return _without_run(job, "not_run", f"{join_names(absent)} did not run")
    return None


def _follows_unneeded_step(job: Job, earlier: Mapping[str, StepOutcome]) -> bool:
    """Whether an upstream step was not needed, and that keeps the join from starting.

    For an `always` condition, that is undecided while another upstream step is active: if that one
    does work, the join has to clean up after it.
    """
    wanted = conditions(job)
    results = _upstream_results(job, earlier)
    may_clean_up = "open" in results.values() and _has_idle_step(earlier)
    for name in results:
        if earlier[name].passed_on != "not_needed" or _starts(wanted[name], earlier[name]):
            continue
        if not (may_clean_up and "always" in wanted[name]):
            return True
    return False


def _without_run(job: Job, result: StepResult, text: str) -> StepOutcome:
    return StepOutcome(job.id, job.name, result, None, text)


_ABSENT: Final = ("skipped", "not_run")
_IDLE: Final = frozenset({"nothing", "not_needed"})


def _starts(wanted: Collection[str], upstream: StepOutcome) -> bool:
    is_cleanup_due = upstream.group is not None and upstream.group.run.needs_cleanup
    return meets_condition(wanted, upstream.passed_on, is_cleanup_due=is_cleanup_due)


def needs_a_failure(job: Job, handlers: Collection[str] = ()) -> bool:
    """Whether a step cannot start while all goes well. `handlers` names earlier such steps."""
    handles = [on == {"failure"} or name in handlers for name, on in conditions(job).items()]
    return any(handles) and (job.spec.after_mode == "all" or all(handles))


def _unmet(job: Job, earlier: Mapping[str, StepOutcome]) -> str:
    """Name the upstream jobs whose result does not start this job; empty if there are none."""
    is_join = job.spec.after_mode == "all"
    ended = {
        name: earlier[name].result
        for name, on in conditions(job).items()
        if name in earlier
        and earlier[name].result in HAS_RUN
        and not meets_condition(on, earlier[name].result)
        and not (is_join and earlier[name].passed_on == "empty" and "success" in on)
    }
    if failed := [name for name, result in ended.items() if result == "failure"]:
        return f"cannot start: {join_names(failed)} did not succeed"
    if "nothing" in ended.values():
        return _why_idle(ended)
    return f"runs only if {join_names(ended)} fails" if ended else ""


def _did_not_run(results: Mapping[str, StepResult], *kinds: str) -> str:
    names = [name for name, result in results.items() if result in kinds]
    return f"{join_names(names)} did not run" if names else ""
