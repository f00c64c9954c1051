"""Preview and import of jobs from crontab, systemd, Cronicle, Dkron and job files.

Parsing and comparison are in `croncord.features.imports.sources`, which the CLI also uses.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from typing import Any, Final, Literal, NamedTuple, Self

import msgspec
from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar
from croncord.domain.feature_level import Rule
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec, Origin, join_names, script_sha256
from croncord.domain.source_model import ManagedJob
from croncord.errors import (
    ConfigError,
    FieldError,
    Invalid,
    VersionChanged,
)
from croncord.features.imports.changes import Change, ChangeSet, describe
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
from croncord.features.imports.imported_jobs import compare, read_found
from croncord.features.imports.node_notes import KEEP_OLD_SCHEDULER, node_notes
from croncord.features.imports.node_plan import NodePlan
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
from croncord.jobfiles.formats import TextKind, kind_of
from croncord.jobfiles.plan import Difference, plan
from croncord.jobfiles.reader import Definition, FileError, read_each
from croncord.operations import Json
from croncord.operations.job_plans import (
    BODY_BYTES_MAX,
    FieldDifference,
    Location,
    is_script_warning,
    pause_warnings,
)
from croncord.protocol.vitals import NodeReport
from croncord.schedule import zone_info
from croncord.schedule.explain import explain_all
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.concurrency_limit import Slots
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs.matching_nodes import placement, without_hidden_secrets
from croncord.service.jobs.views import spec_json
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.large_inputs import require_fits
from croncord.service.lookup import seen_jobs
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState
from croncord.text.files import normalize_newlines
from croncord.text.timestamps import iso_utc

JOBS_MAX: Final = 500
"""Maximum jobs or crontab lines per import. A typical host has a few dozen."""
_SMALL_CHARACTERS: Final = 64 * 1024
_TIMES: Final = 3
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

    def __init__(
        self,
        jobs: Mapping[str, Job],
        spellings: Mapping[str, str],
        managed: Mapping[str, ManagedJob],
    ) -> None:
        self._jobs = jobs
        self._spellings = spellings
        self._managed = managed

    @classmethod
    async def read(cls, state: ClusterState, caller: Caller) -> Self:
        jobs: dict[str, Job] = {}
        spellings: dict[str, str] = {}
        async for job in paced(seen_jobs(state, caller)):
            name = job.name
            jobs[name] = redact_job(state, caller, job)
            spellings[composed(name)] = max(name, spellings.get(composed(name), name))
        return cls(jobs, spellings, dict(MANAGED_JOBS.of(state)))

    def __getitem__(self, name: str) -> Json:
        job = self._jobs[name]
        facts = {"version": job.version, "script_sha256": script_sha256(job.spec.script)}
        facts |= {"id": job.id, "created_at": iso_utc(job.created_at)}
        if record := self._managed.get(job.id):
            facts["managed_by"] = {"source": record.source, "file": record.file}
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
    renamed_from: str = ""
    wanted_name: str = ""
    """See `ImportedJob`."""
    cannot_run: Sequence[str] = ()
    """Why the nodes cannot run the job."""
    where: str = ""
    next_steps: Sequence[str] = ()
    """Notes that apply only if the job is imported."""
    done: bool = False
    next: list[datetime] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The job's name; empty for none."""
        return self.spec.name if self.spec else self.gone

    @property
    def is_change(self) -> bool:
        return self.change in {"create", "update", "delete"}

    def is_chosen(self, chosen: Collection[str] | None) -> bool:
        return self.spec is not None if chosen is None else self.name in chosen


