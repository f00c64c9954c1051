"""Advice for a failure that may be a job's normal result. The result itself is never guessed."""

from itertools import dropwhile
from typing import Final

from croncord.domain.jobs.imported_lines import own_script
from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import Notification
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState
from croncord.text.exit_status.guards import false_codes
from croncord.text.exit_status.programs import is_setup
from croncord.text.shell_parser import Pipeline, parse

OWN_CHECK: Final = (
    "If the command before && only checks whether there is work, this exit code is normal. "
    "In that case, write the line as: if CHECK; then WORK; fi"
)
"""It quotes nothing of the script, which can hold credentials."""


def hint_for_run(state: ClusterState, run: Run | None) -> str:
    if run is None or not _has_failed_silently(run):
        return ""
    return _hint_for_version(state, run.job_id, run.job_version)


def hint_for_alert(state: ClusterState, alert: Notification) -> str:
    """Use the job's current script if the state no longer has the run."""
    job = state.jobs.get(alert.job_id)
    if job is None or alert.kind != "failure" or not _has_failed_silently(alert):
        return ""
    run = state.run(alert.run_id)
    return _hint_for_version(state, job.id, run.job_version if run else job.version)


def _has_failed_silently(run: Run | Notification) -> bool:
    is_false = run.state == RunState.FAILED and run.exit_code == 1 and not run.reason
    return is_false and not run.excerpt.strip()


def _hint_for_version(state: ClusterState, job_id: str, version: int) -> str:
    job = state.job_version(job_id, version)
    return OWN_CHECK if job and _begins_with_check(job.spec) else ""


def _begins_with_check(spec: JobSpec) -> bool:
    """Whether the script is one line, such as `cd /srv && has-new-mail && process`."""
    lines = (it.strip() for it in own_script(spec).split("\n"))
    code = [it for it in lines if it and not it.startswith("#")]
    if len(code) != 1:
        return False

    def is_preparation(pipeline: Pipeline) -> bool:
        # A false `test` in a crontab line has nothing to do, so it has not failed the run.
        is_known_guard = bool(spec.origin.line and false_codes(pipeline))
        return is_known_guard or all(map(is_setup, pipeline.commands))

    rest = [*dropwhile(is_preparation, parse(code[0], is_bash=True))]
    if len(rest) < 2 or false_codes(rest[1]):  # in `work && test -s FILE`, the check comes second
        return False
    # In `check && work; report`, the exit code is that of `report`.
    return all(it.then == "&&" for it in rest[:-1])
