"""Bulk edit pages: the form, the preview and the result."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.domain.jobs.field_table import TITLES
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.operations import bulk_edit as ops
from croncord.operations.jobs import JobAnswer, TagsQuery
from croncord.schedule import zone_names
from croncord.service import Caller
from croncord.service.alert_routing import inherited_as_seen
from croncord.service.autonomous.nodes import with_unconfirmed
from croncord.service.jobs.tags import TagService
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.service.plans.bulk_patch import change_errors
from croncord.text.parsing import parse_list, parse_seconds, quoted
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.format import duration
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame
from croncord.web.pages.jobs.selection import Selection

JOBS_MAX: Final = 1000
"""The form carries the ID and version of each previewed job."""
_FIELDS: Final = ops.BulkChanges.__struct_fields__
_PREVIEWED: Final = re.compile(r"([^\s:]{1,128}):([0-9]{1,18})")
_SUGGESTIONS_MAX: Final = 200


class Outcome(NamedTuple):
    """What an edit does to a job. Jobs with equal outcomes share a table row."""

    diff: tuple[tuple[str, str, str], ...]
    """The title, old value and new value of each changed field."""
    error: str
    warnings: tuple[str, ...]


class BulkEditPages:
    """Handler for `POST /jobs/bulk/edit`. The field `step` is empty, `preview` or `apply`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/jobs/bulk/edit", self.submit)]

    async def submit(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        caller.require_some_job("edit")
        post = await form_of(request)
        selection = Selection.of(post)
        step = post.get("step")
        typed = {
            name: str(post.get(name, "")).strip() for name in (*_FIELDS, "remove_owner", "override")
        }
        context: dict[str, Any] = {"selection": selection, "back": selection.back, "typed": typed}
        jobs: Sequence[JobAnswer] = ()
        error = None
        try:
            if step == "apply":
                targets = _previewed(str(post.get("previewed", "")))
                return await self._edit(request, context, targets, dry_run=False)
            jobs, total = await selection.jobs(self._services.jobs, caller, limit=JOBS_MAX)
            if not jobs or total > JOBS_MAX:
                context |= {"total": total, "limit": JOBS_MAX}
                return await self._frame.page(request, "bulk_reselect.html", context)
            if step == "preview":
                targets = [ops.BulkTarget(job=job.id) for job in jobs]
                return await self._edit(request, context, targets, dry_run=True)
        except CronCordError as caught:
            error = caught
        errors: dict[str, list[str]] = {}
        for it in invalid_fields(error):
            errors.setdefault(it.field if it.field in typed else "", []).append(it.message)
        suggestions = await self._suggestions(caller, jobs)
        context |= {"jobs": jobs, "error": error, "errors": errors, "suggestions": suggestions}
        status = error.status if error else 200
        return await self._frame.page(request, "bulk_edit.html", context, status=status)

    async def _edit(
        self,
        request: web.Request,
        context: Mapping[str, Any],
        targets: Sequence[ops.BulkTarget],
        *,
        dry_run: bool,
    ) -> web.Response:
        changes = _changes(context["typed"])
        body = ops.BulkEditBody(jobs=(*targets,), changes=changes, dry_run=dry_run)
        caller = auth.caller(request).overriding(context["typed"]["override"])
        edited = await self._services.get(BulkEditService).run(caller, body, skips_rejected=False)
        items = edited.items
        changed = [it for it in items if it.diff and not it.error]
        job_ids = [it.id for it in changed if it.id]
        warning = await with_unconfirmed("", self._services.state_client, caller, job_ids)
        report = {
            "is_preview": dry_run,
            "notes": [*edited.notes, warning] if warning else edited.notes,
            "changed": changed,
            "rejected": [it for it in items if it.error],
            "unchanged": [it for it in items if not it.diff and not it.error],
            "previewed": " ".join(f"{it.id}:{it.version}" for it in changed),
            "grouped": _grouped,
        }
        return await self._frame.page(request, "bulk_edit_report.html", {**context, **report})

    async def _suggestions(
        self, caller: Caller, jobs: Sequence[JobAnswer]
    ) -> dict[str, Sequence[str]]:
        query = TagsQuery(sort="relevance", limit=_SUGGESTIONS_MAX, stale="allow")
        tags = await self._services.get(TagService).list(caller, query)
        state = self._services.state_client.state
        stored = filter(None, (state.jobs.get(it.id) for it in jobs))
        return {
            "timezone": zone_names(),
            "add_tags": _entries(it.name for it in tags.items),
            "add_calendars": _entries(it.spec.name for it in self._services.jobs.calendars(caller)),
            "add_channels": _entries(state.channels),
            "remove_tags": _entries(it for job in jobs for it in job.tags),
            "remove_calendars": _entries(it for job in jobs for it in job.calendars),
            "remove_channels": _entries(
                it
                for job in stored
                for it in job.spec.notify.channels or inherited_as_seen(state, caller, job)
            ),
        }


def _entries(names: Iterable[str]) -> list[str]:
    return [quoted(it, ",") for it in sorted(set(names))[:_SUGGESTIONS_MAX]]


def _previewed(text: str) -> list[ops.BulkTarget]:
    """Read the jobs and versions that the preview page carries."""
    entries = _PREVIEWED.findall(text)[:JOBS_MAX]
    return [ops.BulkTarget(job=job, version=int(version)) for job, version in entries]


def _changes(typed: Mapping[str, str]) -> ops.BulkChanges:
    """Parse the form's input. Raises Invalid."""
    fields: dict[str, Any] = {
        name: parse_list(typed[name]) if name.startswith(("add_", "remove_")) else typed[name]
        for name in _FIELDS
        if typed[name]
    }
    errors = []
    if typed["remove_owner"] and fields.setdefault("owner", ""):
        errors.append(FieldError("owner", "enter a new owner or remove the owner, not both"))
    if not fields:
        errors.append(FieldError("", "Fill in at least one field."))
    if timeout := fields.pop("timeout_seconds", ""):
        try:
            fields["timeout_seconds"] = 0 if timeout.lower() == "none" else parse_seconds(timeout)
        except ValueError as error:
            errors.append(FieldError("timeout_seconds", str(error)))
    try:
        changes = read_fields(ops.BulkChanges, fields, from_text=True)
    except Invalid as error:
        raise Invalid([*errors, *error.errors]) from error
    if errors := [*errors, *change_errors(changes)]:
        raise Invalid(errors)
    return changes


def _outcome_of(job: ops.EditedJob) -> Outcome:
    """Return the job's error or else its changes, with the form's titles for the field names."""
    if job.error:
        field, colon, message = job.error.partition(": ")
        return Outcome((), f"{TITLES.get(field, field)}{colon}{message}", tuple(job.warnings))
    diff = tuple(
        (TITLES.get(it.field, it.field), _text(it.field, it.before), _text(it.field, it.after))
        for it in job.diff
    )
    return Outcome(diff, "", tuple(job.warnings))


def _grouped(jobs: Iterable[ops.EditedJob]) -> list[tuple[Outcome, list[str]]]:
    """Return the names of the jobs by outcome, those with warnings first."""
    names: dict[Outcome, list[str]] = {}
    for job in jobs:
        names.setdefault(_outcome_of(job), []).append(job.job)
    return sorted(names.items(), key=lambda group: not group[0].warnings)


def _text(field: str, value: Any) -> str:
    if value in (None, "", []):
        return "routed or default channels" if field == "notify.channels" else "none"
    if isinstance(value, list):
        return ", ".join(quoted(it, ",") for it in value)
    return duration(value) if field == "timeout_seconds" else str(value)
