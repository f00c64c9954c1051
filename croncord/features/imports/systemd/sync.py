"""Comparison of timers with the jobs imported from them, to plan a first or repeated import.

As for crontabs, a job records its host, its timer and a digest of each imported field. Timers of the
same name on two hosts are therefore two jobs, and renames and edits in the cluster are preserved.
"""

import shlex
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import TIMERS
from croncord.domain.model import JobSpec, Origin
from croncord.errors import ConfigError
from croncord.features.imports.crontab.origin import (
    ExistingJob,
    ImportOrigin,
    field_digests,
    free_name,
    import_refusal,
    name_conflict,
    updated,
)
from croncord.features.imports.crontab.sync import Jobs, planned_update
from croncord.features.imports.imported_jobs import (
    PAUSED_BY_IMPORT,
    ImportedJob,
    next_runs,
    read_found,
)
from croncord.features.imports.source_job import Found
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.service_job import EXECUTION_FIELDS, starts_service

_STOPPED: Final = (
    "the timer is disabled, masked or stopped, so the job is paused until you resume it"
)
_PAUSED: Final = "the job stays paused, so nothing runs it after you stop the timer"


def source_of(home: ImportOrigin, user: str) -> str:
    """Return the name under which jobs record the timers of a host as their origin."""
    return (f"{TIMERS} of {user}" if user else TIMERS) + home.ending


def by_timer(jobs: Iterable[Mapping[str, Any]], source: str) -> Jobs:
    """Return the jobs that were imported from a host, by the name of their timer."""
    return {
        job["origin"]["line"]: job
        for job in jobs
        if (job.get("origin") or {}).get("crontab") == source
    }


def plan_timers(
    timers: Sequence[Timer],
    options: Options,
    home: ImportOrigin,
    current: Jobs,
    known: Jobs,
    *,
    paused: bool,
    now: datetime,
) -> list[ImportedJob]:
    """Convert the timers of a host to jobs, and record the planned change in each.

    `known` is the result of `by_timer`. Raises ConfigError if two different timers share a name.
    """
    found: dict[str, Found] = {}
    for timer in timers:
        converted = convert(timer, options)
        if found.setdefault(converted.label, converted) != converted:
            message = f"two different timers are named {converted.label}"
            raise ConfigError(message, hint="Import them separately, one of them with --prefix.")
    items = read_found(found.values(), prefix=home.prefix, paused=paused, now=now, count=0)
    source = source_of(home, options.user)
    suffix = options.user or home.machine
    compare(items, current, known, source=source, suffix=suffix, paused=paused)
    _note_missed_times(items, known, timers, now)
    return items


def compare(
    items: Iterable[ImportedJob],
    current: Jobs,
    known: Jobs,
    *,
    source: str,
    suffix: str,
    paused: bool,
) -> None:
    """Record the planned change in each item.

    `known` is the result of `by_timer`. A name that another imported job has gets `suffix`.
    """
    taken = set(current)
    for item in items:
        if item.spec is None:
            continue
        fields = [name for name in item.said if name not in {"name", "paused", "origin"}]
        digests = field_digests(item.spec, fields) | item.spec.origin.imported
        origin = Origin(crontab=source, line=item.label, imported=digests)
        wanted = replace(item.spec, origin=origin)
        if item.label in known:
            _update(item, wanted, fields, known[item.label], paused=paused)
        elif name := free_name(wanted.name, suffix or "systemd", current, taken):
            taken.add(name)
            item.spec = replace(wanted, name=name)
            item.change = "create"
        else:
            item.spec = None
            item.refusal = f"{name_conflict(current[wanted.name])}; rename it or use a prefix"
        if item.spec and item.spec.paused and not item.waits:
            item.remarks = [*item.remarks, _PAUSED if item.stop_command else _STOPPED]


def _update(
    item: ImportedJob,
    wanted: JobSpec,
    fields: Sequence[str],
    job: Mapping[str, Any],
    *,
    paused: bool,
) -> None:
    """Update a job. Only a pause that --paused caused is lifted, whatever the timer's state."""
    now = ExistingJob(job, None).definition()
    adopted = {}
    if starts_service(now):
        names = (*EXECUTION_FIELDS, "misfire")
        adopted = {name: it for name, it in now.origin.imported.items() if name in names}
        fields = [name for name in fields if name not in adopted]
    spec, item.kept = updated(wanted, now, fields)
    if refusal := import_refusal(now, spec, wanted):
        item.refusal = refusal
        item.spec = None
        return
    if adopted:
        item.kept = [*item.kept, "script"]  # `spec` has only its digest
    if now.container.image:
        item.drop_container_note()
    waited = now.paused and "paused" in now.origin.imported
    digests = field_digests(wanted, fields) | (PAUSED_BY_IMPORT if waited and paused else {})
    digests |= adopted
    item.spec = replace(
        spec, paused=paused if waited else now.paused, origin=replace(spec.origin, imported=digests)
    )
    item.record_change(planned_update(item.spec, job, item.kept))


def _note_missed_times(
    items: Iterable[ImportedJob], known: Jobs, timers: Iterable[Timer], now: datetime
) -> None:
    """Add a note to each persistent timer that fell due while its job waited for this import."""
    triggered = {it.name: it.triggered_at for it in timers}
    for item in items:
        job = known.get(item.label)
        spec = item.spec
        if job is None or spec is None:
            continue
        is_activated = job["paused"] and not spec.paused
        calendar = tuple(it for it in spec.schedule if it.startswith("@oncalendar"))
        if not is_activated or not calendar or spec.misfire.policy == "skip":
            continue
        # A time that fell due before the first import may still have been in its random delay.
        since = datetime.fromisoformat(job["created_at"]) - timedelta(seconds=spec.jitter_seconds)
        last = triggered.get(item.label)
        times = next_runs(replace(spec, schedule=calendar), max(since, last or since), 1)
        if times and times[0] <= now:
            doubt = "systemd did not run it, so" if last else "if systemd did not run it,"
            note = (
                f"{item.label} was due at {times[0]:%Y-%m-%d %H:%M:%S}Z, before its job was "
                f"activated; {doubt} run `croncord job run {shlex.quote(spec.name)}`"
            )
            item.remarks = [*item.remarks, note]


def stop_commands(items: Iterable[ImportedJob]) -> list[str]:
    """Return the commands that stop the timers of the imported jobs."""
    timers: dict[str, list[str]] = {}
    for item in items:
        if item.stop_command and not item.refusal and not item.cannot_run:
            timers.setdefault(item.stop_command, []).append(item.label)
    return [f"{command} {shlex.join(names)}" for command, names in timers.items()]
