# Replicated state: CONTRIBUTING.md says how to change it.
"""Immutable values of the replicated state: the base types, jobs and saved views.

Field names match the API. msgspec checks types and rejects unknown fields; other rules, such as
valid schedules and time zones, are in `croncord.domain.jobs.validation`. Times are aware UTC with
millisecond resolution.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping
from datetime import date, datetime, timedelta
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import SPARSE, since
from croncord.domain.notifications.model import Notify
from croncord.text.script_outputs import ITEM_CHARACTERS_MAX, ITEMS_MAX

SCRIPT_BYTES_MAX = 1024 * 1024
MEGABYTE = 1024 * 1024
PING_GRACE_SECONDS: Final = 3600
_NAMED = 3

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=r"^[^/\x00-\x1f\x7f]+$")]
Text = Annotated[str, msgspec.Meta(max_length=4000)]
Label = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=r"^[^\x00-\x1f\x7f]+$")]
Variable = Annotated[str, msgspec.Meta(max_length=128, pattern=r"^[A-Za-z_][A-Za-z0-9_]*$")]
LOCK_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9_.-]*(:[1-9][0-9]{0,3})?$"
Lock = Annotated[str, msgspec.Meta(max_length=128, pattern=LOCK_PATTERN)]
"""`name` allows one run at a time, `name:3` allows three; see `has_room`."""
UMASK_PATTERN = r"^0?[0-7]{3}$"
Umask = Annotated[str, msgspec.Meta(max_length=4, pattern=UMASK_PATTERN)]
IONICE_PATTERN = r"^(none|idle|best-effort:[0-7])$"
IoPriority = Annotated[str, msgspec.Meta(max_length=13, pattern=IONICE_PATTERN)]
Choice = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
Expression = Annotated[str, msgspec.Meta(min_length=1, max_length=256)]
Instant = Annotated[datetime, msgspec.Meta(tz=True)]
"""A timestamp. Decoding rejects one without a UTC offset."""
SECONDS_MAX: Final = 366 * 86400
"""Maximum delay, window or timeout of a job."""
Seconds = Annotated[int, msgspec.Meta(ge=0, le=SECONDS_MAX)]
PositiveSeconds = Annotated[int, msgspec.Meta(ge=1, le=SECONDS_MAX)]

Strategy = Literal["least_loaded", "spread", "hash", "random"]
Overlap = Literal["skip", "queue_one", "queue_all", "replace", "allow"]
Delivery = Literal["at_most_once", "at_least_once"]
DstPolicy = Literal["cron", "once", "skip", "every"]


# gc=False: values cannot form reference cycles, and scanning a large table stalls a node for 0.2 s.
class Value(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    """Base of all replicated values: immutable, keyword-only, and rejects unknown fields.

    Defaults are not encoded, so a release that lacks a new field can decode values until that field
    is used. `write_fields` returns all fields.
    """


class Target(Value, frozen=True, kw_only=True):
    """The nodes that may run a job, and the strategy for choosing among them."""

    labels: dict[Label, Label] = {}
    nodes: tuple[Name, ...] = ()
    strategy: Strategy = "least_loaded"
    every_node: bool = False
    on_join: bool = False
    """Also run once on each matching node when it joins the cluster."""
    on_boot: Annotated[bool, SPARSE] = False
    """Also run once on each matching node when its host boots."""

    @property
    def is_per_node(self) -> bool:
        """Whether some runs belong to a node, so that placement cannot choose another."""
        return self.every_node or self.on_join or self.on_boot


class Misfire(Value, frozen=True, kw_only=True):
    """The misfire policy: how to catch up on runs that could not start on time."""

    policy: Literal["skip", "run_once", "run_all"] = "run_once"
    window_seconds: Seconds = 3600
    max_runs: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    """With `run_all`, catch up on only this many of the newest runs; None for all in the window."""
    per_minute: Annotated[int, msgspec.Meta(ge=1, le=600)] | None = None
    """Maximum catch-up runs started per minute; None for no limit."""
    if_host_was_up: Annotated[bool, SPARSE] = False
    """With `run_once` on one named node: catch up after any delay, unless the host was off."""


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
    """At `log_bytes`, either keep the first and the last half of the limit, or kill the run."""
    files_bytes: Annotated[int, msgspec.Meta(ge=0, le=1024 * MEGABYTE), SPARSE] = 100 * MEGABYTE
    """Total size of the artifacts in `$CRONCORD_FILES`."""
    memory_bytes: Annotated[int, msgspec.Meta(ge=MEGABYTE, le=2**50)] | None = None
    """For the whole process tree; None for no limit."""
    processes: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)] | None = None
    """Processes and threads in the whole process tree."""
    open_files: Annotated[int, msgspec.Meta(ge=16, le=1_000_000)] | None = None
    """Per process."""
    cpu_percent: Annotated[int, msgspec.Meta(ge=1, le=100_000)] | None = None
    """For the whole process tree; 100 is one core. Only nodes with cgroups get such a run."""


AfterMode = Literal["any", "all"]
Approver = Literal["none", "operator", "admin"]


class Dependency(Value, frozen=True, kw_only=True):
    """A workflow dependency: an upstream job, and the result that triggers this job."""

    job: Name
    """Name of the upstream job."""
    on: Literal["success", "failure", "always"] = "success"
    """The result of its run that triggers this job."""


class Parameter(Value, frozen=True, kw_only=True):
    """A parameter that is set when a run starts. The script gets it as an environment variable."""

    name: Variable
    """Name of the environment variable."""
    title: Annotated[str, msgspec.Meta(max_length=200)] = ""
    """Label in the form; defaults to the name."""
    kind: Literal["text", "number", "choice", "boolean", "date", "secret", "file"] = "text"
    """The kind of value that it accepts."""
    default: Annotated[str, msgspec.Meta(max_length=1000)] = ""
    """The value for runs that give none."""
    choices: Annotated[tuple[Choice, ...], msgspec.Meta(max_length=100)] = ()
    """The values that a `choice` accepts."""
    pattern: Annotated[str, msgspec.Meta(max_length=500)] = ""
    """A regular expression that the whole text has to match."""
    required: bool = False
    """Whether a run needs a value."""
    by_schedule: Annotated[dict[str, str], msgspec.Meta(max_length=50)] = {}
    """Overrides of the default for scheduled runs, by schedule expression."""

    @property
    def default_value(self) -> str:
        """The value that the script gets if none is given."""
        return self.default or ("false" if self.kind == "boolean" else "")


class Retention(Value, frozen=True, kw_only=True):
    """How much run history to keep for a job. A null field uses the cluster's default."""

    runs: Annotated[int, msgspec.Meta(ge=1, le=10_000_000)] | None = None
    """Number of newest runs to keep. Skipped and missed runs are counted separately."""
    failures: Annotated[Annotated[int, msgspec.Meta(ge=0, le=10_000_000)] | None, SPARSE] = None
    """Number of newest failed runs to keep, even if newer runs fill `runs`."""
    days: Annotated[int, msgspec.Meta(ge=1, le=36_500)] | None = None
    bytes: Annotated[int, msgspec.Meta(ge=1024, le=2**50)] | None = None
    """Total log size of all runs. It also limits a single run."""


