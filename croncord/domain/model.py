# Replicated state: CONTRIBUTING.md says how to change it.
"""The values that the cluster agrees on: jobs, runs, nodes. Frozen; changed by replacement.

The field names are those of the API; msgspec checks types and refuses unknown fields. Rules that a
type cannot say (a schedule that parses, a zone that exists) are in `croncord.domain.jobs.validation`.
Instants are aware UTC with millisecond resolution.
"""

import hashlib
from collections.abc import Iterable
from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.notifications.model import Notify

SCRIPT_BYTES_MAX = 1024 * 1024
MEGABYTE = 1024 * 1024
_NAMED = 3

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=r"^[^/\x00-\x1f\x7f]+$")]
Text = Annotated[str, msgspec.Meta(max_length=4000)]
Label = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=r"^[^\x00-\x1f\x7f]+$")]
Variable = Annotated[str, msgspec.Meta(max_length=128, pattern=r"^[A-Za-z_][A-Za-z0-9_]*$")]
LOCK_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9_.-]*(:[1-9][0-9]{0,3})?$"
Lock = Annotated[str, msgspec.Meta(max_length=128, pattern=LOCK_PATTERN)]
"""`name` for one run at a time, `name:3` for three; see `croncord.domain.jobs.locks`."""
UMASK_PATTERN = r"^0?[0-7]{3}$"
Umask = Annotated[str, msgspec.Meta(max_length=4, pattern=UMASK_PATTERN)]
IONICE_PATTERN = r"^(none|idle|best-effort:[0-7])$"
IoPriority = Annotated[str, msgspec.Meta(max_length=13, pattern=IONICE_PATTERN)]
Choice = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
Expression = Annotated[str, msgspec.Meta(min_length=1, max_length=256)]
Instant = Annotated[datetime, msgspec.Meta(tz=True)]
"""A point in time; one without an offset from UTC is refused when it is decoded."""
SECONDS_MAX: Final = 366 * 86400
"""The longest wait, window or time to run that a job may ask for. Older releases cannot read more."""
Seconds = Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX)]
PositiveSeconds = Annotated[int, msgspec.Meta(ge=1, le=SECONDS_MAX)]

Strategy = Literal["least_loaded", "spread", "hash", "random"]
Overlap = Literal["skip", "queue_one", "queue_all", "replace", "allow"]
Delivery = Literal["at_most_once", "at_least_once"]
DstPolicy = Literal["cron", "once", "skip", "every"]
NodeRole = Literal["auto", "voter", "observer", "worker"]
LogLevel = Literal["debug", "info", "warning", "error"]


# gc=False: none can be part of a circle, and a look at all of a large table held a node up for 0.2 s.
class Value(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    """Base of all agreed values: immutable, named arguments only, unknown fields refused.

    What is as usual is left out of their bytes, so that a release without a new field can read them
    until somebody uses it. `croncord.domain.fields.write_fields` gives all fields.
    """


class Target(Value, frozen=True, kw_only=True):
    """The nodes that may run a job, and the strategy for choosing among them."""

    labels: dict[Label, Label] = {}
    nodes: tuple[Name, ...] = ()
    strategy: Strategy = "least_loaded"
    every_node: bool = False
    on_join: bool = False
    """Also run once on each matching node when it joins the cluster."""
    on_boot: Annotated[bool, since(2)] = False
    """Also run once on each matching node when its machine has started."""


class Misfire(Value, frozen=True, kw_only=True):
    """The misfire policy: how to catch up on runs that could not start on time."""

    policy: Literal["skip", "run_once", "run_all"] = "run_once"
    window_seconds: Seconds = 3600
    max_runs: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    """With `run_all`, how many of the newest ticks are caught up; None for all in the window."""
    per_minute: Annotated[int, msgspec.Meta(ge=1, le=600)] | None = None
    """How many of those start in a minute; None for all at once."""


class Retries(Value, frozen=True, kw_only=True):
    """The retry policy: how many times a failed run is retried, and the delay between attempts."""

    count: Annotated[int, msgspec.Meta(ge=0, le=100)] = 0
    delay_seconds: Seconds = 10
    backoff: Annotated[float, msgspec.Meta(ge=1, le=10)] = 1.0
    max_delay_seconds: Seconds = 3600
    other_node: bool = False


class Limits(Value, frozen=True, kw_only=True):
    """Resource limits for one run."""

    log_bytes: Annotated[int, msgspec.Meta(ge=1024, le=1024 * MEGABYTE)] = 16 * MEGABYTE
    on_limit: Literal["truncate", "kill"] = "truncate"
    """At `log_bytes`: keep the first and the last half of it, or end the run."""
    files_bytes: Annotated[Annotated[int, msgspec.Meta(ge=0, le=1024 * MEGABYTE)], since(2)] = (
        100 * MEGABYTE
    )
    """Of what the run leaves in `$CRONCORD_FILES`, all files together."""
    memory_bytes: Annotated[int, msgspec.Meta(ge=MEGABYTE, le=2**50)] | None = None
    """Of the whole tree; None for no limit."""
    processes: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)] | None = None
    """Processes and threads of the whole tree."""
    open_files: Annotated[int, msgspec.Meta(ge=16, le=1_000_000)] | None = None
    """Of each process."""
    cpu_percent: Annotated[int, msgspec.Meta(ge=1, le=100_000)] | None = None
    """Processor time of the whole tree, 100 for one whole processor. Only a node that may use
    control groups can hold it: others are not given the run."""


