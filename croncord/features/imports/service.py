"""Preview and import of jobs from crontab, systemd, Cronicle, Dkron and job files.

Parsing and comparison are in `croncord.features.imports.sources`, which the CLI also uses.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from typing import Any, Final, Literal, Self

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar
from croncord.domain.fields import write_fields
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import composed, read_job_without_patterns
from croncord.domain.model import Job, JobSpec, Origin, script_sha256
from croncord.errors import ConfigError, CronCordError, FieldError, Invalid, NoLeader, NotReady
from croncord.features.imports.crontab import CRONS, Entry, cron_of
from croncord.features.imports.crontab.conversion import ImportedLine, read_lines
from croncord.features.imports.crontab.origin import (
    UNNAMED,
    Crontab,
    ImportOrigin,
    as_0_1,
    may_come_from,
)
from croncord.features.imports.crontab.pam.settings import NOT_CONSIDERED
from croncord.features.imports.crontab.sync import compare as compare_crontabs
from croncord.features.imports.imported_jobs import compare, in_order, read_found
from croncord.features.imports.operations import (
    IMPORT_JOBS,
    ImportAnswer,
    ImportedView,
    ImportWish,
    JobImport,
)
from croncord.features.imports.sources import read_cronicle, read_dkron
from croncord.features.imports.systemd import sync as timer_sync
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.listing import Listing
from croncord.features.imports.unmatched_targets import unmatched_warning
from croncord.jobfiles.formats import TextKind, jobs_in, kind_of, parse
from croncord.jobfiles.plan import Difference, plan
from croncord.operations import Json
from croncord.operations.job_plans import FieldDifference
from croncord.operations.jobs import ChangesCheck, JobChanges
from croncord.schedule import zone_info
from croncord.schedule.explain import explain_all
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.concurrency_limit import Slots
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs.matching_nodes import placement
from croncord.service.jobs.views import spec_json
from croncord.service.lookup import seen_jobs
from croncord.state.state import ClusterState
from croncord.text.files import normalize_newlines

JOBS_MAX: Final = 500
"""Maximum jobs or crontab lines per import. A typical host has a few dozen."""
_TIMES: Final = 3
_LEVEL_OF_ORIGINS: Final = 2
_NOTES: Final[Mapping[TextKind, str]] = {
    "crontab": NOT_CONSIDERED,
    "system-crontab": NOT_CONSIDERED,
    "systemd": "unit files do not show whether a timer is enabled, so all count as enabled",
}
_READ_AS: Final[Mapping[TextKind, str]] = {
    "cronicle": "Cronicle events",
    "dkron": "Dkron jobs",
    "toml": "Job files",
    "json": "Job files",
}


class ExistingJobs(Mapping[str, Json]):
    """A thread-safe snapshot of the jobs that a caller can see, by name.

    A job is converted to its API form only when it is looked up.
    """

    def __init__(self, jobs: Mapping[str, Job], spellings: Mapping[str, str]) -> None:
        self._jobs = jobs
        self._spellings = spellings

    @classmethod
    async def read(cls, state: ClusterState, caller: Caller) -> Self:
        jobs: dict[str, Job] = {}
        spellings: dict[str, str] = {}
        async for job in paced(seen_jobs(state, caller)):
            name = job.name
            jobs[name] = redact_job(state, caller, job)
            spellings[composed(name)] = max(name, spellings.get(composed(name), name))
        return cls(jobs, spellings)

    def __getitem__(self, name: str) -> Json:
        job = self._jobs[name]
        facts = {"version": job.version, "script_sha256": script_sha256(job.spec.script)}
        return spec_json(job.spec, script=False) | facts

    def __iter__(self) -> Iterator[str]:
        return iter(self._jobs)

    def __len__(self) -> int:
        return len(self._jobs)

    def named(self, name: str) -> dict[str, Json]:
        """Return only the job of that name, however its accents are encoded."""
        found = self._spellings.get(composed(name))
        return {} if found is None else {found: self[found]}

    def of_crontab(self, source: str) -> list[Json]:
        """Return the jobs that may have been imported from that crontab, by name."""
        names = (name for name, job in self._jobs.items() if may_come_from(job.spec, source))
        return [self[name] for name in sorted(names)]


@dataclass
class _Item:
    """An entry of the imported text and the job that it becomes."""

    source: str
    text: str = ""
    spec: JobSpec | None = None
    refusal: str = ""
    notes: Sequence[str] = ()
    kept: Sequence[str] = ()
    old: Sequence[datetime] | None = None
    change: Literal["create", "update", "unchanged", "delete"] | None = None
    version: int | None = None
    differences: Sequence[Difference] = ()
    gone: str = ""
    """The name of a job whose crontab line no longer exists."""
    done: bool = False
    next: list[datetime] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The job's name; empty for none."""
        return self.spec.name if self.spec else self.gone