class Origin(Value, frozen=True, kw_only=True):
    """The source of an imported job. A later import uses it to update the same job."""

    crontab: Text = ""
    """The crontab, such as `/etc/cron.d/php on web1`, or `systemd timers on web1`; else empty."""
    line: Text = ""
    """The crontab line, or the job's identifier in the other scheduler."""
    imported: dict[Label, Label] = {}
    """Digest of each field at import, to detect later edits."""


ExitCodeList = Annotated[
    tuple[Annotated[int, msgspec.Meta(ge=0, le=255)], ...], msgspec.Meta(max_length=256)
]


class ExitCodes(Value, frozen=True, kw_only=True):
    """The meaning of the script's exit codes. Any other code is a failure."""

    success: ExitCodeList = (0,)
    warning: ExitCodeList = ()
    """A success that is reported as a warning."""
    nothing: ExitCodeList = ()
    """There was nothing to do, so jobs that depend on a success do not start."""
    no_retry: ExitCodeList = ()
    """A failure that is not retried."""


LOG_TEXT_PATTERN = r"^[^\x00-\x08\x0a-\x1f\x7f]+$"
LogText = Annotated[str, msgspec.Meta(min_length=1, max_length=200, pattern=LOG_TEXT_PATTERN)]
LogTexts = Annotated[tuple[LogText, ...], msgspec.Meta(max_length=20)]


