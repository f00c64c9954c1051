# Replicated state: CONTRIBUTING.md says how to change it.
"""Open failures: work that should have been done and was not. Pure.

An entry stays until the same work succeeds or a user gives it up. `Work` says what "the same"
means. The manual states these rules.
"""

import datetime as dt
import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from croncord.domain import feature_level
from croncord.domain.jobs.result import Acknowledgment, RunEntry, was_never_due
from croncord.domain.model import AHEAD, Job, JobSpec, Value
from croncord.domain.runs.gates import may_be_for_the_past
from croncord.domain.runs.placement import cleared_scopes, overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import describe_runs, state_words, status
from croncord.text.format import plural

JOB_MAX: Final = 2000
CLUSTER_MAX: Final = 20_000
"""Beyond either limit, a job's further failures are counted in one entry."""
ANY: Final = "any"
"""As `Work.values`: a later success on the same node and item closes it, whatever its inputs."""
OVERFLOW: Final = "overflow"
"""As `Work.values`: the entry that counts the failures beyond a limit. No success closes it."""
_PARAMETERS_SHOWN: Final = 5
_VALUE_CHARACTERS: Final = 80


class Work(Value, frozen=True, kw_only=True):
    """What a run had to do. Each field is empty where it makes no difference."""

    node: str = ""
    item: str = ""
    values: str = ""
    """A digest of the inputs that differ from the job's defaults."""
    parameters: tuple[str, ...] = ()
    """The first of those inputs, for display."""
    files: tuple[str, ...] = ()
    date: dt.date | None = None
    time: dt.datetime | None = None
    """The scheduled time of a backfill run: an hourly job has 24 for one date."""

    @property
    def key(self) -> str:
        """The same for the same work. Related work has a common prefix."""
        return f"{self.date_key}{self.time.isoformat() if self.time else ''}/"

    @property
    def date_key(self) -> str:
        return f"{self.item_key}{self.values}/{_digest(self.files)}/{self.date or ''}/"

    @property
    def item_key(self) -> str:
        return f"{self.node}/{'#' if self.item else ''}{_digest(self.item)}/"

    @property
    def has_inputs(self) -> bool:
        """Whether the job's next plain run will do something else."""
        return self.values not in ("", ANY) or bool(self.files or self.time)

    @property
    def text(self) -> str:
        """For example "business date 2027-01-31, REGION=eu". Without the node."""
        parts = [f"business date {self.date}"] if self.date else []
        parts += [f"item {self.item}"] if self.item else []
        parts += [f"file {path}" for path in self.files]
        return ", ".join([*parts, *self.parameters])


class Silence(Value, frozen=True, kw_only=True):
    """A node that may still report the runs of an autonomous job."""

    node: str
    since: dt.datetime


class OpenFailure(Value, frozen=True, kw_only=True):
    """One piece of work that is still owed, however often it has failed."""

    job_id: str
    work: Work
    run: RunEntry
    """The failed run that a rerun repeats: that for the latest due time."""
    business_date: dt.date | None = None
    last_due: dt.datetime | None = None
    """The latest due time of its runs. A run for a given date is due when requested, so it has none."""
    group: str = ""
    backfill: str = ""
    """As `backfill_key` names it."""
    count: int = 1
    since: dt.datetime
    """When the work first failed."""
    before_loss: RunEntry | None = None
    """The run that a lost one has replaced, in case the node returns."""
    acknowledgment: Acknowledgment | None = None
    cause: str = ""
    """The `failure_digest` of its run; empty if unknown."""
    has_recurred: bool = False
    """Whether the work has failed again since a user last acknowledged it."""
    silence: Silence | None = None
    """Only a report closes such an entry. It hides no real failure of the same work."""
    listed_at: Annotated[dt.datetime | None, feature_level.since(8)] = None
    """When the newest group was created that had the item on its list, but nothing to do for it."""

    @property
    def is_waived(self) -> bool:
        """Whether a user has acknowledged this very run, so that nothing waits for its work."""
        known = self.acknowledgment
        return known is not None and not (self.has_recurred or known.only_silences)

    @property
    def key(self) -> str:
        """Steps on several paths of one workflow run have other inputs, so each lane has an entry."""
        lane = "?" if self.silence else self.run.lane
        return f"{self.job_id}/{self.work.key}{'' if self.is_overflow else lane}"

    @property
    def slot(self) -> tuple[str, ...]:
        """The same for a run and its reruns, whatever their inputs."""
        return self.job_id, self.run.flow, self.run.lane, self.work.node, self.work.item

    @property
    def failed_at(self) -> dt.datetime:
        return max(self.run.decided_at, self.run.finished_at or self.run.decided_at)

    @property
    def is_overflow(self) -> bool:
        return self.work.values == OVERFLOW


