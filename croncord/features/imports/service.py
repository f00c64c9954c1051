"""Preview and import of jobs from crontab, systemd, Cronicle, Dkron and job files.

The CLI converts and compares with the same functions, which `imported_jobs.py` lists.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from typing import Final, NamedTuple, Self

import msgspec
from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, join_names, script_sha256
from croncord.domain.source_model import ManagedJob
from croncord.errors import (
    ConfigError,
    FieldError,
    Invalid,
    VersionChanged,
)
from croncord.features.imports.changes import Change, ChangeSet, describe
from croncord.features.imports.crontab import CRONS, cron_of
from croncord.features.imports.crontab.conversion import ImportedLine, read_lines
from croncord.features.imports.crontab.origin import UNNAMED, Crontab, ImportOrigin, may_come_from
from croncord.features.imports.crontab.pam.settings import NOT_CONSIDERED
from croncord.features.imports.crontab.sync import Stale
from croncord.features.imports.crontab.sync import compare as compare_crontabs
from croncord.features.imports.imported_jobs import ImportedJob, compare, read_found
from croncord.features.imports.node_notes import KEEP_OLD_SCHEDULER, node_notes
from croncord.features.imports.node_plan import NodePlan
from croncord.features.imports.operations import (
    IMPORT_JOBS,
    ImportAnswer,
    ImportedView,
    ImportWish,
    JobImport,
)
from croncord.features.imports.sources import Reader, read_cronicle, read_dkron
from croncord.features.imports.systemd import sync as timer_sync
from croncord.features.imports.systemd.conversion import Options, Timer
from croncord.features.imports.systemd.listing import Listing
from croncord.jobfiles.formats import TextKind, kind_of
from croncord.jobfiles.plan import plan
from croncord.jobfiles.reader import Definition, FileError, read_each
from croncord.operations import Json
from croncord.operations.job_plans import (
    BODY_BYTES_MAX,
    FieldDifference,
    Location,
    is_import_warning,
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
from croncord.service.plans.service import Planned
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


class ImportResult(NamedTuple):
    answer: ImportAnswer
    versions: dict[str, int]
    """The versions of the existing jobs that the import changes, by their names in `answer`."""


@dataclass(frozen=True)
class ImportContext:
    """The cluster state that an import is compared with."""

    jobs: ExistingJobs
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
        async with self._services.large_inputs.hold(caller.quota_name):
            data = msgspec.json.encode((request, self._state_client.now()))
            await require_fits(try_reading, data, "the imported text")
            return await self._run(caller, request, previewed)

    async def _run(
        self, caller: Caller, request: ImportWish, previewed: Mapping[str, int] | None
    ) -> ImportResult:
        async with self._slots.hold(caller.quota_name):  # the scheduler needs the CPU too
            state = self._state_client.state
            context = ImportContext(
                await ExistingJobs.read(state, caller),
                self._state_client.now(),
                dict(state.calendars),
            )
            kind, read_as, items = await asyncio.to_thread(read_text, request, context)
        is_job_file = kind in {"toml", "json"}
        reports = self._state_client.node_reports()
        async for item in paced(items):
            self._complete(caller, item, request)
            self._check_nodes(caller, item, reports, is_job_file=is_job_file)
        if previewed is not None:
            _require_as_previewed(items, request.jobs or (), previewed)
        notes = [_NOTES[kind]] if kind in _NOTES else []
        await self._plan_and_apply(caller, items, request, is_job_file=is_job_file)
        shown = [self._view(item, request) async for item in paced(items)]
        if blocked := [it.job for it in shown if it.job and it.cannot_run]:
            advice = "" if is_job_file else f" {KEEP_OLD_SCHEDULER}"
            notes.append(f"Cannot run yet: {join_names(blocked)}.{advice}")
        return ImportResult(
            ImportAnswer(kind=kind, read_as=read_as, notes=notes, items=shown),
            {it.name: it.version for it in items if it.is_change and it.version},
        )

    def _check_nodes(
        self, caller: Caller, item: ImportedJob, reports: Sequence[NodeReport], *, is_job_file: bool
    ) -> None:
        if (spec := item.spec) is None:
            return
        state = self._state_client.state
        now = self._state_client.now()
        where = placement(state, reports, without_hidden_secrets(state, caller, spec, None))
        item.where = ", ".join(spec.target.nodes) or where.text
        found = list(JobWarnings(state, caller, now, reports).about_nodes(spec, None))
        item.cannot_run = found if is_job_file else node_notes(spec.target, where.matching, found)

    def _complete(self, caller: Caller, item: ImportedJob, request: ImportWish) -> None:
        """Add the request's tags and labels to a new job, and restore a preserved script."""
        if item.spec is None or item.change == "unchanged":
            return
        if item.change == "create":
            target = replace(item.spec.target, labels=item.spec.target.labels | request.labels)
            item.spec = replace(item.spec, tags=(*item.spec.tags, *request.tags), target=target)
        if "script" in item.kept:
            state = self._state_client.state
            job = state.job_named(item.name)
            script = redact_job(state, caller, job).spec.script if job else ""
            item.spec = replace(item.spec, script=script)

    async def _plan_and_apply(
        self,
        caller: Caller,
        items: Sequence[ImportedJob],
        request: ImportWish,
        *,
        is_job_file: bool,
    ) -> None:
        """Record the result in each item."""
        # A rename is checked against all jobs of its file, including unchanged ones.
        entries = [it for it in items if it.is_change or (is_job_file and it.spec)]
        chosen = [it for it in entries if _is_chosen(it, request.jobs) or not it.is_change]
        # The plans also refuse the jobs that depend on these.
        rejected = [it.wanted_name for it in items if it.refusal]
        warnings: dict[str, list[str]] = {}
        if len(chosen) < len(entries):
            # This plan only finds the refusals and warnings of the jobs that were not chosen.
            _, planned = await self._plan(caller, entries, rejected)
            warnings = _warnings_by_job(planned)
        # The chosen jobs get a plan of their own, so that they cannot rely on the others.
        plan, planned = await self._plan(caller, chosen, rejected)
        warnings |= _warnings_by_job(planned)
        if not request.dry_run:
            await _apply(plan, planned, chosen)
        for item in entries:
            _add_warnings(item, warnings.get(composed(item.name), []), is_job_file=is_job_file)

    async def _plan(
        self, caller: Caller, items: Sequence[ImportedJob], rejected: Sequence[str]
    ) -> tuple[NodePlan, Planned]:
        """Plan the items' changes together, and record which ones the cluster refuses."""
        changes = (
            Change(
                it.name, it.spec, it.version or 0, it.renamed_from, not it.is_change, it.created_at
            )
            for it in items
        )
        plan = NodePlan(self._services, caller, ChangeSet(changes, rejected))
        planned = await plan.check()
        for item in items:
            item.refusal = plan.refused.get(item.name, "")
        return plan, planned

    def _view(self, item: ImportedJob, request: ImportWish) -> ImportedView:
        is_imported = not item.refusal and (request.dry_run or item.done or not item.is_change)
        spec = item.spec
        cannot_run = [] if item.refusal else list(item.cannot_run)
        next_steps = cannot_run or (_stop_notes(item) if is_imported else ())
        return ImportedView(
            source=item.label,
            text=item.text if isinstance(item, ImportedLine) else "",
            job=item.name or None,
            change=item.change,
            differences=[
                FieldDifference(field=it.field, before=it.before, after=it.after)
                for it in item.differences
            ],
            kept=list(item.kept),
            when=explain_all(spec.schedule, timezone=spec.timezone, on_boot=spec.target.on_boot)
            if spec
            else "",
            timezone=spec.timezone if spec else "",
            next=[iso_utc(at) for at in item.new],
            old_next=None if item.old is None else [iso_utc(at) for at in item.old],
            user=spec.user if spec else "",
            where=item.where,
            paused=spec.paused if spec else False,
            notes=list(dict.fromkeys([*item.remarks, *next_steps])),
            cannot_run=cannot_run,
            refused=item.refusal,
            done=item.done,
        )


