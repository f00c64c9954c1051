"""Server-side validation of jobs: warnings, and errors that saving would cause."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from croncord.cli import format as fmt
from croncord.cli.output import note, paint
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.fields import write_fields
from croncord.domain.model import JobSpec
from croncord.errors import CronCordError, NotFound, TooLarge


class Verdict(NamedTuple):
    """The result of checking one change."""

    error: str = ""
    status: int | None = None
    """The HTTP status with which the change would be rejected."""
    warnings: Sequence[str] = ()


async def check_changes(
    client: Client,
    save: Iterable[JobSpec],
    *,
    delete: Iterable[str] = (),
    unchanged: Iterable[str] = (),
) -> dict[str, Verdict]:
    """Return the results by job name; empty, with a note, if the node cannot check."""
    # Scripts were validated when they were read, and could make the request too large. The node
    # needs those of the jobs that admins approve, because only admins can change them.
    jobs = [write_fields(it) | ({} if it.approver == "admin" else {"script": ":"}) for it in save]
    body = {"save": jobs, "delete": list(delete), "unchanged": list(unchanged)}
    try:
        report = await client.post(f"{path_of('jobs')}:check", body, repeatable=True)
    except (NotFound, TooLarge) as error:
        cause = "the node runs an older release" if isinstance(error, NotFound) else error.message
        note(f"note: the jobs were not checked against the cluster: {cause}")
        return {}
    if not report["complete"]:
        note("note: permissions, secrets and channels were not checked: you cannot edit jobs")
    return {
        item["job"]: Verdict(item["error"] or "", item["status"], item["warnings"])
        for item in report["items"]
    }


async def with_warnings(client: Client, answer: dict[str, Any], job_id: str) -> dict[str, Any]:
    """Return a response about a job with the job's `warnings` added, if there are any.

    Errors are ignored: older nodes have no warnings, and a saved change must not look failed.
    """
    try:
        warnings = (await client.get(path_of("jobs", job_id, "warnings")))["warnings"]
    except CronCordError:
        return answer
    return {**answer, "warnings": warnings} if warnings else answer


def note_warnings(warnings: Iterable[str], job: str = "") -> None:
    about = f"{fmt.cell(job)}: " if job else ""
    for warning in warnings:
        note(f"{paint('warning:', 'yellow')} {about}{fmt.printable(warning)}")