AfterMode = Literal["any", "all"]
Approver = Literal["none", "operator", "admin"]


class Dependency(Value, frozen=True, kw_only=True):
    """A workflow dependency: an upstream job, and the result that triggers this job."""

    job: Name
    on: Literal["success", "failure", "always"] = "success"


class Parameter(Value, frozen=True, kw_only=True):
    """A parameter that is set when a run starts. The script gets it as an environment variable."""

    name: Variable
    title: Annotated[str, msgspec.Meta(max_length=200)] = ""
    """What it is called on the form; its name when empty."""
    kind: Literal["text", "number", "choice", "boolean", "date", "secret", "file"] = "text"
    default: Annotated[str, msgspec.Meta(max_length=1000)] = ""
    """What it has when nobody is asked or says anything."""
    choices: Annotated[tuple[Choice, ...], msgspec.Meta(max_length=100)] = ()
    pattern: Annotated[str, msgspec.Meta(max_length=500)] = ""
    """A regular expression that the whole text has to match."""
    required: bool = False
    by_schedule: Annotated[dict[str, str], msgspec.Meta(max_length=50)] = {}
    """Other values than the default for runs of some of the job's schedules, by their expression."""

    @property
    def usual_value(self) -> str:
        """What the script gets when nobody said anything."""
        return self.default or ("false" if self.kind == "boolean" else "")


PERIODS_MAX = 5000
DATE_PATTERN = r"^(\d{4}-)?\d\d-\d\d(/\d{4}-\d\d-\d\d)?$"
TIMES_PATTERN = r"^(([01]\d|2[0-3]):[0-5]\d)-(([01]\d|2[0-3]):[0-5]\d|24:00)$"
DateText = Annotated[str, msgspec.Meta(max_length=21, pattern=DATE_PATTERN)]
"""`2026-12-25`, a yearly `12-25`, or a range with both its ends `2026-12-24/2026-12-26`."""
TimesText = Annotated[str, msgspec.Meta(max_length=11, pattern=TIMES_PATTERN)]
"""`09:00-17:00`, the end not included; `22:00-02:00` goes on into the next day."""


class Period(Value, frozen=True, kw_only=True):
    """A time range with a start and an end."""

    start: datetime
    end: datetime