@dataclass(frozen=True)
class ImportContext:
    """The cluster state that an import is compared with."""

    jobs: ExistingJobs
    level: int
    now: datetime
    calendars: Mapping[str, Calendar] = field(default_factory=dict)


class ImportService:
    """Previews and imports jobs."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._jobs = services.jobs
        self._slots = Slots("imports", 1)

    @implements(IMPORT_JOBS)
    async def import_jobs(self, caller: Caller, given: JobImport) -> ImportAnswer:
        """Preview an import and, unless it is a dry run, save the jobs.

        Raises Invalid if the text cannot be parsed or has too many entries.
        """
        caller.require_some_job("edit")
        request = given.body
        state = await self._state_client.read()
        if request.node and request.node not in state.nodes:
            raise Invalid([FieldError("node", f"node {request.node[:128]!r} not found")])
        zone_info(request.timezone)
        async with self._slots.hold(caller.name):  # the scheduler needs the CPU too
            state = self._state_client.state
            context = ImportContext(
                await ExistingJobs.read(state, caller),
                state.level,
                self._state_client.now(),
                dict(state.calendars),
            )
            kind, read_as, items = await asyncio.to_thread(read_text, request, context)
        is_job_file = kind in {"toml", "json"}
        async for item in paced(items):
            self._complete(item, request)
            if not is_job_file:
                self._note_unmatched(item)
        await self._check(caller, items, request.jobs, with_warnings=is_job_file)
        if not request.dry_run:
            with handling_repetition():  # a repeated import finds its jobs unchanged
                await self._apply(caller, items, request.jobs)
        shown = [self._view(item) async for item in paced(items)]
        notes = [_NOTES[kind]] if kind in _NOTES else []
        return ImportAnswer(kind=kind, read_as=read_as, notes=notes, items=shown)

    def _note_unmatched(self, item: _Item) -> None:
        state = self._state_client.state
        if item.spec and not placement(state, item.spec).matching:
            item.notes = [*item.notes, unmatched_warning(item.spec.target)]

    def _complete(self, item: _Item, request: ImportWish) -> None:
        """Add the request's tags and labels to a new job, and restore a preserved script."""
        if item.spec is None or item.change == "unchanged":
            return
        if item.change == "create":
            target = replace(item.spec.target, labels=item.spec.target.labels | request.labels)
            item.spec = replace(item.spec, tags=(*item.spec.tags, *request.tags), target=target)
        if "script" in item.kept:
            job = self._state_client.state.job_named(item.name)
            item.spec = replace(item.spec, script=job.spec.script if job else "")

    async def _check(
        self,
        caller: Caller,
        items: Sequence[_Item],
        chosen: Collection[str] | None,
        *,
        with_warnings: bool,
    ) -> None:
        """Validate the items as saving would. Unselected jobs go last, to affect no others."""
        saved = [item for item in in_order(items) if item.change in {"create", "update"}]
        saved.sort(key=lambda item: chosen is not None and item.name not in chosen)
        deleted = [item for item in items if item.change == "delete"]
        changes = JobChanges(
            save=tuple([write_fields(item.spec) async for item in paced(saved)]),
            delete=tuple(item.name for item in deleted),
        )
        report = await self._jobs.checks.changes(caller, ChangesCheck(body=changes))
        for item, checked in zip((*saved, *deleted), report.items, strict=True):
            item.refusal = item.refusal or checked.error or ""
            if with_warnings:
                item.notes = [*item.notes, *checked.warnings]

    async def _apply(
        self, caller: Caller, items: Sequence[_Item], chosen: Collection[str] | None
    ) -> None:
        wanted = [item for item in in_order(items) if item.change in {"create", "update"}]
        for item in (*wanted, *(item for item in items if item.change == "delete")):
            is_chosen = item.name in chosen if chosen is not None else item.spec is not None
            if item.refusal or not is_chosen:
                continue
            try:
                if item.spec is None:
                    await self._jobs.delete(caller, item.name, if_match=item.version)
                else:
                    fields = write_fields(item.spec)
                    await self._jobs.replace(caller, item.name, fields, if_match=item.version)
                item.done = True
            except (NoLeader, NotReady):
                raise
            except CronCordError as error:
                item.refusal = error.message

    def _view(self, item: _Item) -> ImportedView:
        spec = item.spec
        where = placement(self._state_client.state, spec) if spec else None
        return ImportedView(
            source=item.source,
            text=item.text,
            job=item.name or None,
            change=item.change,
            differences=[
                FieldDifference(field=it.field, before=it.before, after=it.after)
                for it in item.differences
            ],
            kept=list(item.kept),
            when=explain_all(spec.schedule, on_boot=spec.target.on_boot) if spec else "",
            timezone=spec.timezone if spec else "",
            next=[iso_utc(at) for at in item.next],
            old_next=None if item.old is None else [iso_utc(at) for at in item.old],
            user=spec.user if spec else "",
            where=", ".join(spec.target.nodes) or where.text if spec and where else "",
            paused=spec.paused if spec else False,
            notes=list(item.notes),
            refused=item.refusal,
            done=item.done,
        )