def _is_chosen(item: ImportedJob, chosen: Collection[str] | None) -> bool:
    """Without a selection, all jobs are saved, but none is deleted."""
    if chosen is None:
        return item.spec is not None
    return item.name in chosen


async def _apply(plan: NodePlan, planned: Planned, items: Sequence[ImportedJob]) -> None:
    """Make the planned changes, and record the outcome in their items."""
    with handling_repetition():  # a repeated import finds its jobs unchanged
        await plan.apply(planned)
    for item in items:
        item.refusal = plan.refused.get(item.name, "")
        item.done = item.is_change and not item.refusal


def _warnings_by_job(planned: Planned) -> dict[str, list[str]]:
    return {composed(it.job): it.warnings for it in planned.plan.items}


def _add_warnings(item: ImportedJob, warnings: Sequence[str], *, is_job_file: bool) -> None:
    """Add all of a plan's warnings for a job file, and otherwise on scripts, alerts and pauses."""
    if item.is_change and not item.refusal:
        shown = warnings if is_job_file else filter(is_import_warning, warnings)
        item.remarks = [*item.remarks, *shown]
    if about_pause := pause_warnings(warnings):
        _keep_paused(item, about_pause)


def _stop_notes(item: ImportedJob) -> list[str]:
    """Return how to stop the item's timer, if it has one that still runs."""
    return [f"to avoid duplicate runs, run `{it}`" for it in timer_sync.stop_commands([item])]