class CalendarSpec(Value, frozen=True, kw_only=True):
    """A calendar: a named set of dates and times that allows or blocks scheduled runs."""

    name: Name
    kind: Literal["blackout", "allowed"] = "blackout"
    description: Text = ""
    timezone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"
    dates: Annotated[tuple[DateText, ...], msgspec.Meta(max_length=2000)] = ()
    weekdays: tuple[Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"], ...] = ()
    times: Annotated[tuple[TimesText, ...], msgspec.Meta(max_length=50)] = ()
    periods: Annotated[tuple[Period, ...], msgspec.Meta(max_length=PERIODS_MAX)] = ()


class CalendarSource(Value, frozen=True, kw_only=True):
    """The address from which a calendar's periods are read again each hour."""

    shown: str
    """What people may see of it: its host, not its path, which may be a secret."""
    sealed: bytes
    key_id: str
    read_at: datetime
    """When it was last read; the periods are of then."""
    next_at: datetime
    """When it is read next."""
    failures: int = 0
    """How many times in a row it could not be read."""
    error: str = ""
    """Why it could not."""


class Calendar(Value, frozen=True, kw_only=True):
    """A calendar as the cluster holds it."""

    spec: CalendarSpec
    updated_at: datetime
    updated_by: str
    source: Annotated[CalendarSource | None, since(2)] = None


class Retention(Value, frozen=True, kw_only=True):
    """How much run history to keep for a job. A null field uses the cluster's default."""

    runs: Annotated[int, msgspec.Meta(ge=1, le=10_000_000)] | None = None
    """How many of the newest; ticks that never started are counted by themselves."""
    failures: Annotated[Annotated[int, msgspec.Meta(ge=0, le=10_000_000)] | None, since(2)] = None
    """How many of the newest that failed, also when newer runs fill `runs`."""
    days: Annotated[int, msgspec.Meta(ge=1, le=36_500)] | None = None
    bytes: Annotated[int, msgspec.Meta(ge=1024, le=2**50)] | None = None
    """Of output, all runs together; one run alone cannot have more either."""


class Origin(Value, frozen=True, kw_only=True):
    """The source of an imported job. A later import uses it to update the same job."""

    crontab: Text = ""
    """`/etc/cron.d/php on web1`; empty for a job that came from none."""
    line: Text = ""
    """The line of the crontab, or what the other scheduler calls the job."""
    imported: dict[Label, Label] = {}
    """A digest of each field as it was imported: who has another one was changed here since."""


class JobSpec(Value, frozen=True, kw_only=True):
    """The definition of a job."""

    name: Name
    script: str
    schedule: tuple[Expression, ...] = ("@manual",)
    description: Text = ""
    owner: Annotated[str, msgspec.Meta(max_length=128)] = ""
    tags: Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)] = ()
    timezone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"
    dst: DstPolicy = "cron"
    start_at: datetime | None = None
    end_at: datetime | None = None
    jitter_seconds: Annotated[int, msgspec.Meta(ge=0, le=86400)] = 0
    working_directory: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    user: Annotated[str, msgspec.Meta(max_length=64)] = ""
    environment: dict[Variable, Annotated[str, msgspec.Meta(max_length=32768)]] = {}
    target: Target = Target()
    overlap: Overlap = "skip"
    misfire: Misfire = Misfire()
    delivery: Delivery = "at_most_once"
    timeout_seconds: PositiveSeconds | None = None
    kill_grace_seconds: Annotated[int, msgspec.Meta(ge=0, le=3600)] = 10
    retries: Retries = Retries()
    limits: Limits = Limits()
    umask: Umask = "022"
    nice: Annotated[int, msgspec.Meta(ge=-20, le=19)] = 0
    ionice: IoPriority = "none"
    paused: bool = False
    pause_after_failures: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    """Pause after so many runs in a row that did not succeed, when their retries failed too."""
    after: Annotated[tuple[Dependency, ...], msgspec.Meta(max_length=20)] = ()
    after_mode: Annotated[AfterMode, since(2)] = "any"
    """Whether each of them starts a run, or all together one; see `croncord.state.dependents`."""
    retention: Retention = Retention()
    calendars: Annotated[tuple[Name, ...], msgspec.Meta(max_length=20)] = ()
    """Calendars whose times decide which ticks of the schedule run."""
    locks: Annotated[tuple[Lock, ...], msgspec.Meta(max_length=20)] = ()
    """What a run holds while it is in hand; shared by all jobs that name it."""
    secrets: Annotated[tuple[Variable, ...], msgspec.Meta(max_length=50)] = ()
    """Names of secrets that its runs find as variables of that name."""
    notify: Notify = Notify()
    expect_within_seconds: PositiveSeconds | None = None
    """Without a success for so long, somebody is told that it is late. Times in which its schedule and
    calendars let nothing run do not count."""
    must_end_by: Annotated[str, msgspec.Meta(max_length=64), since(2)] = ""
    """`06:30` on the clock of the job's zone, or `2h` after a run was due; see `croncord.domain.notifications.sla_deadline`."""
    origin: Annotated[Origin, since(2)] = Origin()
    parameters: Annotated[
        Annotated[tuple[Parameter, ...], msgspec.Meta(max_length=30)], since(2)
    ] = ()
    """What is asked for when somebody starts it; its other runs take the defaults."""
    approver: Annotated[Approver, since(2)] = "none"
    """Who has to approve a run that somebody else started by hand; see `croncord.state.approvals_apply`."""
    approve_in_workflow: Annotated[bool, since(4)] = False
    """Whether `approver` applies in every workflow run, even a scheduled or already approved one."""

    def usual_values(self) -> dict[str, str]:
        """Return the parameters as its runs have them that nobody is asked about."""
        return {
            it.name: it.usual_value for it in self.parameters if it.kind not in ("secret", "file")
        }


