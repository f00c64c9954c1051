# Replicated state: CONTRIBUTING.md says how to change it.
"""The progress of a run's `wait_for` conditions."""

import datetime as dt
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from croncord.domain.model import Instant, Value

WAITING_MAX: Final = 1000
"""Maximum runs of a job with `wait_for` that have not started. The runs of one trigger count once."""


WaitEnd = Literal["met", "released", "expired"]
FileId = tuple[int, Annotated[str, msgspec.Meta(max_length=4096)]]
"""A file's ctime in nanoseconds, and its path."""


class FoundFile(Value, frozen=True, kw_only=True):
    """The version of a file that met a condition."""

    node: str
    ctime_ns: int
    size: int | None = None


class ReceivedFile(Value, frozen=True, kw_only=True):
    path: str
    node: str
    found: FoundFile | None = None


class AwaitedDay(Value, frozen=True, kw_only=True):
    """A business date of an upstream job."""

    date: dt.date
    ends_at: Instant
    other_ends: tuple[tuple[str, Instant], ...] = ()
    """By job ID, the end of the date for the scheduled jobs further upstream with another clock."""
    is_own: bool = False
    """Whether it is the previous date of the waiting job itself."""
    is_first: bool = False
    """With `is_own`: the job had no earlier run, so the date need not have one."""

    def end_for(self, job_id: str) -> dt.datetime:
        return next((at for other, at in self.other_ends if other == job_id), self.ends_at)


class FailedRun(Value, frozen=True, kw_only=True):
    run: str = ""
    job_id: str = ""
    """Redaction removes both."""


class Evidence(NamedTuple):
    """What a complete date meets a condition with; see `Condition`."""

    run: str
    failed: FailedRun | None


class Condition(Value, frozen=True, kw_only=True):
    """One entry of the job's `wait_for`, at the same position."""

    job: str = ""
    """The upstream job's name when the run was created. Redaction removes it."""
    job_id: str = ""
    day: AwaitedDay | None = None
    file: str = ""
    """The path, with the business date once the wait has begun."""
    is_new: bool = False
    is_repeated: bool = False
    """`file` is no pattern, but the path that this run, or the one that it repeats, received."""
    met_at: Instant | None = None
    met_by: str = ""
    """The ID of the upstream run, or the path of the file."""
    found: FoundFile | None = None
    """While a repeated `new` file is awaited, the version that was received before."""
    failed: FailedRun | None = None
    """A run of the date whose work was not repeated, although the condition is met."""

    @property
    def evidence(self) -> Evidence | None:
        return Evidence(self.met_by, self.failed) if self.met_at else None

    @property
    def failure_text(self) -> str:
        if self.failed is None:
            return ""
        return f"{f'run {self.failed.run}' if self.failed.run else 'a run'} did not succeed"

    def required_ctime(self, node: str) -> int | None:
        """Return the only version that counts: another node can have its own file at that path."""
        return self.found.ctime_ns if self.found and self.found.node != node else None

    @property
    def takes_new_file(self) -> bool:
        return self.is_new and not self.is_repeated

    @property
    def text(self) -> str:
        if self.file:
            return f"file {self.file}"
        if not self.job:
            return "a job that you cannot access"
        return f"job {self.job} for {self.day.date}" if self.day else f"job {self.job}"


class Wait(Value, frozen=True, kw_only=True):
    conditions: tuple[Condition, ...]
    since: Instant | None = None
    """None until the leader has computed the dates and `until`, which need time zone data."""
    until: Instant | None = None
    end: WaitEnd | None = None
    ended_at: Instant | None = None
    released_by: str = ""
    node: str = ""
    """The node that has the files."""
    date_ends_at: Instant | None = None
    """When the run gets the next business date, unless it has its files by then."""
    is_rechecked: bool = False
    """Whether its conditions on jobs can open again until the run is claimed."""

    @property
    def files(self) -> tuple[Condition, ...]:
        return tuple(it for it in self.conditions if it.file)

    @property
    def missing_files(self) -> tuple[Condition, ...]:
        return tuple(it for it in self.files if it.met_at is None)

    @property
    def continues_work(self) -> bool:
        """Whether it is for the very files on which earlier runs or attempts have worked."""
        return any(it.is_repeated for it in self.conditions)

    @property
    def needs_launch_check(self) -> bool:
        """A run that was released or has expired starts whatever its files are."""
        return self.end == "met" and bool(self.files)

    @property
    def needs_file_checks(self) -> bool:
        """A new file is taken last, so that a wait that expires does not use one up."""
        missing = [it for it in self.conditions if it.met_at is None]
        quantifier = all if any(it.takes_new_file for it in missing) else any
        return quantifier(it.file for it in missing)

    @property
    def new_file(self) -> ReceivedFile | None:
        """The file that a repetition of the run gets in place of a new one."""
        for it in self.conditions:
            if it.is_new and (path := it.file if it.is_repeated else it.met_by):
                return ReceivedFile(path=path, node=self.node, found=it.found)
        return None

    @property
    def expiry_detail(self) -> str:
        return f"still missing: {', '.join(it.text for it in self.conditions if not it.met_at)}"

    @property
    def warning(self) -> str:
        """Why a success of the run may lack data; empty if there is no such cause."""
        causes = [f"the wait expired, {self.expiry_detail}"] if self.end == "expired" else []
        causes += [
            f"{it.text} may be incomplete: {it.failure_text}" for it in self.conditions if it.failed
        ]
        return "; ".join(causes)