def work_of(run: Run, job: Job, *, defined: JobSpec, is_awaited: bool) -> Work:
    """Return what a run had to do. `defined` is the job's definition when the run was created."""
    node = overlap_scope(job.spec.target, run.target)
    if job.spec.recovery == "any_success":
        return Work(node=node, item=run.item, values=ANY)
    is_backfill = bool(run.backfill) or run.inherited.is_backfill
    is_dated = is_backfill or run.is_date_given or is_awaited or _processes_dates(job.spec)
    inputs, shown = _inputs(run, defined)
    return Work(
        node=node,
        item=run.item,
        values=_digest(inputs),
        parameters=tuple(shown[:_PARAMETERS_SHOWN]),
        files=_files(run),
        date=run.business_date if is_dated else None,
        time=run.nominal_time if is_backfill else None,
    )


def _processes_dates(spec: JobSpec) -> bool:
    waits_for_dates = any(it.job or "{date" in it.file for it in spec.wait_for)
    return spec.recovery == "same_date" or waits_for_dates


def _inputs(run: Run, defined: JobSpec) -> tuple[list[str], list[str]]:
    """Return the given inputs as they are compared, and as they are shown."""
    defaults = defined.default_parameter_values()
    inputs = []
    shown = []
    for name, value in sorted(run.environment.items()):
        if defaults.get(name) != value:
            inputs.append(f"{name}={value}")
            # An undeclared variable may hold a secret.
            shown.append(f"{name}={value[:_VALUE_CHARACTERS]}" if name in defaults else f"{name}=…")
    # Secrets are encrypted with a new nonce each time, so only their names can be compared.
    inputs += sorted(secret.name for secret in run.secrets)
    if run.given is not None:
        uploads = [f"{name}={file}" for name, file in sorted(run.given.names.items())]
        inputs, shown = inputs + uploads, shown + uploads
    return inputs, shown


def values_digest(values: Mapping[str, str], spec: JobSpec) -> str:
    """Return the `Work.values` of a run that gets these values for the parameters that it has."""
    defaults = spec.default_parameter_values()
    changed = sorted(it for it in values.items() if defaults.get(it[0], it[1]) != it[1])
    return _digest([f"{name}={value}" for name, value in changed])


def _files(run: Run) -> tuple[str, ...]:
    """Return the awaited files that the next run would not get anyway."""
    if run.wait is None or run.returns_file:
        return ()
    varying = (it for it in run.wait.files if it.is_new or it.is_repeated or "*" in it.file)
    return tuple(filter(None, (it.file if it.is_repeated else it.met_by for it in varying)))


def _digest(value: str | Iterable[str]) -> str:
    if not value:
        return ""
    return hashlib.blake2b(msgspec.msgpack.encode(value), digest_size=10).hexdigest()


def is_owed(run: Run, work: Work, *, is_reported: bool) -> bool:
    """Whether a finished run opens a failure. `is_reported`: dropping it is cause for an alert."""
    rule = status(run).owed
    if rule in ("never", "still") or was_never_due(run):
        return False
    if rule == "always":
        return True
    has_inputs = work.has_inputs or run.is_date_given
    if rule == "if_lost":  # an overlap now and then loses nothing: the next run does the work
        return has_inputs or is_reported
    # A pause is meant to stop scheduled runs, but not to discard what someone has asked for.
    is_repair = run.inherited.generation > 0  # a rerun, or a step that follows one
    is_requested = bool(run.by or run.inherited.request)
    return is_repair or (has_inputs and is_requested)


def covered_keys(run: Run, work: Work, spec: JobSpec) -> set[str]:
    """Return the keys of the work that a success may have done, if `stands_in` agrees."""
    day = run.business_date
    return {
        it.key
        for node in cleared_scopes(spec, run.target)
        for it in (
            Work(node=node, item=work.item, values=ANY),
            *(
                replace(work, node=node, files=files, date=date, time=time)
                for files in {work.files, ()}  # a run whose wait expired had no file
                for date, time in ((None, None), (day, None), (day, run.nominal_time))
            ),
        )
    }


def stands_in(run: Run, failure: OpenFailure, job: Job, at: dt.datetime) -> bool:
    """Whether a success is late enough to close a failure of the same work. Reruns always are."""
    failed = failure.run
    work = failure.work
    if failed.flow == run.flow_id:
        # Another path or another member of the same workflow run had other inputs.
        is_other_member = bool(run.group) and failure.group == run.group
        return failed.lane in ("", run.inherited.lane) and not is_other_member
    if failed.nominal_time > at + AHEAD:  # the clock was set back
        return True
    if job.spec.recovery == "any_success" or work.values == ANY:
        return run.nominal_time >= failed.nominal_time or _was_blocker(run, failed)
    if is_for_earlier_date(run, failure.business_date):
        return False
    due: dt.datetime | None = failed.nominal_time
    if work.date is not None:
        due = None if run.is_date_given else failure.last_due
    return due is None or run.nominal_time >= due or _was_blocker(run, failed)


def _was_blocker(run: Run, failed: RunEntry) -> bool:
    """Whether the run may be the active one because of which the other was dropped."""
    return status(failed).job == "dropped" and not may_be_for_the_past(run)


