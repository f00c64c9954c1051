"""The settings that apply to every job, in words. Its page folds away those at their default."""

from typing import Final, NamedTuple

from croncord.domain.model import JobSpec, Target
from croncord.operations.job_definition import JobTarget
from croncord.operations.jobs import JobAnswer
from croncord.web.format import duration

_DEFAULT: Final = JobSpec(name="default", script="")
_OVERLAPS: Final = {
    "skip": "skip the new run",
    "queue_one": "queue one run",
    "queue_all": "queue all runs",
    "replace": "kill the old run",
    "allow": "run both",
}
_MISFIRES: Final = {
    "skip": "skip missed runs",
    "run_once": "catch up with one run",
    "run_all": "catch up on all missed runs",
}


class Policy(NamedTuple):
    title: str
    text: str
    is_default: bool


def policies(job: JobAnswer) -> list[Policy]:
    defaults = _texts(_DEFAULT)
    return [Policy(title, text, text == defaults[title]) for title, text in _texts(job).items()]


def _texts(job: JobAnswer | JobSpec) -> dict[str, str]:
    misfire = _MISFIRES[job.misfire.policy]
    if (
        job.misfire.if_host_was_up
        and job.misfire.policy == "run_once"
        and len(job.target.nodes) == 1
    ):
        misfire += ", unless the host was off"
    elif job.misfire.policy != "skip":
        misfire += f", within {duration(job.misfire.window_seconds)}"
    retries = "none"
    if job.retries.count:
        retries = f"{job.retries.count}, first retry after {duration(job.retries.delay_seconds)}"
    return {
        "Placement": _placement(job.target),
        "Timeout": duration(job.timeout_seconds) if job.timeout_seconds else "none",
        "Concurrency policy": _OVERLAPS[job.overlap],
        "Misfire policy": misfire,
        "Retries": retries,
    }


def _placement(target: JobTarget | Target) -> str:
    """Describe the nodes on which a job may run."""
    labels = ", ".join(f"{name}={value}" for name, value in target.labels.items())
    where = ", ".join(target.nodes) or ("any node" if not labels else "nodes")
    if labels:
        where += f" labeled {labels}"
    return f"every matching node ({where})" if target.every_node else where