class ImportResult(NamedTuple):
    answer: ImportAnswer
    versions: dict[str, int]
    """The versions of the existing jobs that the import changes, by their names in `answer`."""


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
        self._services = services
        self._slots = Slots("imports", 1)

    @implements(IMPORT_JOBS)
    async def import_jobs(self, caller: Caller, given: JobImport) -> ImportAnswer:
        return (await self.run(caller, given.body)).answer

    async def run(
        self, caller: Caller, request: ImportWish, previewed: Mapping[str, int] | None = None
    ) -> ImportResult:
        """Preview an import and, unless it is a dry run, save the jobs.

        Raises Invalid if the text cannot be parsed or has too many entries, and VersionChanged if a
        selected job differs from `previewed`, the `versions` of an earlier result.
        """
        caller.require_some_job("edit")
        state = await self._state_client.read()
        if request.node and request.node not in state.nodes:
            raise Invalid([FieldError("node", f"node {request.node[:128]!r} not found")])
        zone_info(request.timezone)
        if len(request.text) <= _SMALL_CHARACTERS:
            return await self._run(caller, request, previewed)
        async with self._services.large_inputs.hold(caller.name):
            data = msgspec.json.encode((request, state.level, self._state_client.now()))
            await require_fits(try_reading, data, "the imported text")
            return await self._run(caller, request, previewed)

    async def _run(
        self, caller: Caller, request: ImportWish, previewed: Mapping[str, int] | None
    ) -> ImportResult:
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
        reports = self._state_client.node_reports()
        async for item in paced(items):
            self._complete(item, request)
            self._check_nodes(caller, item, reports, is_job_file=is_job_file)
        if previewed is not None:
            _require_as_previewed(items, request.jobs or (), previewed)
        notes = [_NOTES[kind]] if kind in _NOTES else []
        notes += await self._plan_and_apply(caller, items, request, is_job_file=is_job_file)
        shown = [self._view(item, request) async for item in paced(items)]
        if blocked := [it.job for it in shown if it.job and it.cannot_run]:
            advice = "" if is_job_file else f" {KEEP_OLD_SCHEDULER}"
            notes.append(f"Cannot run yet: {join_names(blocked)}.{advice}")
        return ImportResult(
            ImportAnswer(kind=kind, read_as=read_as, notes=notes, items=shown),
            {it.name: it.version for it in items if it.is_change and it.version},
        )

    def _check_nodes(
        self, caller: Caller, item: _Item, reports: Sequence[NodeReport], *, is_job_file: bool
    ) -> None:
        if (spec := item.spec) is None:
            return
        state, now = self._state_client.state, self._state_client.now()
        where = placement(state, reports, without_hidden_secrets(state, caller, spec, None))
        item.where = ", ".join(spec.target.nodes) or where.text
        found = list(JobWarnings(state, caller, now, reports).about_nodes(spec, None))
        item.cannot_run = found if is_job_file else node_notes(spec.target, where.matching, found)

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

    async def _plan_and_apply(
        self, caller: Caller, items: Sequence[_Item], request: ImportWish, *, is_job_file: bool
    ) -> list[str]:
        """Record the result in each item, and return notes on the whole import."""
        # A rename is checked against all jobs of its file, including unchanged ones.
        entries = [it for it in items if it.is_change or (is_job_file and it.spec)]
        chosen = [it for it in entries if it.is_chosen(request.jobs) or not it.is_change]
        rejected = [it.wanted_name for it in items if it.refusal]
        warnings: dict[str, list[str]] = {}
        # The chosen jobs get a plan of their own, so that they cannot rely on the others.
        for group in (entries, chosen) if len(chosen) < len(entries) else (chosen,):
            changes = (
                Change(it.name, it.spec, it.version or 0, it.renamed_from, not it.is_change)
                for it in group
            )
            plan = NodePlan(self._services, caller, ChangeSet(changes, rejected))
            planned = await plan.check()
            warnings |= {composed(it.job): it.warnings for it in planned.plan.items}
            for item in group:
                item.refusal = plan.refused.get(item.name, "")
        if not request.dry_run:
            with handling_repetition():  # a repeated import finds its jobs unchanged
                await plan.apply(planned)
            for item in chosen:
                item.refusal = plan.refused.get(item.name, "")
                item.done = item.is_change and not item.refusal
        for item in entries:
            found = warnings.get(composed(item.name), [])
            if item.is_change and not item.refusal:
                item.notes = [
                    *item.notes,
                    *(found if is_job_file else filter(is_script_warning, found)),
                ]
            if kept := pause_warnings(found):
                _keep_paused(item, kept)
        return plan.notes

    def _view(self, item: _Item, request: ImportWish) -> ImportedView:
        is_imported = not item.refusal and (request.dry_run or item.done or not item.is_change)
        spec = item.spec
        cannot_run = [] if item.refusal else list(item.cannot_run)
        next_steps = cannot_run or (item.next_steps if is_imported else ())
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
            where=item.where,
            paused=spec.paused if spec else False,
            notes=list(dict.fromkeys([*item.notes, *next_steps])),
            cannot_run=cannot_run,
            refused=item.refusal,
            done=item.done,
        )


