"""A job definition as responses contain it.

These structs repeat the fields of `JobSpec` without its constraints, so a client can read the values
of a newer release. Responses omit the fields that have defaults here unless they are set, because a
client of the previous release may reject a job with a field that it does not know.
"""

import msgspec

from croncord.domain import model
from croncord.operations import Time, View


class JobTarget(View, frozen=True, kw_only=True, omit_defaults=True):
    labels: dict[str, str]
    nodes: list[str]
    strategy: str
    every_node: bool
    on_join: bool
    on_boot: bool = False


class JobMisfire(View, frozen=True, kw_only=True, omit_defaults=True):
    policy: str
    window_seconds: int
    max_runs: int | None
    per_minute: int | None
    if_host_was_up: bool = False


class JobRetries(View, frozen=True, kw_only=True):
    count: int
    delay_seconds: int
    backoff: float
    max_delay_seconds: int
    other_node: bool


class JobLimits(View, frozen=True, kw_only=True, omit_defaults=True):
    log_bytes: int
    on_limit: str
    files_bytes: int = model.Limits().files_bytes
    memory_bytes: int | None
    processes: int | None
    open_files: int | None
    cpu_percent: int | None


class JobDependency(View, frozen=True, kw_only=True):
    job: str
    on: str


class JobRetention(View, frozen=True, kw_only=True, omit_defaults=True):
    runs: int | None
    failures: int | None = None
    days: int | None
    bytes: int | None


class JobNotify(View, frozen=True, kw_only=True, omit_defaults=True):
    on: list[str]
    channels: list[str]
    too_long_seconds: int | None
    muted: bool
    ignore_unusual: bool = False
    after_failures: int = 1


class JobOrigin(View, frozen=True, kw_only=True):
    crontab: str
    line: str
    imported: dict[str, str]


class JobParameter(View, frozen=True, kw_only=True):
    name: str
    title: str
    kind: str
    default: str
    choices: list[str]
    pattern: str
    required: bool
    by_schedule: dict[str, str]


class JobExitCodes(View, frozen=True, kw_only=True):
    success: list[int]
    warning: list[int]
    nothing: list[int]
    no_retry: list[int]


class JobBusinessDays(View, frozen=True, kw_only=True):
    week: str
    calendars: list[str]


class JobWaitCondition(View, frozen=True, kw_only=True):
    job: str
    date: str
    file: str
    min_bytes: int
    steady_seconds: int
    new: bool


class JobForEach(View, frozen=True, kw_only=True):
    items: list[str]
    from_job: str = msgspec.field(name="from")


class JobRollout(View, frozen=True, kw_only=True):
    first: int
    batch: int | str | None
    pause_seconds: int
    max_failures: int | str | None


class JobContainer(View, frozen=True, kw_only=True, omit_defaults=True):
    image: str
    pull: str
    volumes: list[str]
    network: str
    command: list[str]
    args: list[str] = msgspec.field(default_factory=list)
    use_entrypoint: bool = False
    user: str = ""
    network_name: str = ""
    shm_size: int | None = None


class JobDefinition(View, frozen=True, kw_only=True, omit_defaults=True):
    name: str
    script: str = ""
    """Omitted in lists. Empty for a heartbeat job, and one that runs `container.command` or its image alone."""
    schedule: str | list[str]
    description: str
    owner: str
    tags: list[str]
    timezone: str
    dst: str
    start_at: Time | None
    end_at: Time | None
    jitter_seconds: int
    working_directory: str
    user: str
    environment: dict[str, str]
    target: JobTarget
    overlap: str
    misfire: JobMisfire
    delivery: str
    timeout_seconds: int | None
    kill_grace_seconds: int
    retries: JobRetries
    limits: JobLimits
    umask: str
    nice: int
    ionice: str
    paused: bool
    pause_after_failures: int | None
    recovery: str = "auto"
    after: list[JobDependency]
    after_mode: str = "any"
    retention: JobRetention
    calendars: list[str]
    locks: list[str]
    secrets: list[str]
    notify: JobNotify
    expect_within_seconds: int | None
    must_end_by: str = ""
    origin: JobOrigin | None = None
    parameters: list[JobParameter] = msgspec.field(default_factory=list)
    approver: str = "none"
    approve_in_workflow: bool = False
    exit_codes: JobExitCodes | None = None
    business_days: JobBusinessDays | None = None
    day_starts_at: str = "00:00"
    wait_for: list[JobWaitCondition] = msgspec.field(default_factory=list)
    wait_until: str = ""
    wait_expired: str = "miss"
    for_each: JobForEach | None = None
    rollout: JobRollout | None = None
    container: JobContainer | None = None
    heartbeat: bool = False
    ping_grace_seconds: int | None = None
    run_like: str = ""
    autonomous: bool = False
    fail_on_text: list[str] = msgspec.field(default_factory=list)
    warn_on_text: list[str] = msgspec.field(default_factory=list)

    @property
    def schedules(self) -> list[str]:
        return [self.schedule] if isinstance(self.schedule, str) else self.schedule