class SetBack(Value, frozen=True, kw_only=True):
    """The clock was set back behind ticks that a job had been given already. They come again."""

    at: datetime
    until: datetime
    """The newest of those ticks."""
    done: tuple[datetime, ...] = ()
    """Those that had run shortly before, and do not come again."""


class JobRights(Value, frozen=True, kw_only=True):
    """What a job is denied because of the permissions of the users who saved it."""

    needs_own_user: bool = False
    """Nodes refuse to run it as root or as the daemon's user."""
    foreign_tags: tuple[str, ...] = ()
    """Tags added by a user who has no grant for them. They give no secrets and no reserved nodes."""
    suspended: tuple[str, ...] = ()
    """Names of upstream jobs that no longer start this job or pass anything to it."""


class Job(Value, frozen=True, kw_only=True):
    """A job as the cluster holds it: the spec plus what the cluster adds."""

    id: str
    version: int
    spec: JobSpec
    created_at: datetime
    updated_at: datetime
    updated_by: str
    anchor: datetime
    """`@every` counts from here; kept over edits that leave the schedule alone."""
    next_due: datetime | None
    """Nominal time of the next tick to decide; None when the schedule has ended."""
    decided_until: datetime | None = None
    """Nominal time of the newest tick that was decided; a new schedule begins after it."""
    failures: int = 0
    """Runs in a row that did not succeed."""
    paused_at: datetime | None = None
    paused_by: str = ""
    """Who paused it; `cluster` when `pause_after_failures` did."""
    set_back: Annotated[SetBack | None, since(2)] = None
    """The last time that the clock was set back behind its ticks."""
    rights: Annotated[JobRights, since(4)] = JobRights()

    @property
    def trusted_tags(self) -> tuple[str, ...]:
        """The tags that give the job access to secrets and reserved nodes."""
        return tuple(tag for tag in self.spec.tags if tag not in self.rights.foreign_tags)

    @property
    def name(self) -> str:
        """The job's name."""
        return self.spec.name


class Node(Value, frozen=True, kw_only=True):
    """A member of the cluster, as agreed."""

    name: Name
    http: str
    raft: str
    role: Annotated[NodeRole, since(2, "worker")] = "voter"
    """What it asks to be; who votes now is known to Raft. A worker only runs jobs."""
    labels: dict[Label, Label] = {}
    version: str = ""
    level: Annotated[int, since(2)] = 1
    """The newest level that its release knows."""
    boot: Annotated[str, since(2)] = ""
    """Names the last start of its machine."""
    tzdata: str = ""
    max_runs: int = 0
    """How many runs at once; 0 means no limit."""
    up: bool = True
    draining: bool = False
    log_level: LogLevel | Literal[""] = ""
    """How much it says about itself, if not what its settings say."""
    log_level_until: Instant | None = None
    """When that is over; None: when it is changed back."""
    joining: bool = False
    """Let in, and not heard of as a member yet: it gets no work."""
    disk: str = ""
    """Names the disk that it keeps its journal on; a wiped machine has another one."""
    runs_jobs: Annotated[bool, since(4)] = True
    only_for: Annotated[tuple[Label, ...], since(4)] = ()
    """If not empty, the node runs only jobs that have one of these tags."""
    has_assigned_labels: Annotated[bool, since(4)] = False
    """Whether `labels` came from the join token."""
    requested_labels: Annotated[dict[Label, Label] | None, since(4)] = None
    """Other labels that a worker has reported. They take effect when an admin accepts them."""
    ephemeral_seconds: Annotated[int, since(4)] = 0
    """If not 0, the worker deregisters when it shuts down or has been down for this long."""
    join_token: Annotated[str, since(4)] = ""
    """Id of the join token that admitted it."""
    instance: Annotated[str, since(4)] = ""
    """The process that may start its runs; see `croncord.node.host.instance`."""
    instance_at: Annotated[Instant | None, since(4)] = None
    joined_at: datetime
    changed_at: datetime


