"""Server-side validation of jobs: warnings, and errors that saving would cause."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from croncord.cli import format as fmt
from croncord.cli.output import note, paint, print_json
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.fields import write_sparse
from croncord.domain.jobs.container_rules import with_placeholder_script
from croncord.domain.model import JobSpec, join_names
from croncord.errors import CronCordError, TooLarge
from croncord.operations import Json
from croncord.operations import jobs as ops
from croncord.text.format import plural

_SCRIPT_BYTES_MAX: Final = 4 * 2**20


class Verdict(NamedTuple):
    """The result of checking one change."""

    error: str = ""
    status: int | None = None
    """The HTTP status with which the change would be rejected."""
    warnings: Sequence[str] = ()
    schedule_summary: ops.ScheduleSummary | None = None


async def check_changes(
    client: Transport,
    save: Iterable[JobSpec],
    *,
    delete: Iterable[str] = (),
    unchanged: Iterable[str] = (),
    override: str = "",
    created_at: Mapping[str, str] | None = None,
) -> dict[str, Verdict]:
    """Return the results by job name; empty, with a note, if the node cannot check.

    `created_at` marks the exported jobs, by name.
    """
    jobs = _with_fitting_scripts(save)
    for job in jobs:
        if not job["paused"]:
            del job["paused"]  # the default is no request to resume the job
        if created_at and job["name"] in created_at:
            job["created_at"] = created_at[job["name"]]
    body = ops.JobChanges(save=tuple(jobs), delete=tuple(delete), unchanged=tuple(unchanged))
    try:
        report = (
            await client.call(ops.CHECK_JOBS, ops.ChangesCheck(body=body, override=override))
        ).value
    except TooLarge as error:
        note(f"note: the jobs were not checked against the cluster: {error.message}")
        return {}
    if not report.complete:
        note("note: permissions, secrets and channels were not checked: you cannot edit jobs")
    return {
        item.job: Verdict(item.error or "", item.status, item.warnings, item.schedule_summary)
        for item in report.items
    }


def _with_fitting_scripts(specs: Iterable[JobSpec]) -> list[Json]:
    """Return the jobs, without the scripts that could make the request too large."""
    jobs = []
    bytes_left = _SCRIPT_BYTES_MAX
    omitted = 0
    for spec in specs:
        job = write_sparse(spec)
        size = len(msgspec.json.encode(spec.script))
        # The node needs the script of a job that admins approve, because only they can change it.
        if size <= bytes_left or spec.approver == "admin":
            bytes_left -= size
        else:
            job = with_placeholder_script(job)
            omitted += 1
        jobs.append(job)
    if omitted:
        note(
            f"note: the scripts are too large for one request; not checked: {plural(omitted, 'script')}"
        )
    return jobs


async def warnings_of(client: Transport, job_id: str) -> list[str]:
    return (await remarks_of(client, job_id)).warnings


async def remarks_of(client: Transport, job_id: str) -> ops.JobWarningList:
    """Ignore errors: a saved change must not look failed."""
    try:
        return (await client.call(ops.LIST_JOB_WARNINGS, ops.JobQuery(job=job_id))).value
    except CronCordError:
        return ops.JobWarningList(warnings=[], adopted_from="")


def print_with_warnings(reply: Reply[object], warnings: list[str]) -> None:
    """Print a response as JSON, with `warnings` added if there are any."""
    print_json(reply.json | ({"warnings": warnings} if warnings else {}))


async def get_job(client: Transport, ref: str) -> Reply[ops.JobAnswer]:
    return await client.call(ops.GET_JOB, ops.JobQuery(job=ref))


def note_warnings(warnings: Iterable[str], job: str = "") -> None:
    about = f"{fmt.cell(job)}: " if job else ""
    for warning in warnings:
        note(f"{paint('warning:', 'yellow')} {about}{fmt.printable(warning)}")


def note_schedules(by_job: Mapping[str, ops.ScheduleSummary | None]) -> None:
    """Print each description and note once, with its jobs. A single job needs no name: pass "".

    Commands that save or plan jobs print them on standard error, for each new or changed schedule.
    """
    lines: dict[tuple[str, str], list[str]] = {}
    for job, summary in by_job.items():
        if summary is not None:
            lines.setdefault(("schedule", summary.description), []).append(job)
            for text in summary.notes:
                lines.setdefault(("note", text), []).append(job)
    for (kind, text), jobs in lines.items():
        note(fmt.printable(": ".join(filter(None, (kind, join_names(jobs), text)))))