class BusinessDays(Value, frozen=True, kw_only=True):
    """The days that schedules and `wait_for` count as business days."""

    week: Annotated[str, msgspec.Meta(max_length=64)] = "MON-FRI"
    calendars: Annotated[tuple[Name, ...], msgspec.Meta(max_length=20)] = ()
    """A date is a holiday if one of these calendars blocks its 12:00."""


class WaitCondition(Value, frozen=True, kw_only=True):
    """A condition for starting a run: either a job's success or a file."""

    job: Annotated[str, msgspec.Meta(max_length=128)] = ""
    """Name of the job whose success the run waits for."""
    date: Literal["same", "previous"] = "same"
    """For a job: the run's business date, or the previous one."""
    file: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    """An absolute path, which can contain `*`, `{date}` and `{date:%Y%m%d}`."""
    min_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**50)] = 0
    """Smaller files are ignored."""
    steady_seconds: Annotated[int, msgspec.Meta(ge=0, le=86400)] = 5
    """How long the file's size and modification time must stay unchanged."""
    new: bool = False
    """Accept only a file that arrived after the one that the previous run got."""


Item = Annotated[
    str, msgspec.Meta(min_length=1, max_length=ITEM_CHARACTERS_MAX, pattern=r"^[^\x00-\x1f\x7f]+$")
]


class ForEach(Value, frozen=True, kw_only=True):
    """Fan-out: one run for each item of a list."""

    items: Annotated[tuple[Item, ...], msgspec.Meta(max_length=ITEMS_MAX)] = ()
    from_job: Annotated[str, msgspec.Meta(max_length=128)] = msgspec.field(default="", name="from")
    """The upstream job whose `::item VALUE` lines are the list."""


PERCENT_PATTERN = r"^(100|[1-9]?[0-9])%$"
Percent = Annotated[str, msgspec.Meta(max_length=4, pattern=PERCENT_PATTERN)]
"""A share of the whole group, such as `10%`."""


class Rollout(Value, frozen=True, kw_only=True):
    """The pace of a run group: the runs of an every-node or `for_each` job for one trigger."""

    first: Annotated[int, msgspec.Meta(ge=0, le=100_000)] = 0
    """Canary runs: this many must succeed before any other starts."""
    batch: Annotated[int, msgspec.Meta(ge=1, le=100_000)] | Percent | None = None
    """Maximum number of active runs; None for no limit."""
    pause_seconds: Seconds = 0
    """Time between the end of a run and the start of the run that takes its place."""
    max_failures: Annotated[int, msgspec.Meta(ge=0, le=100_000)] | Percent | None = None
    """More failures than this stop the rollout; None for no limit."""


Argument = Annotated[str, msgspec.Meta(max_length=4096)]