def read_text(request: ImportWish, context: ImportContext) -> tuple[TextKind, str, list[_Item]]:
    """Parse the text. Return its kind, a description and its entries. Raises Invalid."""
    text = normalize_newlines(request.text)
    if not text.strip():
        raise Invalid([FieldError("text", "is empty")])
    try:
        kind = request.kind or kind_of(text)
        if kind in {"crontab", "system-crontab"}:
            read_as, items = _crontab(request, text, context, system=kind == "system-crontab")
        elif kind == "systemd":
            read_as, items = "Timer units of systemd", list(_timers(request, text, context))
        else:
            read_as = _READ_AS[kind]
            reader = _files if kind in {"toml", "json"} else _others
            items = list(reader(request, text, kind, context))
    except ConfigError as error:
        raise Invalid([FieldError("text", error.message)], hint=error.hint) from None
    for item in items:
        if item.spec is not None:
            timetable = Timetable.if_saved(
                item.spec, None, context.calendars, context.now, item.name
            )
            item.next = list(islice(timetable.undecided(), _TIMES))
    return kind, read_as, items


def _bounded(count: int, what: str) -> None:
    if count > JOBS_MAX:
        message = f"the input has {count:,} {what}; the limit is {JOBS_MAX} per import"
        raise ConfigError(message, hint="Split the input into smaller parts, or use the CLI.")


def _crontab(
    request: ImportWish, text: str, context: ImportContext, *, system: bool
) -> tuple[str, list[_Item]]:
    text = text.rstrip("\n") + "\n"  # pasted text often lacks the final newline
    stripped = (line.strip() for line in text.split("\n"))
    _bounded(sum(bool(line) and line[0] != "#" for line in stripped), "lines")
    user = "" if system else request.user
    cron = (
        CRONS[request.cron]
        if request.cron
        else cron_of(text, system=system, likely=CRONS["debian"])
    )
    place = f"crontab of {user}" if user else request.file or UNNAMED
    crontab = Crontab(request.file or UNNAMED, text, system, user, cron, place)
    home = ImportOrigin(request.node, request.prefix)
    lines = read_lines(
        [crontab],
        home=home,
        timezone=request.timezone,
        node=request.node,
        is_bound=bool(request.node),
        paused=request.paused,
    )
    if context.level < _LEVEL_OF_ORIGINS:
        for line in lines:
            if line.spec and isinstance(line.line, Entry):
                line.spec = as_0_1(line.spec, crontab.path, line.line)
    candidates = context.jobs.of_crontab(home.name(crontab))
    stale = compare_crontabs([crontab], lines, home, context.jobs, candidates=candidates)
    items = [_line(line) for line in lines]
    for job in stale:
        notes = [job.doubt or "the job's line is no longer in the crontab"]
        change: Literal["unchanged", "delete"] = "unchanged" if job.doubt else "delete"
        items.append(_Item("", notes=notes, change=change, version=job.version, gone=job.name))
    title = f"Crontab of {user}" if user else "System crontab" if system else "Crontab"
    return f"{title}, parsed with the rules of {cron.name}", items