def is_for_earlier_date(run: Run, day: dt.date | None) -> bool:
    return day is not None and run.business_date is not None and run.business_date < day


def with_failure(known: OpenFailure, new: OpenFailure, at: dt.datetime) -> OpenFailure:
    """Return an entry after its work has failed again."""
    kept = known.acknowledgment if _stays_acknowledged(known, new) else None
    return replace(_merged(known, new, at), acknowledgment=kept, has_recurred=kept is not None)


def _stays_acknowledged(known: OpenFailure, new: OpenFailure) -> bool:
    if known.acknowledgment is not None and known.acknowledgment.any_error:
        return True
    is_same = bool(new.cause) and (new.cause, new.work) == (known.cause, known.work)
    return is_same and not known.is_overflow


def _merged(known: OpenFailure, new: OpenFailure, at: dt.datetime) -> OpenFailure:
    due_times = (it for it in (known.last_due, new.last_due) if it is not None and it <= at + AHEAD)
    last_due = max(due_times, default=new.last_due)
    # In the first two cases, the success that closes the cause also closes the dropped runs.
    if _is_cause(new, known):  # a slow run fails after the next one was skipped for it
        return _showing_new(known, new, new.last_due or last_due)
    if _is_cause(known, new) and known.acknowledgment is None:  # the reverse order
        return _showing_known(known, new, known.last_due or last_due)
    if new.run.nominal_time < known.run.nominal_time <= at + AHEAD:  # an earlier run ends last
        return _showing_known(known, new, last_due)
    return _showing_new(known, new, last_due)


def _showing_known(
    known: OpenFailure, new: OpenFailure, last_due: dt.datetime | None
) -> OpenFailure:
    earlier = known.before_loss
    is_next = earlier is None or earlier.nominal_time <= new.run.nominal_time
    if status(known.run).broke == "unknown" and is_next:
        known = replace(known, before_loss=new.run)  # it is left if the lost run reconnects
    return replace(known, count=_count(known, new), last_due=last_due)


def _showing_new(known: OpenFailure, new: OpenFailure, last_due: dt.datetime | None) -> OpenFailure:
    may_reconnect = status(new.run).broke == "unknown" and new.run.id != known.run.id
    # A failed rerun of the scheduled run leaves the entry with the backfill of that time.
    is_same_time = new.run.nominal_time == known.run.nominal_time
    return replace(
        new,
        work=known.work,
        last_due=last_due,
        backfill=new.backfill or (known.backfill if is_same_time else ""),
        count=_count(known, new),
        since=min(known.since, new.since),
        before_loss=known.run if may_reconnect else None,
    )


def _count(known: OpenFailure, new: OpenFailure) -> int:
    is_correction = new.run.id == known.run.id  # a node reports how its lost run ended
    return known.count if is_correction else known.count + 1


def _is_cause(failed: OpenFailure, dropped: OpenFailure) -> bool:
    """Whether the entry shows the first, because a dropped run would hide what went wrong."""
    # A rerun repeats the entry's run, which would not do the work of a later date.
    if failed.business_date != dropped.business_date:
        return False
    return status(failed.run).job == "failure" and status(dropped.run).job == "dropped"


def worst_failure(failures: Iterable[OpenFailure]) -> OpenFailure:
    """Return the newest of those with the worst state."""
    return max(failures, key=lambda it: (-status(it.run).rank, it.run.order, it.run.id))


def describe_failures(failures: Collection[OpenFailure]) -> str:
    """For example "failed on 1 of 4 nodes", or "failed for 3 files". Quotes no input."""
    silences = [it.silence for it in failures if it.silence]
    if not silences:
        return _describe_results(failures)
    first, *more = sorted({it.node for it in silences})
    nodes = f"{first} and {plural(len(more), 'other node')} have" if more else f"{first} has"
    since = min(it.since for it in silences).astimezone(dt.UTC)
    others = [it for it in failures if not it.silence]
    start = f"{_describe_results(others)};" if others else "has no result:"
    return f"{start} {nodes} not reported this job since {since:%F %H:%M} UTC and may still run it"


def _describe_results(failures: Collection[OpenFailure]) -> str:
    runs = [it.run for it in failures]
    works = [it.work for it in failures]
    nodes = {it.node for it in works} - {""}
    if len(nodes) == len(works):
        return describe_runs(runs)
    worst = worst_failure(failures).run
    words = state_words(worst.state, worst.reason)
    if len(works) == 1:
        return words
    if others := sum(it.state is not worst.state for it in runs):
        return f"{words} in {plural(len(runs) - others, 'run')}, and {others} more not done"
    for noun, values in (
        ("item", {it.item for it in works}),
        ("file", {it.files for it in works}),
        ("date", {it.date for it in works}),
    ):
        if len(values) == len(works) and all(values):
            return f"{words} for {len(works)} {noun}s"
    return f"{words} in {len(runs)} runs"