class Container(Value, frozen=True, kw_only=True):
    """The container in which a job runs. Without an image, the script runs on the host."""

    image: Annotated[str, msgspec.Meta(max_length=512)] = ""
    pull: Literal["missing", "always", "never", "newer"] = "missing"
    """`newer` pulls like `always`, but uses the local image with a warning if the pull fails."""
    volumes: Annotated[tuple[Argument, ...], msgspec.Meta(max_length=20)] = ()
    """`HOST_PATH:CONTAINER_PATH` or `NAME:CONTAINER_PATH`, with an optional `:ro` or `:rw`."""
    network: Literal["bridge", "none", "host"] = "bridge"
    command: Annotated[tuple[Argument, ...], msgspec.Meta(max_length=100)] = ()
    """A program and its arguments, to run instead of a script."""
    args: Annotated[tuple[Argument, ...], msgspec.Meta(max_length=100), SPARSE] = ()
    """Without a script or command, the image's ENTRYPOINT runs with these instead of its CMD."""
    use_entrypoint: Annotated[bool, SPARSE] = False
    """Whether the script or command is passed to the image's ENTRYPOINT instead of replacing it."""
    user: Annotated[str, msgspec.Meta(max_length=65), SPARSE] = ""
    """`USER[:GROUP]` in the image, by name or ID. It replaces the image's USER, and a node refuses
    it wherever the job's own `user` overrides that."""
    network_name: Annotated[str, msgspec.Meta(max_length=128), SPARSE] = ""
    """A network of the runtime to join instead of the default bridge."""
    shm_size: Annotated[Annotated[int, msgspec.Meta(ge=MEGABYTE, le=2**50)] | None, SPARSE] = None
    """The size of `/dev/shm` in bytes; None for the runtime's default."""

    @property
    def reaches_host(self) -> bool:
        """Whether it has a path or the network of its host."""
        return self.network == "host" or any(it.startswith("/") for it in self.volumes)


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
    """Pause after this many consecutive unsuccessful runs, counted after their retries."""
    recovery: Annotated[Literal["auto", "any_success", "same_date"], SPARSE] = "auto"
    """Which success closes an open failure; `auto`: one with the same inputs."""
    after: Annotated[tuple[Dependency, ...], msgspec.Meta(max_length=20)] = ()
    after_mode: Annotated[AfterMode, SPARSE] = "any"
    """Whether each upstream job starts a run, or all of them together start one."""
    retention: Retention = Retention()
    calendars: Annotated[tuple[Name, ...], msgspec.Meta(max_length=20)] = ()
    """Calendars that allow or block scheduled runs."""
    locks: Annotated[tuple[Lock, ...], msgspec.Meta(max_length=20)] = ()
    """Locks that a run holds from assignment to end, shared by all jobs that name them."""
    secrets: Annotated[tuple[Variable, ...], msgspec.Meta(max_length=50)] = ()
    """Secrets that runs receive as environment variables of the same name."""
    notify: Notify = Notify()
    expect_within_seconds: PositiveSeconds | None = None
    """Late alert: notify after this long without a success. Periods in which the schedule and
    calendars allow no run do not count."""
    must_end_by: Annotated[str, msgspec.Meta(max_length=64), SPARSE] = ""
    """Deadline (SLA): a time such as `06:30` in the job's zone, or `2h` after the run was due."""
    origin: Annotated[Origin, SPARSE] = Origin()
    parameters: Annotated[tuple[Parameter, ...], msgspec.Meta(max_length=30), SPARSE] = ()
    """Set when a user starts the job; other runs get the defaults."""
    approver: Annotated[Approver, SPARSE] = "none"
    """Role of the second user who must approve a manual run."""
    approve_in_workflow: Annotated[bool, SPARSE] = False
    """Whether `approver` applies in every workflow run, even a scheduled or already approved one."""
    exit_codes: Annotated[ExitCodes, SPARSE] = ExitCodes()
    business_days: Annotated[BusinessDays, SPARSE] = BusinessDays()
    day_starts_at: Annotated[str, msgspec.Meta(max_length=16), SPARSE] = "00:00"
    """The time in the job's zone at which the business date changes."""
    wait_for: Annotated[tuple[WaitCondition, ...], msgspec.Meta(max_length=20), SPARSE] = ()
    """Conditions that must all be met before a run starts."""
    wait_until: Annotated[str, msgspec.Meta(max_length=64), SPARSE] = ""
    """The end of the wait, written like `must_end_by`. Default: `24h`, or none with `@after-end`."""
    wait_expired: Annotated[Literal["miss", "skip", "run"], SPARSE] = "miss"
    for_each: Annotated[ForEach, SPARSE] = ForEach()
    rollout: Annotated[Rollout, SPARSE] = Rollout()
    container: Annotated[Container, SPARSE] = Container()
    heartbeat: Annotated[bool, SPARSE] = False
    """The job runs outside the cluster and reports to a ping URL. The cluster never starts it."""
    ping_grace_seconds: Annotated[PositiveSeconds | None, SPARSE] = None
    """How long a heartbeat job's success may be overdue. Default: one hour with a schedule."""
    run_like: Annotated[Literal["", "cron", "cronie", "cronie_without_pam"], SPARSE] = ""
    """The cron whose variables, limits and account checks each run gets from its host."""
    autonomous: Annotated[bool, SPARSE] = False
    """Its node starts the scheduled runs itself, also without the cluster."""
    fail_on_text: Annotated[LogTexts, SPARSE] = ()
    """A run fails if a line of its log contains one of these texts."""
    warn_on_text: Annotated[LogTexts, SPARSE] = ()
    """A successful run has a warning if a line of its log contains one of these texts."""

    @property
    def has_ping_schedule(self) -> bool:
        return self.heartbeat and self.schedule != ("@manual",)

    @property
    def late_after_seconds(self) -> int | None:
        """The least time without a success that makes the job late; None if it is never late."""
        if self.has_ping_schedule:
            return self.ping_grace_seconds or PING_GRACE_SECONDS
        if self.expect_within_seconds is None:
            return None
        return self.expect_within_seconds + (self.ping_grace_seconds or 0)

    @property
    def has_groups(self) -> bool:
        """Whether each trigger creates a run group."""
        return self.for_each != ForEach() or self.rollout != Rollout()

    @property
    def runs_image_alone(self) -> bool:
        """Whether the job has no script or command, and so runs its image's ENTRYPOINT and CMD."""
        return bool(self.container.image) and not (self.script or self.container.command)

    @property
    def calendar_names(self) -> tuple[str, ...]:
        """All calendars that the job uses, to block runs or to count business days."""
        return tuple(dict.fromkeys((*self.calendars, *self.business_days.calendars)))

    @property
    def awaited_jobs(self) -> list[str]:
        return [it.job for it in self.wait_for if it.job]

    @property
    def upstream_jobs(self) -> list[str]:
        """The names in `after` and `wait_for`, except for a wait for its own previous date."""
        awaited = (it.job for it in self.wait_for if it.job and not self.is_own_previous(it))
        return [*(entry.job for entry in self.after), *awaited]

    @property
    def waits_for_itself(self) -> bool:
        return any(map(self.is_own_previous, self.wait_for))

    def is_own_previous(self, condition: WaitCondition) -> bool:
        return condition.job == self.name and condition.date == "previous"

    def with_item_source(self, old: Collection[str], new: str) -> "JobSpec":
        """Return the definition with another `for_each.from`, if that is one of the old names."""
        if self.for_each.from_job not in old:
            return self
        return msgspec.structs.replace(self, for_each=ForEach(from_job=new))

    def with_upstream_renamed(self, names: Mapping[str, str]) -> "JobSpec":
        """Return the definition with new names, given by the old ones, for its upstream jobs."""
        replace = msgspec.structs.replace
        source = self.for_each.from_job
        return replace(
            self,
            after=tuple(replace(it, job=names.get(it.job, it.job)) for it in self.after),
            wait_for=tuple(replace(it, job=names.get(it.job, it.job)) for it in self.wait_for),
            for_each=ForEach(from_job=names[source]) if source in names else self.for_each,
        )

    def default_parameter_values(self) -> dict[str, str]:
        """Return the default parameter values, except those of secret and file parameters."""
        return {
            it.name: it.default_value for it in self.parameters if it.kind not in ("secret", "file")
        }


