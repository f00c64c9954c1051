# Replicated state: CONTRIBUTING.md says how to change it.
"""The record of each adopted entry. `croncord/features/discovery/DESIGN.md` explains its phases."""

from typing import Literal, Never

from msgspec.structs import replace

from croncord.domain.model import Instant, Job, Value
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse

Phase = Literal["adopting", "failed", "adopted", "releasing", "returning", "draining", "released"]
Missing = Literal["", "entry", "all"]


class Baseline(Value, frozen=True, kw_only=True):
    """The state of the host from which a job was made. None stands for unknown."""

    settings: tuple[tuple[str, str], ...] | None = None
    """The digest of each variable above the line, or directive of the timer, and of the zone."""
    similar: tuple[str, ...] | None = None
    """The IDs of the similar lines in its file; None if they are unknown or too many."""
    kept: tuple[str, ...] = ()
    """The keys of the changes that a user has accepted since."""
    is_current: bool = False
    """False for a stored adoption whose job needs `discover update`."""


class AdoptedEntry(Value, frozen=True, kw_only=True):
    """What identifies an entry on its node. The command itself is only in the job."""

    id: str
    kind: Literal["crontab", "timer"]
    file: str
    user: str = ""
    schedule: str = ""
    fingerprint: str = ""
    """Of the job that the entry was equivalent to when its adoption was requested."""
    line_digest: str = ""
    command_digest: str = ""
    siblings: tuple[str, ...] = ()
    """The other entries that had the same command then, and are therefore no conflict."""
    twins: int = 0
    """How many of them were the same line."""
    program_digest: str = ""
    relatives: int = 0
    """Unused, like `program_digest`, but a stored adoption can have both."""
    baseline: Baseline | None = None


class Adoption(Value, frozen=True, kw_only=True):
    """An entry that is adopted, or was until recently."""

    node: str
    entry: AdoptedEntry
    job_id: str
    """The ID in the entry's marker."""
    has_job: bool = True
    """False if only the marker is known, because the job was purged or is not this node's."""
    phase: Phase
    step: int = 0
    """Counts the changes of this record."""
    request: str
    requested_at: Instant
    requested_by: str
    is_canceled: bool = False
    """A release was requested before the adoption had finished."""
    is_repeated: bool = False
    """The job had already adopted the entry, which then came back."""
    is_stopped: bool = False
    """The job has no next scheduled time, and cannot be changed, until its node has reported."""
    is_unconfirmed: bool = False
    """The adoption failed because its node left, so the entry may be disabled after all."""
    restored_at: Instant | None = None
    """When the cluster was restored from a backup. The host may have moved on until then."""
    stopped_due: Instant | None = None
    """The job's `next_due` when it was stopped."""
    handed_over_at: Instant | None = None
    """The scheduled times after this belong to the current owner."""
    has_conflict: bool = False
    is_changed: bool = False
    """The conflict is that the entry has changed, not that the host runs it again."""
    missing: Missing = ""
    """With `is_changed`: whether the entry is gone without a successor, or all of its node's are."""
    problem: str = ""
    """Why the last request waits or has failed."""
    alert: str = ""
    """The text of its open alert."""

    @property
    def key(self) -> str:
        return self.job_id if self.has_job else f"{self.node}:{self.entry.id}"

    @property
    def has_returned(self) -> bool:
        return self.has_conflict and not self.is_changed

    @property
    def is_moving(self) -> bool:
        """Whether the node has yet to change its entry."""
        return self.phase in ("adopting", "releasing", "returning")

    @property
    def is_owned(self) -> bool:
        """Whether the entry belongs to the job, or may do so by now."""
        return self.is_moving or self.phase == "adopted"


ADOPTIONS = FeatureTable("adoptions", Adoption)
"""By `Adoption.key`."""


def scheduler_of(kind: str) -> str:
    return "systemd" if kind == "timer" else "cron"


def is_left_to_host(state: ClusterState, job_id: str) -> bool:
    """Whether the job's entry was released, or its adoption failed, so that the host runs it."""
    adoption = ADOPTIONS.of(state).get(job_id)
    return adoption is not None and not adoption.is_owned and not adoption.is_unconfirmed


def is_adopted_on(state: ClusterState, node: str, job_id: str) -> bool:
    """Whether the job has an entry on this node, whose release has not finished."""
    adoption = ADOPTIONS.of(state).get(job_id)
    if adoption is None or adoption.node != node:
        return False
    return adoption.is_owned or adoption.phase == "draining"


def put_rescheduled(state: ClusterState, job: Job) -> None:
    """Store a job with a recomputed `next_due`. A stopped job gets it only if it runs again."""
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is not None and adoption.is_stopped:
        due = min(filter(None, (adoption.stopped_due, job.next_due)), default=None)
        ADOPTIONS.of(state)[job.id] = replace(adoption, stopped_due=due, step=adoption.step + 1)
        job = replace(job, next_due=None)
    state.put_job(job)


def refuse_during_handover(state: ClusterState, job_id: str) -> Outcome[Never] | None:
    """Reject a change that could start a job while cron may still, or again, run its entry."""
    adoption = ADOPTIONS.of(state).get(job_id)
    if adoption is None or not adoption.is_stopped:
        return None
    return refuse("handover", f"the job is being moved to or from {adoption.node}'s own scheduler")
