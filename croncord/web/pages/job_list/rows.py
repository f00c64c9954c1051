"""The rows of the job list, each rendered only when it has changed."""

from collections.abc import Sequence
from functools import partial
from heapq import nlargest
from typing import NamedTuple

from aiohttp import web
from markupsafe import Markup

from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.operations.jobs import JobAnswer
from croncord.service import Caller, Services
from croncord.text.timestamps import iso_or_none
from croncord.web import auth
from croncord.web.pages.frame import Frame
from croncord.web.pages.job_list import status
from croncord.web.pages.jobs.history import STRIP_RUNS, Strip, strip_of
from croncord.web.pages.kept import Inputs


class _Row(NamedTuple):
    """Everything that a row's HTML depends on."""

    job: JobAnswer
    recent: Strip
    killable: Sequence[Run]
    started_at: str | None
    """Of the oldest running run."""
    late_since: str | None
    may_run: bool
    may_edit: bool
    is_after_hidden: bool


class Rows(NamedTuple):
    html: Markup
    killable: list[tuple[Run, str]]
    """The runs that have a Kill button, with the names of their jobs."""


async def rows_of(frame: Frame, request: web.Request, jobs: Sequence[JobAnswer]) -> Rows:
    caller = auth.caller(request)
    kept = frame.kept(request)
    html = []
    killable = []
    async for job in paced(jobs):
        row = await _row(frame.services, caller, job)
        subject = (job.id, row.may_run, row.may_edit)
        html.append(await kept.by_stamp("job_row.html", subject, row, partial(_inputs, row)))
        killable += [(run, job.name) for run in row.killable]
    return Rows(Markup("".join(html)), killable)  # noqa: S704 - rendered with autoescape


async def _row(services: Services, caller: Caller, job: JobAnswer) -> _Row:
    killable, started_at = _running(services, caller, job) if job.running else ((), None)
    return _Row(
        job,
        await strip_of(services, caller, job.id),
        killable,
        started_at,
        _late_since(services, job) if job.problems else None,
        caller.may_job("run", job.tags),
        caller.may_job("edit", job.tags),
        job.schedule == "@manual" and services.jobs.checks.has_hidden_upstream(caller, job.id),
    )


def _running(services: Services, caller: Caller, job: JobAnswer) -> tuple[list[Run], str | None]:
    """Return the newest running runs that the caller may kill, and the start of the oldest run."""
    active = services.replica.state.runs_with_node(job.id)
    running = [run for run in active if run.state is RunState.RUNNING]
    newest = nlargest(STRIP_RUNS, (run for run in running if not run.kill), key=lambda run: run.id)
    started_at = min(
        filter(None, (run.started_at or run.claimed_at for run in running)), default=None
    )
    return [it for it in newest if services.runs.may_kill(caller, it.id)], iso_or_none(started_at)


def _late_since(services: Services, job: JobAnswer) -> str | None:
    problems = services.state_client.problem_index.of_job(job.id)
    return iso_or_none(next((it.since for it in problems if it.kind == "late"), None))


async def _inputs(row: _Row) -> Inputs:
    job = row.job
    shown = status.status_of(job, started_at=row.started_at, late_since=row.late_since)
    return row._asdict() | {
        "status": shown,
        "notes": status.notes_of(job, shown),
        "open_failures": status.open_failures(job),
        "age": status.age,
        "until": status.until,
        "split_zone": status.split_zone,
    }
