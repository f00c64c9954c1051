"""What the status card of a run's page says, and how it repeats the run."""

from collections.abc import Sequence
from enum import StrEnum

from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.operations.jobs import JobAnswer
from croncord.operations.problems import OpenProblem
from croncord.operations.runs import RunView
from croncord.web.format import run_state
from croncord.web.pages.status import entries
from croncord.web.pages.status.entries import Entry


class Rerun(StrEnum):
    """What the Rerun button does."""

    NOTHING = ""
    RUN = "run"
    UNREPORTED = "unreported"
    """It asks first, because the node may have done the work."""
    GROUP = "group"
    """It repeats the runs of the group that did not succeed."""
    WORKFLOW = "workflow"
    """It continues the workflow from this step."""


def run_entries(run: RunView, shown_attempt: int, problems: Sequence[OpenProblem]) -> list[Entry]:
    """`problems` are those of the whole job: it has often failed again since the run of an alert."""
    own = entries.of_run(run)
    failure = next((it for it in problems if it.kind == "failure"), None)
    others = [*entries.besides_failures(problems)]
    if failure and run.state not in (*OPEN_STATES, "succeeded"):
        if _shows(run, failure):
            own = entries.with_problem(own, failure)
        else:
            others.insert(0, entries.of_problem(failure))
    if shown := next(
        (it for it in run.attempts if it.number == shown_attempt != run.attempt), None
    ):
        return [own, entries.of_attempt(run, shown), *others]
    if run.state in OPEN_STATES:
        return [*entries.of_active_run(run), *others]
    return [own, *others]


def _shows(run: RunView, failure: OpenProblem) -> bool:
    """Whether the run's entry has the error that acknowledging the failure would cover."""
    return failure.run_id == run.id or (bool(failure.detail) and failure.detail == run.error)


def rerun_of(run: RunView, job: JobAnswer | None, group_action: str, *, is_step: bool) -> Rerun:
    if job is None or group_action == "kill":
        return Rerun.NOTHING
    if run.trigger == "elsewhere" or job.heartbeat:
        return Rerun.NOTHING  # only the external system can repeat it
    if run.reason == "unreported":
        return Rerun.UNREPORTED
    if group_action == "continue":
        return Rerun.GROUP
    if run.state in OPEN_STATES:
        return Rerun.NOTHING if run.upstream else Rerun.RUN
    if run_state(run) == "not_needed":
        return Rerun.NOTHING
    is_unfinished = run.state != "succeeded" and run.reason != "nothing_to_do"
    return Rerun.WORKFLOW if is_step and is_unfinished else Rerun.RUN