AHEAD: Final = timedelta(seconds=15)
"""Greater than the normal clock skew and the scheduler's lookahead. Beyond it, the clock was set back."""


class SetBack(Value, frozen=True, kw_only=True):
    """A clock change to before scheduled times that were already processed, and now recur."""

    at: datetime
    until: datetime
    """The newest of those scheduled times."""
    done: tuple[datetime, ...] = ()
    """Scheduled times that ran shortly before the change and do not recur."""
    has_missed: bool = False
    """Whether one of the last five of those times was missed, as when a clock jumps ahead."""


class JobRights(Value, frozen=True, kw_only=True):
    """Restrictions on a job that result from the permissions of the users who saved it."""

    needs_own_user: bool = False
    """Nodes refuse to run it as root, or where it would get the cluster's keys."""
    foreign_tags: tuple[str, ...] = ()
    """Tags added by a user who has no grant for them. They give no secrets and no reserved nodes."""
    suspended: tuple[str, ...] = ()
    """Names of upstream jobs that no longer start this job or pass anything to it."""
    kept_root: Annotated[bool, since(8)] = False
    """Its `user` is root because that was its default. A definition without `user` keeps that."""
    unprivileged_on: Annotated[tuple[str, ...], since(8)] = ()
    """With `kept_root`: the nodes on which its default was, and remains, their job user."""

    def with_restrictions_of(self, earlier: "JobRights") -> "JobRights":
        return msgspec.structs.replace(
            self,
            needs_own_user=self.needs_own_user or earlier.needs_own_user,
            foreign_tags=tuple(dict.fromkeys((*earlier.foreign_tags, *self.foreign_tags))),
        )


