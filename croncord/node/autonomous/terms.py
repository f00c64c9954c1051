"""Changes a node's journal when the cluster has changed a delegation, or the clock was set back."""

from contextlib import suppress
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from croncord.domain.delegation import Delegation, Entry
from croncord.domain.model import Job
from croncord.domain.runs.start_window import processed_until
from croncord.errors import ScheduleError
from croncord.node.autonomous.decisions import Facts, new_entry
from croncord.node.autonomous.journal import (
    MILLISECOND,
    Definition,
    FormerSchedule,
    Journal,
    LocalJob,
    Progress,
    times_of,
)

_SET_BACK: Final = timedelta(seconds=2)


def begin(journal: Journal, owner: Delegation, job: Job | None, process_start: datetime) -> None:
    # An earlier process may have started runs, and lost its journal.
    done_until = max(owner.reported_until, process_start)
    progress = Progress(done_until=done_until, sent_until=owner.reported_until, shard=owner.shard)
    definition = Definition(terms=owner.terms, job=None if owner.terms.is_recalled else job)
    journal.begin(owner.job_id, definition, progress)


def acknowledge(journal: Journal, local: LocalJob, owner: Delegation) -> list[Entry]:
    """Forget and return the entries that the cluster has."""
    progress = local.progress
    until = owner.reported_until
    if local.late and local.undecided_from != owner.undecided_from:
        local.look_at = local.late[0]
    local.undecided_from = owner.undecided_from
    reported = local.entries.until(until)
    journal.remove(local, reported)
    if until > progress.sent_until or owner.shard != progress.shard:
        journal.advance(
            local,
            done_until=max(until, progress.done_until),
            sent_until=max(until, progress.sent_until),
            shard=owner.shard,
        )
    return reported


def change(
    journal: Journal, local: LocalJob, owner: Delegation, job: Job | None, facts: Facts
) -> None:
    old = local.definition
    terms = owner.terms
    local.look_at = facts.now
    local.late = None
    if terms.set_back_at != old.terms.set_back_at:
        sent_until = local.progress.sent_until
        journal.advance(local, sent_until=min(sent_until, owner.reported_until))
        if sent_until > facts.now + _SET_BACK:  # nothing could start since the correction
            rewind(journal, local, min(facts.now, owner.reported_until))
    if terms.is_recalled or job is None or old.job is None:
        journal.define(local, replace(old, terms=terms))
        return
    done_until = local.progress.done_until
    former = tuple(it for it in old.former if it.until > done_until)
    if terms.set_back_at != old.terms.set_back_at:
        former = ()
    elif terms.anchor != old.terms.anchor:
        if terms.former_until is not None and terms.former_until > done_until:
            first_due = old.terms.first_due
            until = terms.former_until
            former += (FormerSchedule(job=old.job, first_due=first_due, until=until),)
        with suppress(ScheduleError):  # logged when the job is decided
            journal.add(local, _passed_unknown(local, job, terms.first_due, facts))
    journal.define(local, replace(old, terms=terms, job=job, former=former))


def _passed_unknown(
    local: LocalJob, job: Job, first_due: datetime | None, facts: Facts
) -> list[Entry]:
    """Return entries for the times of a new schedule that passed while the old one was followed.

    They are misfires.
    """
    progress = local.progress
    times = takewhile(progress.done_until.__ge__, times_of(job, first_due, progress.sent_until))
    unknown = islice((it for it in times if not local.entries.has(it)), facts.late_max)
    detail = f"{facts.node} had not received the schedule of version {job.version} yet"
    return [new_entry(job, it, "late", facts.now, detail) for it in unknown]


def record(journal: Journal, local: LocalJob, entries: list[Entry]) -> None:
    if entries:
        journal.add(local, entries)
        journal.advance(local, done_until=entries[-1].time)


def rewind(journal: Journal, local: LocalJob, now: datetime) -> None:
    """After the clock was set back, make the times due again that were neither started nor sent.

    Reported times recur only if the whole cluster's clock was ahead, and once the node has learned
    of the correction. Until then, it logs a warning, and the cluster alerts on the missing reports.
    """
    progress = local.progress
    if progress.done_until > now + _SET_BACK and progress.done_until > progress.sent_until:
        back = max(now - _SET_BACK, progress.sent_until)
        journal.remove(local, [it for it in local.entries.after(back) if not it.has_started])
        journal.advance(local, done_until=back)
        local.look_at = now
    elif local.entries and local.entries[-1].time > progress.done_until:
        _pass_early_runs(journal, local, now)


def resume(
    journal: Journal,
    local: LocalJob,
    passed_over: tuple[datetime, datetime] | None,
    process_start: datetime,
) -> None:
    """Continue where the job was before its clock was behind."""
    job = local.definition.job
    done_until = local.progress.done_until
    until = job and processed_until(
        job, passed_over, done_until=done_until, running_since=process_start
    )
    if until and until > done_until:
        journal.advance(local, done_until=until)
        journal.unsynced.add(local.id)


def _pass_early_runs(journal: Journal, local: LocalJob, now: datetime) -> None:
    """Let the times that started early be reported when they have come."""
    done_until = local.progress.done_until
    with suppress(ScheduleError):  # logged when the job is decided
        until = min(now, next(local.times_after(done_until), now))
        if passed := [*takewhile(lambda it: it.time <= until, local.entries.after(done_until))]:
            journal.advance(local, done_until=passed[-1].time)


def move_to_now(journal: Journal, local: LocalJob, entry: Entry, now: datetime) -> Entry:
    """Give an entry that started far too early an unused time, so that its own can recur."""
    time = max(now - _SET_BACK, local.progress.sent_until) + MILLISECOND
    while local.entries.has(time):
        time += MILLISECOND
    moved = replace(entry, time=time, at=time, business_date=None, set_back_at=None)
    journal.remove(local, [entry])
    journal.add(local, [moved])
    journal.advance(local, done_until=max(time, local.progress.done_until))
    return moved