def _keep_paused(item: ImportedJob, warnings: Sequence[str]) -> None:
    """Correct an item that was expected to resume its job."""
    item.remarks = [*item.remarks, *warnings]
    item.spec = item.spec and replace(item.spec, paused=True)
    if [it.field for it in item.differences] == ["paused"]:
        item.change = "unchanged"
        item.done = False
    item.differences = tuple(it for it in item.differences if it.field != "paused")


def _require_as_previewed(
    items: Sequence[ImportedJob], chosen: Collection[str], previewed: Mapping[str, int]
) -> None:
    """Raise VersionChanged, unless nothing is left to do, as when a form is sent twice."""
    versions = {it.name: it.version or 0 for it in items}
    changed = [name[:128] for name in chosen if versions.get(name) != previewed.get(name, 0)]
    if changed and any(it.is_change and _is_chosen(it, chosen) for it in items):
        raise VersionChanged(
            f"nothing was imported, because {join_names(changed)} changed after the preview",
            hint="Preview the import again.",
        )


def read_text(
    request: ImportWish, context: ImportContext
) -> tuple[TextKind, str, list[ImportedJob]]:
    """Parse the text. Return its kind, a description and its entries. Raises Invalid."""
    text = normalize_newlines(request.text)
    if not text.strip():
        raise Invalid([FieldError("text", "is empty")])
    try:
        kind = request.kind or kind_of(text)
        if kind in {"crontab", "system-crontab"}:
            read_as, items = _crontab(request, text, context, system=kind == "system-crontab")
        elif kind == "systemd":
            read_as = "Timer units of systemd"
            items = _timers(request, text, context)
        elif kind in {"toml", "json"}:
            read_as = "Job files"
            items = list(_files(request, text, kind, context))
        elif kind == "cronicle":
            read_as = "Cronicle events"
            items = _export(request, text, read_cronicle, context)
        else:
            read_as = "Dkron jobs"
            items = _export(request, text, read_dkron, context)
    except ConfigError as error:
        raise Invalid([FieldError("text", error.message)], hint=error.hint) from None
    for item in items:
        if item.spec is None:
            item.new = []
        else:
            timetable = Timetable.if_saved(
                item.spec, None, context.calendars, context.now, item.name
            )
            item.new = list(islice(timetable.undecided(), _TIMES))
    return kind, read_as, items


def try_reading(data: bytes) -> None:
    """Use the memory that `read_text` takes. The real reading reports errors."""
    request, now = msgspec.json.decode(data, type=tuple[ImportWish, datetime])
    with suppress(Invalid):
        _, _, items = read_text(request, ImportContext(ExistingJobs({}, {}, {}), now))
        msgspec.msgpack.encode([it.spec for it in items])  # saving copies text that jobs share


