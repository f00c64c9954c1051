"""API operations for the cron jobs and timers of the nodes."""

from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.model import Label, Value
from croncord.operations import Input, Operation, ReadInput, Time, View

IDS_MAX: Final = 1000
Ids = Annotated[
    tuple[Annotated[str, msgspec.Meta(max_length=160)], ...], msgspec.Meta(max_length=IDS_MAX)
]
EntryState = Literal["unmanaged", "adopting", "adopted", "releasing", "conflict", "unsupported"]
LastResult = Literal["failed", "unknown", "nothing", "running", "succeeded"]


class DiscoveredEntry(View, frozen=True, kw_only=True):
    """A crontab line, a systemd timer, or a `script` in `/etc/anacrontab`, `/etc/cron.daily` or the like."""

    id: str
    """It stays the same if the line moves in its file, and if it is adopted."""
    node: str
    kind: Literal["crontab", "timer", "script"]
    file: str
    line: int | None
    user: str
    schedule: str
    timezone: str
    command: str
    """Text that looks like a credential is masked."""
    next_run: Time | None
    state: EntryState
    reason: str
    """Why it is unsupported or in conflict, or why its last adoption or release waits or failed."""
    job: str | None
    """The job that has adopted it, or that was imported from it."""
    package: str | None
    """The package that installed it."""
    group: str
    """Equal for the same entry on different nodes."""
    can_adopt: bool
    can_release: bool
    last_start: Time | None = None
    """When the host last started it. The runs of an adopted line are those of its job."""
    last_result: LastResult | None = None
    """`unknown` under cron and anacron, which record none. `nothing` means a false condition."""
    last_note: str = ""
    """Why `last_start` is missing or inexact."""
    idle: str = ""
    """Why it does nothing on its host, although it is started."""


class DiscoveredNode(View, frozen=True, kw_only=True):
    """Whether a node's entries are known. Only with the status `ok` are they complete."""

    node: str
    status: Literal["ok", "partial", "off", "down", "unreachable"]
    problems: list[str]
    """What is missing, and why."""
    read_only: str
    """Why none of its entries can be adopted or released; empty if they can."""
    read_at: Time | None


class DiscoveredEntries(View, frozen=True, kw_only=True):
    """The entries that match the filters, by node and file."""

    items: list[DiscoveredEntry]
    nodes: list[DiscoveredNode]
    hidden: int
    """The number of matching entries that `system=true` would add."""
    hidden_failed: int = 0
    """How many of those failed in their last run."""


class DiscoveryQuery(ReadInput, frozen=True, kw_only=True):
    node: Annotated[str, msgspec.Meta(description="only the entries of this node")] = ""
    user: Annotated[str, msgspec.Meta(description="only the entries of this Unix user")] = ""
    q: Annotated[
        str,
        msgspec.Meta(
            max_length=500, description="words in the node, user, file, command or job name"
        ),
    ] = ""
    state: Annotated[
        EntryState | Literal[""], msgspec.Meta(description="only the entries in this state")
    ] = ""
    system: Annotated[bool, msgspec.Meta(description="include the entries of packages")] = False
    refresh: Annotated[
        bool,
        msgspec.Meta(description="ask the nodes again, even if they replied in the last minute"),
    ] = False


class AdoptionRequest(Value, frozen=True, kw_only=True):
    """The entries to adopt. Give either `ids` or `node`."""

    ids: Ids = ()
    node: str = ""
    """All entries of this node, except those of packages."""
    tags: Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)] = ()
    """Added to each new job."""
    versions: dict[str, str] = msgspec.field(default_factory=dict)
    """The `version` of each entry in a preview, by ID. An entry that differs now is refused."""
    accept: Annotated[tuple[Label, ...], msgspec.Meta(max_length=100)] = ()
    """The kinds of differences to accept. An entry with a difference of another kind is refused."""
    dry_run: bool = False


class ReleaseRequest(Value, frozen=True, kw_only=True):
    """The entries to release. Give one of `ids`, `job` and `node`."""

    ids: Ids = ()
    job: str = ""
    """The entry that this job has adopted."""
    node: str = ""
    """All adopted entries of this node."""
    dry_run: bool = False


class ChangedJobs(Value, frozen=True, kw_only=True):
    """Adopted jobs whose entries have changed on their hosts."""

    jobs: Ids = ()
    """Their names."""
    versions: dict[str, str] = msgspec.field(default_factory=dict)
    """The `version` of each entry in a preview, by ID. An entry that differs now is refused."""
    dry_run: bool = False


class UpdateRequest(ChangedJobs, frozen=True, kw_only=True):
    """The adopted jobs to update. Give either `jobs` or `all`."""

    all: bool = False
    """The jobs with a reported change, and those that an earlier release adopted."""
    entry: Annotated[str, msgspec.Meta(max_length=160)] = ""
    """For a single job, the ID of the line that it takes over. The default is the most similar."""
    accept: Annotated[tuple[Label, ...], msgspec.Meta(max_length=100)] = ()
    """The kinds of differences to accept, as in an adoption."""


