"""Validation of a job's `wait_for` entries."""

from collections.abc import Iterator

from croncord.domain.jobs.file_pattern import has_date, pattern_problem
from croncord.domain.model import JobSpec, WaitCondition
from croncord.errors import FieldError


def past_date_problem(spec: JobSpec) -> str:
    """Return why a run for a past date would get the wrong file; empty if it would not."""
    for it in spec.wait_for:
        if it.new and not has_date(it.file):
            return (
                f"the job takes the next new file of {it.file}, which may be today's. Put {{date}} "
                "into that path, rerun the run of that date, or start a run with --no-wait-for"
            )
    return ""


def wait_errors(spec: JobSpec) -> Iterator[FieldError]:
    for number, it in enumerate(spec.wait_for, 1):
        if bool(it.job) == bool(it.file):
            problem = "must have either `job` or `file`; use one entry for each condition"
        elif it.job and it != WaitCondition(job=it.job, date=it.date):
            problem = "names a job, but min_bytes, steady_seconds and new apply only to files"
        elif it.file and it.date != "same":
            problem = "names a file, but `date` applies only to jobs"
        elif it in spec.wait_for[: number - 1]:
            problem = "repeats an earlier entry; remove it"
        elif it.file and pattern_problem(it.file):
            problem = pattern_problem(it.file)
        elif spec.is_own_previous(it) and spec.wait_expired == "skip":
            problem = (
                'waits for the job itself, so with wait_expired = "skip" one failure would skip all '
                'later dates without an alert; use "miss" or "run"'
            )
        elif it.new and any(other.new for other in spec.wait_for[: number - 1]):
            problem = "sets `new`, which only one entry may; use one job for each stream of files"
        else:
            continue
        yield FieldError("wait_for", f"entry {number} {problem}")