class MovedTimes(Value, frozen=True, kw_only=True):
    """What keeps a job from repeating or losing a run after its business days changed."""

    until: Instant
    """The previous business days apply up to this time."""
    processed: tuple[tuple[str, date, int, int], ...] = ()
    """The origins (`croncord.schedule.Origin`) that were due by then and would be due again."""
    overdue: tuple[Instant, ...] = ()
    """The unprocessed scheduled times that moved to before then, in order."""


TIMING_FIELDS = ("schedule", "timezone", "dst", "start_at", "end_at", "business_days", "heartbeat")


def timing(spec: JobSpec) -> tuple[object, ...]:
    """Return the fields that determine a job's scheduled times."""
    return tuple(getattr(spec, field) for field in TIMING_FIELDS)


class ScheduleState(Value, frozen=True, kw_only=True):
    """The past events on which a job's scheduled times depend."""

    moved: MovedTimes | None = None
    last_ended_at: datetime | None = None
    """For `@after-end`: the end of its last scheduled run; None to run without the delay."""


AUTO_PAUSE_ACTOR = "cluster"
"""The actor recorded when a job is paused after too many failures."""


class Job(Value, frozen=True, kw_only=True):
    """A stored job: its definition and the state that the cluster maintains."""

    id: str
    version: int
    spec: JobSpec
    created_at: datetime
    updated_at: datetime
    updated_by: str
    anchor: datetime
    """Start of `@every` intervals. Edits that do not change the schedule keep it."""
    next_due: datetime | None
    """The next scheduled time to process; None if the schedule has ended."""
    decided_until: datetime | None = None
    """The newest processed scheduled time. A new schedule starts after it."""
    failures: int = 0
    """Consecutive unsuccessful runs."""
    paused_at: datetime | None = None
    paused_by: str = ""
    """The actor that paused it; `cluster` for `pause_after_failures`."""
    set_back: SetBack | None = None
    """The last clock change to before its processed scheduled times."""
    rights: JobRights = JobRights()
    schedule_state: ScheduleState = ScheduleState()
    # A 16th field would change the state digest; see docs/internals/recipes.md.

    @property
    def moved(self) -> MovedTimes | None:
        return self.schedule_state.moved

    @property
    def last_ended_at(self) -> datetime | None:
        return self.schedule_state.last_ended_at

    def with_moved(self, moved: MovedTimes | None) -> "Job":
        changed = msgspec.structs.replace(self.schedule_state, moved=moved)
        return msgspec.structs.replace(self, schedule_state=changed)

    def with_last_end(self, at: datetime | None) -> "Job":
        changed = msgspec.structs.replace(self.schedule_state, last_ended_at=at)
        return msgspec.structs.replace(self, schedule_state=changed)

    @property
    def is_auto_paused(self) -> bool:
        return self.spec.paused and self.paused_by == AUTO_PAUSE_ACTOR

    @property
    def trusted_tags(self) -> tuple[str, ...]:
        """The tags that give the job access to secrets and reserved nodes."""
        return tuple(tag for tag in self.spec.tags if tag not in self.rights.foreign_tags)

    @property
    def name(self) -> str:
        return self.spec.name

    def user_on(self, node: str) -> str:
        return "" if node in self.rights.unprivileged_on else self.spec.user


def join_names(names: Iterable[str]) -> str:
    """Return the first few names, sorted, and the number of remaining ones."""
    first = sorted(names)
    more = ""
    if len(first) > _NAMED:
        more = f" and {len(first) - _NAMED} more"
    return ", ".join(first[:_NAMED]) + more


def script_sha256(script: str) -> str:
    return hashlib.sha256(script.encode()).hexdigest()


Listing = Literal["jobs", "runs"]
QUERY_CHARACTERS_MAX = 2000


class SavedView(Value, frozen=True, kw_only=True):
    """A user's named filter for a list page."""

    listing: Listing
    name: Name
    query: Annotated[str, msgspec.Meta(max_length=QUERY_CHARACTERS_MAX)] = ""
    """The query string without the `?`, such as `state=failed&q=backup`."""