class OutdatedJobs(View, frozen=True, kw_only=True):
    """The jobs that an earlier release adopted, and that need an update."""

    items: list[str]
    not_autonomous: list[str]
    """The adopted jobs that could be autonomous, but are not."""
    unconfirmed_code: list[str] = msgspec.field(default_factory=list)
    """The adopted jobs with a script or variables by an author who could not choose their user."""


class PlannedDifference(View, frozen=True, kw_only=True):
    """A way in which a job would differ from its entry, and which can break it."""

    kind: str
    """The word for `accept`."""
    text: str
    """Any lines after the first quote what the job would run."""


class PlannedMove(View, frozen=True, kw_only=True):
    """What a request does with one entry."""

    id: str
    node: str
    file: str
    user: str
    schedule: str
    command: str
    result: Literal["ready", "started", "unchanged", "refused"]
    """`ready` is for a dry run. `unchanged`: the entry is, or is becoming, what was requested."""
    reason: str
    """Why it is refused or unchanged."""
    job: str | None
    change: Literal["create", "update", "unchanged"] | None
    """What an adoption does with the job's definition."""
    version: str
    notes: list[str]
    warnings: list[str]
    """Risks to consider before confirming."""
    differences: list[PlannedDifference] = msgspec.field(default_factory=list)
    """If a refused entry has any, accepting them makes it ready."""
    host_changes: list[str] = msgspec.field(default_factory=list)
    """How the entry has changed since its job was adopted or updated."""

    @property
    def kinds(self) -> set[str]:
        return {it.kind for it in self.differences}

    @property
    def is_unconfirmed(self) -> bool:
        return self.result == "refused" and bool(self.differences)


class PlannedMoves(View, frozen=True, kw_only=True):
    """The preview or the start of an adoption or a release."""

    request: str | None
    """The ID with which to follow the progress; null if nothing was started."""
    items: list[PlannedMove]


class MoveStatus(View, frozen=True, kw_only=True):
    """The progress of one entry."""

    id: str
    node: str
    file: str
    schedule: str
    job: str | None
    status: Literal["adopting", "releasing", "adopted", "released", "failed"]
    reason: str
    """Why it waits or has failed. After a failure, the entry has the same owner as before."""
    handed_over_at: Time | None
    """The scheduled times after this belong to the new owner."""


class MoveProgress(View, frozen=True, kw_only=True):
    """The entries of a request, except those that a later request has moved again."""

    is_finished: bool
    items: list[MoveStatus]


class EntryAdoption(Input, frozen=True, kw_only=True):
    body: AdoptionRequest


class EntryRelease(Input, frozen=True, kw_only=True):
    body: ReleaseRequest


class JobsUpdate(Input, frozen=True, kw_only=True):
    body: UpdateRequest


class ChangeResponse(Input, frozen=True, kw_only=True):
    body: ChangedJobs


class MoveRef(ReadInput, frozen=True, kw_only=True):
    request: Annotated[str, msgspec.Meta(description="the `request` of an adoption or a release")]


LIST_DISCOVERED = Operation(
    "GET /api/v1/discovered",
    DiscoveryQuery,
    DiscoveredEntries,
    "List the cron jobs and systemd timers of all nodes",
    role="admin",
    work_seconds=15,
)
ADOPT_ENTRIES = Operation(
    "POST /api/v1/discovered:adopt",
    EntryAdoption,
    PlannedMoves,
    "Start moving cron jobs and timers to CronCord. Set `dry_run` for a preview",
    role="admin",
    work_seconds=120,
)
RELEASE_ENTRIES = Operation(
    "POST /api/v1/discovered:release",
    EntryRelease,
    PlannedMoves,
    "Start moving adopted entries back to cron or systemd. Set `dry_run` for a preview",
    role="admin",
    work_seconds=30,
)
UPDATE_ADOPTED_JOBS = Operation(
    "POST /api/v1/discovered:update",
    JobsUpdate,
    PlannedMoves,
    "Make adopted jobs follow their entries. Set `dry_run` for a preview",
    role="admin",
    work_seconds=120,
)
KEEP_ADOPTED_JOBS = Operation(
    "POST /api/v1/discovered:keep",
    ChangeResponse,
    PlannedMoves,
    "Keep adopted jobs as they are, although their entries have changed",
    role="admin",
    work_seconds=30,
)
PAUSE_ADOPTED_JOBS = Operation(
    "POST /api/v1/discovered:pause",
    ChangeResponse,
    PlannedMoves,
    "Pause adopted jobs whose entries have changed",
    role="admin",
    work_seconds=30,
)
LIST_OUTDATED_JOBS = Operation(
    "GET /api/v1/discovered/outdated",
    ReadInput,
    OutdatedJobs,
    "List the adopted jobs that need an update after an upgrade",
    role="admin",
)
GET_MOVE_PROGRESS = Operation(
    "GET /api/v1/discovered/requests/{request}",
    MoveRef,
    MoveProgress,
    "Get the progress of an adoption or a release",
    role="admin",
)