def _bounded(count: int, what: str) -> None:
    if count > JOBS_MAX:
        message = f"the input has {count:,} {what}; the limit is {JOBS_MAX} per import"
        raise ConfigError(message, hint="Split the input into smaller parts, or use the CLI.")


def _crontab(
    request: ImportWish, text: str, context: ImportContext, *, system: bool
) -> tuple[str, list[ImportedJob]]:
    text = text.rstrip("\n") + "\n"  # pasted text often lacks the final newline
    stripped = (line.strip() for line in text.split("\n"))
    _bounded(sum(bool(line) and line[0] != "#" for line in stripped), "lines")
    user = "" if system else request.user
    if request.cron:
        cron = CRONS[request.cron]
    else:
        cron = cron_of(text, system=system, likely=CRONS["debian"])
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
    candidates = context.jobs.of_crontab(home.name(crontab))
    stale = compare_crontabs([crontab], lines, home, context.jobs, candidates=candidates)
    read_as = f"{_crontab_title(crontab)}, parsed with the rules of {cron.name}"
    return read_as, [*lines, *map(_stale_item, stale)]


def _crontab_title(crontab: Crontab) -> str:
    if crontab.user:
        return f"Crontab of {crontab.user}"
    return "System crontab" if crontab.system else "Crontab"


def _stale_item(job: Stale) -> ImportedJob:
    return ImportedJob(
        label="",
        remarks=[job.doubt or "the job's line is no longer in the crontab"],
        change="unchanged" if job.doubt else "delete",
        version=job.version,
        stale_name=job.name,
    )


def _timers(request: ImportWish, text: str, context: ImportContext) -> list[ImportedJob]:
    listing = Listing(text)
    _bounded(len(listing.timers), "timers")
    options = Options(
        timezone=request.timezone, node=request.node, user=request.user, without=request.without
    )
    timers = [Timer(name, listing) for name in listing.timers]
    home = ImportOrigin(request.node, request.prefix)
    source = timer_sync.source_of(home, request.user)
    known = timer_sync.by_timer(context.jobs.of_crontab(source), source)
    items = timer_sync.plan_timers(
        timers, options, home, context.jobs, known, paused=request.paused, now=context.now
    )
    for item in items:
        item.wanted_name = ""  # unlike the CLI, update the downstream jobs of a rejected timer
    return items


def _export(
    request: ImportWish, text: str, reader: Reader, context: ImportContext
) -> list[ImportedJob]:
    """Return the jobs of a Cronicle or Dkron export."""
    found = reader(
        text.encode(errors="replace"), name=request.file or "the input", timezone=request.timezone
    )
    _bounded(len(found), "jobs")
    items = read_found(
        found, prefix=request.prefix, paused=request.paused, now=context.now, count=_TIMES
    )
    compare(items, context.jobs)
    # For an export, `compare` finds that a job changes, but not which of its fields.
    for item in items:
        if item.spec and item.change == "update":
            [change] = plan([item.spec], context.jobs.named(item.name), prune=False)
            item.differences = [it for it in change.differences if it.field not in item.kept]
    return items


def _files(
    request: ImportWish, text: str, kind: TextKind, context: ImportContext
) -> Iterator[ImportedJob]:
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
            yield ImportedJob(
                job[0].job or f"job {number}", refusal=describe(job), wanted_name=job[0].job
            )


def _defined(job: Definition, existing: ExistingJobs, *, paused: bool) -> ImportedJob:
    spec = replace(job.spec, paused=job.spec.paused or paused)
    current = existing.named(spec.name)
    if not current and (former := existing.named(job.renamed_from)):
        current = {spec.name: former.popitem()[1]}
    [change] = plan([spec], current, prune=False)
    item = ImportedJob(
        spec.name, spec=change.spec, renamed_from=job.renamed_from, created_at=job.created_at
    )
    item.record_change(change)
    return item