def _line(line: ImportedLine) -> _Item:
    item = _Item(f"line {line.number}", line.text, line.spec, line.refusal, line.remarks, line.kept)
    if line.change is not None:
        item.change, item.version = line.change.kind, line.change.version
        item.differences = line.change.differences
    return item


def _timers(request: ImportWish, text: str, context: ImportContext) -> Iterator[_Item]:
    listing = Listing(text)
    _bounded(len(listing.timers), "timers")
    options = Options(
        timezone=request.timezone, node=request.node, user=request.user, without=request.without
    )
    found = (convert(Timer(name, listing), options) for name in listing.timers)
    jobs = read_found(found, prefix=request.prefix, paused=request.paused, now=context.now, count=0)
    source = timer_sync.source_of(ImportOrigin(request.node, request.prefix), request.user)
    known = timer_sync.by_timer(context.jobs.of_crontab(source), source)
    suffix = request.user or request.node
    timer_sync.compare(
        jobs, context.jobs, known, source=source, suffix=suffix, paused=request.paused
    )
    for job in jobs:
        stop = [f"to avoid duplicate runs, run `{it}`" for it in timer_sync.stop_commands([job])]
        item = _Item(job.label, "", job.spec, job.refusal, [*job.remarks, *stop], job.kept)
        item.change, item.version, item.differences = job.change, job.version, job.differences
        yield item


def _others(
    request: ImportWish, text: str, kind: TextKind, context: ImportContext
) -> Iterator[_Item]:
    """Yield the jobs of a Cronicle or Dkron export."""
    reader: Callable[..., list[Any]] = read_cronicle if kind == "cronicle" else read_dkron
    found = reader(
        text.encode(errors="replace"), name=request.file or "the input", timezone=request.timezone
    )
    _bounded(len(found), "jobs")
    jobs = read_found(
        found, prefix=request.prefix, paused=request.paused, now=context.now, count=_TIMES
    )
    if context.level < _LEVEL_OF_ORIGINS:
        for job in jobs:
            job.spec = job.spec and replace(job.spec, origin=Origin())
    compare(jobs, context.jobs)
    for job in jobs:
        item = _Item(job.label, "", job.spec, job.refusal, job.remarks, old=job.old)
        item.change, item.version = job.change, job.version
        if job.spec and job.change == "update":
            [change] = plan([job.spec], context.jobs.named(job.spec.name), prune=False)
            item.differences = change.differences
        yield item


def _files(
    request: ImportWish, text: str, kind: TextKind, context: ImportContext
) -> Iterator[_Item]:
    """Yield the jobs of a file as `job apply` reads it."""
    name, form = request.file or "the input", kind.upper()
    try:
        described = jobs_in(parse(text, form), name)
    except ValueError as error:
        raise ConfigError(f"{name} is not valid {form}: {error}") from None
    _bounded(len(described), "jobs")
    taken: set[str] = set()
    for number, fields in enumerate(described, 1):
        item = _Item(str(fields.get("name") or f"job {number}"))
        if "script_file" in fields:
            item.refusal = (
                "`script_file` is not supported here; put the script in `script`, or use "
                "`croncord job apply`"
            )
        else:
            _read_job_entry(item, dict(fields), request, context, taken)
        yield item


def _read_job_entry(
    item: _Item,
    fields: dict[str, Any],
    request: ImportWish,
    context: ImportContext,
    taken: set[str],
) -> None:
    if request.paused:
        fields["paused"] = True
    try:
        spec = read_job_without_patterns(fields)  # see ImportService._check
    except Invalid as error:
        item.refusal = error.message
        return
    if spec.name in taken:
        item.refusal = "another job in this file has the same name"
        return
    taken.add(spec.name)
    [change] = plan([spec], context.jobs.named(spec.name), prune=False)
    item.spec, item.change, item.version = change.spec, change.kind, change.version
    item.differences = change.differences
