"""Checks which steps of a workflow run start, from the work that the scripts before them did."""

from typing import Literal, NamedTuple

from tests.simulation.batch.history import NOTHING, SAMPLE_SECONDS, WORKED, BatchJob
from tests.simulation.batch.launches import Evidence, Launch


class Branch(NamedTuple):
    """The end of a workflow run's branch, up to and including one step."""

    result: Literal["work", "empty", "gate", "failure", "unknown"]
    """`empty` follows an empty list, and `gate` a script that exited with the code `nothing`."""
    has_run: bool = False
    """Whether the step itself was started."""
    worked_at: float | None = None
    """The end of the last script of the branch that did work."""


def check_workflow(seen: Evidence, launches: list[Launch]) -> None:
    """Check the launches of one workflow run, oldest first."""
    # Steps that were skipped for a loss do not start later (reference/guarantees.md).
    if any(it.has_loss for it in launches):
        return
    first, workflow, branches = launches[0].job, launches[0].first.workflow, {}
    is_repeated = any(it.first.rerun_of for it in launches)
    for job in seen.history.jobs.values():
        own = [it for it in launches if it.job is job]
        if job is first:
            branches[job.name] = _branch(own, [])
        elif (
            job.upstream
            and all(it in branches for it in job.upstream)
            and job.after_on != "failure"
        ):
            before = [branches[it] for it in job.upstream]
            if is_repeated:
                _check_not_outdated(seen, job, own, before, workflow)
            else:
                _check_step(seen, job, own, before, workflow)
            branches[job.name] = _branch(own, before) if _starts(job, before) else _omitted(before)


def _starts(job: BatchJob, before: list[Branch]) -> bool:
    results = {it.result for it in before}
    if "unknown" in results:
        return False
    if job.after_on == "always":
        return any(it.has_run or it.result == "failure" or it.worked_at for it in before)
    return "work" in results and results <= {"work", "empty"}


def _check_step(
    seen: Evidence, job: BatchJob, own: list[Launch], before: list[Branch], workflow: str
) -> None:
    results, subject = {it.result for it in before}, f"{job.name} in {workflow}"
    if "unknown" in results:
        return
    if not _starts(job, before):
        rule = f"no step after {_omitted(before).result}"
        seen.require(not any(it.processes for it in own), rule, subject)
        if job.joined and _omitted(before).result == "gate" and _last_work([], before):
            summary = seen.history.summaries[workflow]
            seen.require(job.name in summary, "a workflow names the steps behind a gate", summary)
        return
    rule = "an empty list ends only its branch" if "empty" in results else "a step starts"
    seen.require(len(own) == 1 and not own[0].is_omitted, rule, subject)
    seen.count("joins with an empty branch", job.joined and "empty" in results)
    seen.count("cleanups after an omitted step", not job.joined and not before[0].has_run)
    for process in (it for launch in own for it in launch.processes):
        is_after = all(process.began >= (it.worked_at or 0) for it in before)
        seen.require(is_after, "a step starts after all its branches", subject)


def _check_not_outdated(
    seen: Evidence, job: BatchJob, own: list[Launch], before: list[Branch], workflow: str
) -> None:
    if _starts(job, before) and {it.result for it in before} <= {"work", "empty"}:
        changed = max(it.worked_at or 0 for it in before)
        is_current = any(seen.is_prompt(it.first.created, changed, SAMPLE_SECONDS) for it in own)
        seen.require(
            is_current, "a step runs again when its inputs change", f"{job.name} in {workflow}"
        )


def _omitted(before: list[Branch]) -> Branch:
    results = {it.result for it in before}
    result = next(it for it in ("unknown", "failure", "gate", "empty") if it in results)
    return Branch(result, worked_at=_last_work([], before))


def _branch(own: list[Launch], before: list[Branch]) -> Branch:
    if not own:
        return Branch("unknown")
    # Steps after a skipped one wait for its retry (reference/workflows.md).
    results = {"success": "work", "failure": "failure", "skipped": "unknown"}
    has_gate = any(it.exit_code == NOTHING for it in own[-1].processes)
    result = results.get(own[-1].result, "gate" if has_gate else "empty")
    return Branch(result, has_run=True, worked_at=_last_work(own, before))


def _last_work(own: list[Launch], before: list[Branch]) -> float | None:
    current = (it for it in own if it.first.upstream == own[-1].first.upstream)
    ends = [each.ended for it in current for each in it.processes if each.exit_code in WORKED]
    return max([*ends, *(it.worked_at for it in before if it.worked_at)], default=None)