class JoinUse(Value, frozen=True, kw_only=True):
    """Who came in with a join token, by the digest of its request: asking again changes nothing."""

    name: Name
    request_sha256: str
    at: datetime


class JoinToken(Value, frozen=True, kw_only=True):
    """A right to join. What is kept proves the token to us and cannot be turned back into it."""

    id: str
    key: str
    """Derived from the token one way; see `croncord.raft.invitation`."""
    role: Annotated[NodeRole, since(2, "worker")] = "auto"
    uses_left: int = 1
    uses: tuple[JoinUse, ...] = ()
    """The last 100."""
    is_reusable: Annotated[bool, since(4)] = False
    """Whether it admits any number of workers, regardless of `uses_left`."""
    name: Annotated[str, since(4)] = ""
    """The names that it admits; see `croncord.domain.workers.name_matches`."""
    labels: Annotated[dict[Label, Label], since(4)] = {}
    """Like the next two fields, it is copied to the nodes that the token admits."""
    only_for: Annotated[tuple[Label, ...], since(4)] = ()
    ephemeral_seconds: Annotated[int, since(4)] = 0
    expires_at: Instant
    created_at: Instant
    created_by: str = ""


class RemovedNode(Value, frozen=True, kw_only=True):
    """A disk that is no member's any more, and must never take part again."""

    name: Name
    at: datetime
    by: str = ""
    revocations: Annotated[dict[str, bytes], since(4)] = {}
    """Of a worker: `WorkerKey.revocation` by key id."""
    has_deregistered: Annotated[bool, since(4)] = False
    """Whether it was an ephemeral worker that left without an admin's action, and may join again."""
    secrets: Annotated[tuple[str, ...] | None, since(4)] = None
    """See `WorkerIdentity.secrets`. None for a node that authenticated with the cluster secret."""
    had_cluster_secret: Annotated[bool, since(4)] = False
    """Of a worker with a key: whether it had the cluster secret before."""
    join_token: Annotated[str, since(4)] = ""


def join_names(names: Iterable[str]) -> str:
    """Return the first names in order, and how many more there are."""
    first, more = sorted(names), ""
    if len(first) > _NAMED:
        more = f" and {len(first) - _NAMED} more"
    return ", ".join(first[:_NAMED]) + more


def script_sha256(script: str) -> str:
    """Digest of the script's bytes, as lower-case hexadecimal."""
    return hashlib.sha256(script.encode()).hexdigest()


Listing = Literal["jobs", "runs"]
QUERY_CHARACTERS_MAX = 2000


class SavedView(Value, frozen=True, kw_only=True):
    """A name for the address of a list; each person has their own."""

    listing: Listing
    name: Name
    query: Annotated[str, msgspec.Meta(max_length=QUERY_CHARACTERS_MAX)] = ""
    """Everything after the `?`: `state=failed&q=backup`."""


FREEZE_SECONDS_MAX: Final = 30


class Freeze(Value, frozen=True, kw_only=True):
    """A failover drill: the node freezes for this long, as if its disk or hypervisor hung."""

    seconds: Annotated[int, msgspec.Meta(ge=1, le=FREEZE_SECONDS_MAX)] = 10


class FreezeOrder(Freeze, frozen=True, kw_only=True):
    """As one node asks another."""

    by: str = ""
    """Who asked, for the log."""