def _keep_paused(item: _Item, warnings: Sequence[str]) -> None:
    """Correct an item that was expected to resume its job."""
    item.notes = [*item.notes, *warnings]
    item.spec = item.spec and replace(item.spec, paused=True)
    if [it.field for it in item.differences] == ["paused"]:
        item.change, item.done = "unchanged", False
    item.differences = tuple(it for it in item.differences if it.field != "paused")


def _require_as_previewed(
    items: Sequence[_Item], chosen: Collection[str], previewed: Mapping[str, int]
) -> None:
    """Raise VersionChanged, unless nothing is left to do, as when a form is sent twice."""
    versions = {it.name: it.version or 0 for it in items}
    changed = [name[:128] for name in chosen if versions.get(name) != previewed.get(name, 0)]
    if changed and any(it.is_change and it.is_chosen(chosen) for it in items):
        raise VersionChanged(
            f"nothing was imported, because {join_names(changed)} changed after the preview",
            hint="Preview the import again.",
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


def try_reading(data: bytes) -> None:
    """Use the memory that `read_text` takes. The real reading reports errors."""
    request, level, now = msgspec.json.decode(data, type=tuple[ImportWish, int, datetime])
    with suppress(Invalid):
        _, _, items = read_text(request, ImportContext(ExistingJobs({}, {}, {}), level, now))
        msgspec.msgpack.encode([it.spec for it in items])  # saving copies text that jobs share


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
    if not Rule.JOB_ORIGINS.applies_at(context.level):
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
    timers = [Timer(name, listing) for name in listing.timers]
    found = (convert(it, options) for it in timers)
    jobs = read_found(found, prefix=request.prefix, paused=request.paused, now=context.now, count=0)
    source = timer_sync.source_of(ImportOrigin(request.node, request.prefix), request.user)
    known = timer_sync.by_timer(context.jobs.of_crontab(source), source)
    suffix = request.user or request.node
    timer_sync.compare(
        jobs, context.jobs, known, source=source, suffix=suffix, paused=request.paused
    )
    timer_sync.note_missed_times(jobs, known, timers, context.now)
    for job in jobs:
        stop = [f"to avoid duplicate runs, run `{it}`" for it in timer_sync.stop_commands([job])]
        item = _Item(job.label, "", job.spec, job.refusal, job.remarks, job.kept, next_steps=stop)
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
    if not Rule.JOB_ORIGINS.applies_at(context.level):
        for job in jobs:
            job.spec = job.spec and replace(job.spec, origin=Origin())
    compare(jobs, context.jobs)
    for job in jobs:
        item = _Item(job.label, "", job.spec, job.refusal, job.remarks, job.kept, old=job.old)
        item.change, item.version, item.wanted_name = job.change, job.version, job.wanted_name
        if job.spec and job.change == "update":
            [change] = plan([job.spec], context.jobs.named(job.spec.name), prune=False)
            item.differences = [it for it in change.differences if it.field not in job.kept]
        yield item


def _files(
    request: ImportWish, text: str, kind: TextKind, context: ImportContext
) -> Iterator[_Item]:
    """Yield the jobs of a file as `job apply` reads it."""
    no_script_file = FileError(
        "cannot be read here; put the script in `script`, or use `croncord job apply`"
    )
    try:
        count, jobs = read_each(
            f"input.{kind}",
            text.encode(errors="surrogatepass"),
            no_script_file,
            size_max=BODY_BYTES_MAX,
        )
    except FileError as error:
        place = Location(file=request.file or "the input", line=error.line).text
        raise ConfigError(f"{place}: {error.message}", hint=error.hint) from None
    _bounded(count, "jobs")
    for number, job in enumerate(jobs, 1):
        if isinstance(job, Definition):
            yield _defined(job, context.jobs, paused=request.paused)
        else:
            yield _Item(
                job[0].job or f"job {number}", refusal=describe(job), wanted_name=job[0].job
            )


def _defined(job: Definition, existing: ExistingJobs, *, paused: bool) -> _Item:
    spec = replace(job.spec, paused=job.spec.paused or paused)
    current = existing.named(spec.name)
    if not current and (former := existing.named(job.renamed_from)):
        current = {spec.name: former.popitem()[1]}
    [change] = plan([spec], current, prune=False)
    item = _Item(spec.name, spec=change.spec, renamed_from=job.renamed_from)
    item.change, item.version, item.differences = change.kind, change.version, change.differences
    return item
