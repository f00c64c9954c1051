"""Labels, options and help texts of job fields, for the CLI and the web UI.

A field's type, allowed values and nullability come from `JobSpec`. Its place in the form and in
`--help` comes from `field_groups.py`.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum
from functools import cache
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from msgspec import inspect

from croncord.domain.feature_level import field_level
from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_text import command_text, wait_condition_text
from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import JOB_KINDS
from croncord.domain.spellings import SIZE_SUFFIXES
from croncord.text.parsing import size_text


class Kind(StrEnum):
    """The input type of a field."""

    TEXT = "text"
    CHOICE = "choice"
    SPAN = "span"
    SIZE = "size"
    COUNT = "count"
    NUMBER = "number"
    TIME = "time"
    TICK = "tick"
    LIST = "list"
    LINES = "lines"
    """A list of exact texts, so commas, quotes and spaces are part of an entry."""
    PAIRS = "pairs"
    CODES = "codes"
    """A list of exit codes."""
    SHARE = "share"
    """A number or a percentage."""
    OWN = "own"
    """Each consumer parses it with custom code."""


class JobField(NamedTuple):
    """The user-facing texts of one field."""

    name: str
    """The API name, with dots for nested fields."""
    title: str
    option: str = ""
    """CLI option; empty if only job files and the form can set the field."""
    value: str = ""
    """Metavar of the option."""
    about: str = ""
    """Help text of the option, and description in the manual."""
    hint: str = ""
    """Help text below the form field, or the label of a checkbox."""
    words: tuple[tuple[str, str], ...] = ()
    """The choices in the form, as (value, label) pairs."""

    @property
    def typed(self) -> "Typed":
        return _typed(self.name)

    @property
    def applies_to_heartbeats(self) -> bool:
        return self.name.partition(".")[0] in _OF_HEARTBEATS and self.name != "exit_codes.no_retry"

    @property
    def level(self) -> int:
        """The cluster feature level that the field needs."""
        return _level(self.name)


class Typed(NamedTuple):
    """The input type and constraints of a field, derived from `JobSpec`."""

    kind: Kind
    may_be_none: bool = False
    least: int | None = None
    """Minimum value."""


_OF_HEARTBEATS: Final = frozenset(
    {"name", "description", "owner", "tags", "paused", "heartbeat", "ping_grace_seconds"}
    | {"schedule", "timezone", "dst", "start_at", "end_at", "calendars", "business_days"}
    | {"notify", "expect_within_seconds", "must_end_by", "timeout_seconds", "exit_codes"}
    | {"recovery", "retention", "day_starts_at"}
)

ARGUMENT_LISTS: Final = ("container.command", "container.args")
"""The lists that users read and write as one line, quoted as in a shell."""

LOG_TEXTS: Final = ("fail_on_text", "warn_on_text")

FIELDS: Final = (
    JobField("name", "Name", about="unique name of the job"),
    JobField("description", "Description", "--description", "TEXT", "what the job does"),
    JobField("script", "Script", about="text of the script"),
    JobField(
        "heartbeat", "Heartbeat job", "--heartbeat",
        about="monitor a job that runs elsewhere and reports to a ping URL; it has no script",
        hint="Heartbeat job: it runs elsewhere and reports to a ping URL",
    ),
    JobField(
        "ping_grace_seconds", "Grace time", "--ping-grace", "DURATION",
        "how long the success ping of a heartbeat job may be overdue before it is late",
    ),
    JobField(
        "container.image", "Image", "--image", "IMAGE",
        "run the job in a container of this image, such as registry.example.com/report:1.4",
    ),
    JobField(
        "container.command", "Command", "--command", "'PROGRAM [ARG...]'",
        "program to run in the container instead of a script; quote its arguments as in a shell",
    ),
    JobField(
        "container.args", "Arguments", "--args", "'ARG...'",
        "arguments for the image's ENTRYPOINT in a job without a script or command; quote them as in a shell, "
        "and write --args=-v if they begin with a dash",
    ),
    JobField(
        "container.use_entrypoint", "Use entrypoint", "--use-entrypoint", "",
        "pass the script or command to the image's ENTRYPOINT instead of replacing it",
        "Pass the script or command to the image's ENTRYPOINT",
    ),
    JobField(
        "container.user", "User in the image", "--container-user", "USER[:GROUP]",
        "user to run as instead of the image's USER, such as app or 1000:1000",
        "Replaces the image's USER. Examples: app, 1000:1000.",
    ),
    JobField(
        "container.volumes", "Volumes", "--volume", "SOURCE:PATH[:ro]",
        "host path or named volume to mount in the container; the node must allow it; repeatable",
    ),
    JobField(
        "container.pull", "Pull policy", "--pull", "",
        "when to pull the image; newer is like always, but uses the local image if the pull fails; default missing", "",
        (
            ("missing", "If the image is missing"), ("always", "Before every run"),
            ("newer", "Before every run, if possible"), ("never", "Never"),
        ),
    ),
    JobField(
        "container.network", "Network", "--network", "", "network of the container; default bridge", "",
        (("bridge", "Bridge"), ("none", "None"), ("host", "Host")),
    ),
    JobField(
        "container.network_name", "Named network", "--network-name", "NAME",
        "network of the runtime to join instead of the default bridge; the node must allow it",
        "Replaces the default bridge. The node must allow it.",
    ),
    JobField(
        "container.shm_size", "Shared memory", "--shm-size", "SIZE",
        "size of /dev/shm, such as 1G; what the job stores there counts toward its memory limit",
        "The size of /dev/shm, such as 1G. Leave empty for 64M.",
    ),
    JobField("schedule", "Schedule", "--schedule", "EXPR", "cron expression; repeatable; default @manual"),
    JobField("timezone", "Time zone", "--tz", "ZONE", "IANA time zone of the schedule; default UTC"),
    JobField(
        "dst", "Daylight saving time", "--dst", "", "how to handle times that daylight saving time skips or repeats",
        "How to handle a scheduled time that a daylight saving change skips or repeats.",
        (("cron", "Same as cron"), ("once", "Run once"), ("skip", "Skip"), ("every", "Run each time")),
    ),
    JobField("tags", "Tags", "--tag", "TAG", "tag for filters and permissions; repeatable"),
    JobField(
        "owner", "Owner", "--owner", "WHO", "person or team to contact about this job",
        "The person or team to contact about this job.",
    ),
    JobField(
        "approver", "Approval", "--approver", "", "role of the second user who must approve each manual run",
        "Manual runs wait until a second user approves them. Scheduled runs need no approval.",
        (("none", "Not required"), ("operator", "By another operator"), ("admin", "By another admin")),
    ),
    JobField(
        "approve_in_workflow", "Approval in workflows", "--approve-in-workflow", "",
        "require approval in every workflow run, even a scheduled or already approved one",
        "Require approval in every workflow run, even a scheduled or already approved one",
    ),
    JobField("target.nodes", "Nodes", "--node", "NAME", "node that may run the job; repeatable; default: any"),
    JobField(
        "target.labels", "Labels", "--label", "KEY=VALUE", "label that the node must have; repeatable",
        "Labels that the node must have, separated by commas. For example: disk=ssd, zone=eu.",
    ),
    JobField(
        "target.strategy", "Node selection", "--strategy", "", "how to choose among the matching nodes", "",
        (
            ("least_loaded", "Least busy"), ("spread", "Spread evenly"),
            ("hash", "Always the same node"), ("random", "Random"),
        ),
    ),
    JobField(
        "target.every_node", "Every node", "--every-node", "", "run on every matching node instead of one",
        "Run on every matching node instead of one",
    ),
    JobField(
        "autonomous", "Autonomous", "--autonomous", "",
        "let the node start the scheduled runs itself, also without the cluster; needs exactly one node, or every node",
        "Autonomous: keep running without the cluster. Needs exactly one node, or every node.",
    ),
    JobField(
        "target.on_join", "Run on join", "--on-join", "",
        "also run once on each matching node when it joins the cluster",
        "Also run once on a matching node when it joins the cluster",
    ),
    JobField(
        "target.on_boot", "Run at boot", "--on-boot", "",
        "also run once on each matching node when its host boots",
        "Also run once on a matching node when its host boots",
    ),
    JobField(
        "for_each.items", "Items", "--for-each-items", "ITEM[,ITEM...]",
        "start one run for each item, which the script gets as $CRONCORD_ITEM; commas and line breaks separate items, "
        "so write '\"Smith, John\"' for one item; repeatable",
    ),
    JobField(
        "for_each.from", "Items from job", "--for-each-from", "JOB",
        "take the items from the `::item VALUE` lines of this upstream job",
        "Instead of a fixed list: an upstream job that prints a line “::item VALUE” for each item.",
    ),
    JobField(
        "rollout.first", "Canary runs", "--rollout-first", "N",
        "N runs of an every-node or for-each job must succeed before the others start",
        "With items or “Every node”: this many runs must succeed before the others start.",
    ),
    JobField(
        "rollout.batch", "Batch size", "--rollout-batch", "N|PERCENT",
        "maximum number of active runs of a rollout; 'none' for no limit",
        "Maximum number of active runs, such as 5 or 10%. Leave empty for no limit.",
    ),
    JobField(
        "rollout.pause_seconds", "Rollout pause", "--rollout-pause", "DURATION",
        "time between the end of a run and the start of the next one in its place",
        "Time between the end of a run and the start of the next one in its place.",
    ),
    JobField(
        "rollout.max_failures", "Tolerated failures", "--rollout-max-failures", "N|PERCENT",
        "stop a rollout when more runs than this have failed; 'none' for no limit",
        "The rollout stops when more runs than this have failed, such as 0 or 5%. Leave empty to never stop.",
    ),
    JobField(
        "business_days.week", "Working week", "--business-week", "DAYS",
        "weekdays that are business days; default MON-FRI",
        "Such as MON-FRI or SUN-THU. The schedule 0 6 3B * * runs at 06:00 on the third business day of each month.",
    ),
    JobField(
        "business_days.calendars", "Holiday calendars", "--business-calendar", "NAME",
        "calendar whose blocked dates are not business days; repeatable",
    ),
    JobField(
        "day_starts_at", "Day starts at", "--day-starts-at", "HH:MM",
        "time at which the business date changes; default 00:00",
        "A run that is scheduled before this time has the previous day as its business date.",
    ),
    JobField(
        "wait_for", "Waits for", "--wait-for", "JOB[:previous]|/PATH[,OPTION...]",
        "wait for a job's success on the same business date (or the previous one), or for a file; "
        "file options: min_bytes=SIZE, steady=DURATION, new; repeatable",
    ),
    JobField(
        "wait_until", "Wait until", "--wait-until", "TIME",
        "end of the wait: a time of day, or a duration after the scheduled time; default 24h",
        "A time of day such as 06:00, or a duration after the scheduled time. Default: 24h, or no limit with @after-end.",
    ),
    JobField(
        "wait_expired", "If the wait expires", "--wait-expired", "", "what to do when --wait-until has passed", "",
        (("miss", "Record the run as missed"), ("skip", "Skip the run"), ("run", "Run anyway")),
    ),
    JobField(
        "fail_on_text", "Fail on text", "--fail-on-text", "TEXT",
        "fail a run whose log contains this exact text, whatever its exit code; repeatable",
        "The run fails if its log contains one of these texts, even with exit code 0. One per line; case matters.",
    ),
    JobField(
        "warn_on_text", "Warn on text", "--warn-on-text", "TEXT",
        "give a successful run a warning if its log contains this exact text; repeatable",
        "The run succeeds with a warning if its log contains one of these texts. One per line; case matters.",
    ),
    JobField(
        "exit_codes.success", "Success exit codes", "--exit-codes-success", "CODES",
        "exit codes that mean success, such as 0,1 or 0-7; default 0",
        "Separated by commas, or a range such as 0-7. A code that is in none of these lists is a failure.",
    ),
    JobField(
        "exit_codes.warning", "Warning exit codes", "--exit-codes-warning", "CODES",
        "exit codes that mean success with a warning",
        "The run succeeds with a warning, such as 24 for rsync.",
    ),
    JobField(
        "exit_codes.nothing", "Nothing-to-do exit codes", "--exit-codes-nothing", "CODES",
        "exit codes that mean that there was nothing to do",
        "The run succeeds, but jobs that depend on its success do not start.",
    ),
    JobField(
        "exit_codes.no_retry", "No-retry exit codes", "--exit-codes-no-retry", "CODES",
        "exit codes of failures that are not retried", "The run fails and is not retried.",
    ),
    JobField("calendars", "Calendars", "--calendar", "NAME", "calendar that allows or blocks automatic runs; repeatable"),
    JobField(
        "after", "Depends on", "--after", "JOB[:success|failure|always]",
        "workflow dependency: run after each run of JOB (default: only on success); repeatable",
    ),
    JobField(
        "after_mode", "Start after", "--after-mode", "",
        "'any' runs the job each time an upstream job finishes; 'all' runs it once, when all of them have finished",
        "With “All”, this job starts once all upstream jobs have finished in the same workflow run.",
        (("any", "Any of the jobs above"), ("all", "All of the jobs above")),
    ),
    JobField(
        "locks", "Locks", "--lock", "NAME[:N]",
        "lock that a run must hold; with :N, up to N runs share it; repeatable",
        "Lock names, separated by commas. Jobs that use the same lock do not run at the same time. "
        "disk:3 allows three runs at once.",
    ),
    JobField(
        "jitter_seconds", "Jitter", "--jitter", "DURATION", "delay each run by a random time, up to this duration",
        "Delay each run by a random time, up to this duration.",
    ),
    JobField(
        "start_at", "Starts at", "--start-at", "TIME", "schedule no runs before this date or time",
        "No runs are scheduled before this time, such as 2027-01-01 or 2027-01-01 09:00 in the job's time zone.",
    ),
    JobField(
        "end_at", "Ends at", "--end-at", "TIME", "schedule no runs at or after this time; a date includes that whole day",
        "No runs are scheduled at or after this time. A date such as 2027-01-31 includes that whole day.",
    ),
    JobField(
        "paused", "Paused", "--paused", "", "skip scheduled runs until the job is resumed",
        "Paused: skip scheduled runs until the job is resumed",
    ),
    JobField(
        "timeout_seconds", "Timeout", "--timeout", "DURATION", "kill a run that takes longer than this",
        "Kill a run that takes longer than this, such as 90s, 15m or 2h. Leave empty for no timeout.",
    ),
    JobField(
        "kill_grace_seconds", "Grace period, seconds", "--grace", "DURATION", "time between SIGTERM and SIGKILL",
        "How long a killed run has to exit after SIGTERM, before it gets SIGKILL.",
    ),
    JobField(
        "overlap", "Concurrency policy", "--overlap", "",
        "concurrency policy: what to do when the previous run is still active",
        "What to do when a run is due and the previous run is still active. "
        "Workflow steps and runs with parameters wait instead of being skipped.",
        (
            ("skip", "Skip the new run"), ("queue_one", "Queue one run"), ("queue_all", "Queue all runs"),
            ("replace", "Kill the previous run"), ("allow", "Run both"),
        ),
    ),
    JobField(
        "delivery", "Safe to run twice?", "--delivery", "",
        "whether to restart a run if its node fails: at_least_once restarts it, at_most_once does not",
        "If a node fails during a run, “at least once” starts the run again, so the script may run twice.",
        (("at_most_once", "No: at most once"), ("at_least_once", "Yes: at least once")),
    ),
    JobField(
        "misfire.policy", "Missed runs", "--misfire", "",
        "misfire policy: how to catch up on missed runs",
        "What to do about runs that could not start on time, for example during an outage.",
        (("run_once", "Catch up once"), ("run_all", "Catch up on all"), ("skip", "Skip them")),
    ),
    JobField(
        "misfire.window_seconds", "Catch up within", "--misfire-window", "DURATION",
        "do not catch up on runs that are late by more than this duration",
        "A run that is late by more than this duration does not start and is recorded as missed.",
    ),
    JobField(
        "misfire.max_runs", "Catch up at most", "--misfire-max-runs", "N",
        "with --misfire run_all, catch up only on the newest N missed runs",
        "Maximum number of missed runs to catch up on. Only the newest are run. Leave empty for no limit.",
    ),
    JobField(
        "misfire.per_minute", "Catch-up runs per minute", "--misfire-per-minute", "N",
        "start at most N catch-up runs per minute",
        "How many catch-up runs may start per minute. Leave empty for no limit.",
    ),
    JobField(
        "misfire.if_host_was_up", "Catch up if the host was up", "--if-host-was-up", "",
        "with --misfire run_once on one named node, catch up even after the misfire window, unless the host was off",
        "On one named node, catch up once after any delay, unless the host was off",
    ),
    JobField("retries.count", "Retries", "--retries", "N", "retry a failed run up to N times"),
    JobField(
        "retries.delay_seconds", "Retry delay", "--retry-delay", "DURATION", "delay before the first retry",
    ),
    JobField(
        "retries.backoff", "Backoff factor", "--retry-backoff", "FACTOR",
        "multiply the delay by this factor after each retry",
        "The retry delay is multiplied by this factor after each retry.",
    ),
    JobField(
        "retries.max_delay_seconds", "Maximum retry delay", "--retry-max-delay", "DURATION",
        "maximum delay before a retry",
    ),
    JobField(
        "retries.other_node", "Retry on another node", "--retry-other-node", "", "prefer another node for a retry",
        "Prefer another node for a retry",
    ),
    JobField(
        "pause_after_failures", "Pause after failures", "--pause-after-failures", "N",
        "pause the job after N consecutive failed runs",
        "Pause the job after this many consecutive failed runs. Leave empty to never pause.",
    ),
    JobField(
        "recovery", "A failure is fixed by", "--recovery", "", "which success closes an open failure",
        "A failure stays listed until then, or until you give it up.",
        (
            ("auto", "A later success with the same inputs"), ("any_success", "Any later success"),
            ("same_date", "A success for the same business date"),
        ),
    ),
    JobField(
        "notify.on", "Notify on", "--notify-on", "|".join(JOB_KINDS), "event that sends a notification; repeatable",
    ),
    JobField("notify.channels", "Channels", "--notify-channel", "NAME", "channel to notify; repeatable"),
    JobField(
        "expect_within_seconds", "Late alert after", "--expect-within", "DURATION",
        "alert when no run has succeeded for this long",
        "Alert when no run has succeeded for this long, such as 26h. Leave empty for no alert.",
    ),
    JobField(
        "notify.too_long_seconds", "Long-run alert after", "--notify-too-long", "DURATION",
        "alert when a run takes longer than this",
        "Alert when a run takes longer than this. The run is not killed. Leave empty for no alert.",
    ),
    JobField(
        "must_end_by", "Deadline (SLA)", "--must-end-by", "TIME",
        "deadline (SLA) for each run to finish: a time of day, or a duration after the scheduled time",
        "A time of day such as 06:30, or a duration after the scheduled time such as 2h. You get an alert "
        "when a run is likely to miss the deadline, and when it has missed it.",
    ),
    JobField(
        "notify.after_failures", "Alert after failures", "--notify-after-failures", "N",
        "alert only after this many failures in a row",
        "Alert only after this many failures in a row. A success with other parameters does not "
        "reset the count. A failure that the next run cannot repair, "
        "such as that of one file or business date, alerts at once",
    ),
    JobField(
        "notify.ignore_unusual", "Ignore unusual runs", "--notify-ignore-unusual", "",
        "do not alert on runs with an unusual duration or amount of logs",
        "Do not alert on runs whose duration or amount of logs differs greatly from recent runs",
    ),
    JobField(
        "notify.muted", "Muted", "--notify-muted", "", "send no notifications for this job",
        "Muted: send no notifications for this job",
    ),
    JobField(
        "limits.memory_bytes", "Memory limit", "--memory-bytes", "SIZE",
        "kill a run that uses more memory than this, such as 512M or 2G",
        "A run is killed if its processes together use more memory than this, such as 512M or 2G. Leave empty for no limit.",
    ),
    JobField(
        "limits.cpu_percent", "CPU limit, percent", "--cpu-percent", "N", "CPU limit in percent; 100 is one core",
        "100 percent is one CPU core. Requires nodes that can use cgroups. Leave empty for no limit.",
    ),
    JobField(
        "limits.processes", "Process limit", "--processes", "N", "at most N processes and threads per run",
        "Maximum number of processes and threads per run. A run that exceeds the limit is killed. Leave empty for no limit.",
    ),
    JobField(
        "limits.open_files", "Open files limit", "--open-files", "N", "at most N open files per process",
        "Maximum number of open files per process. Leave empty to use the node's limit.",
    ),
    JobField(
        "limits.log_bytes", "Log size limit", "--log-bytes", "SIZE", "maximum size of the logs of a run",
        "If a run prints more than this, the middle of its logs is dropped. The beginning and the end are stored.",
    ),
    JobField(
        "limits.on_limit", "At the log size limit", "--on-limit", "", "what to do when logs exceed --log-bytes",
        "", (("truncate", "Truncate the logs"), ("kill", "Kill the run")),
    ),
    JobField(
        "limits.files_bytes", "Artifact size limit", "--files-bytes", "SIZE",
        "maximum size of the artifacts of a run",
        "Total size of the files that a run writes to $CRONCORD_FILES. Files over the limit are listed but not stored.",
    ),
    JobField(
        "run_like", "Run like", "--run-like", "CRON",
        "give each run the variables, limits and account checks of the host's cron; requires a node that runs as root",
        "Each run gets the variables and limits that cron would give it on its host. The node must run as root.",
        (
            ("", "Other jobs"), ("cron", "Debian's cron"), ("cronie", "cronie"),
            ("cronie_without_pam", "cronie without PAM"),
        ),
    ),
    JobField("umask", "Umask", "--umask", "MASK", "file mode creation mask, as three octal digits; default 022", "Three octal digits."),
    JobField(
        "nice", "Nice", "--nice", "N", "CPU priority, -20 to 19; a negative value requires a host that allows other users",
        "From -20 to 19; a higher value means a lower CPU priority. A negative value requires a host that allows other users.",
    ),
    JobField(
        "ionice", "I/O priority", "--ionice", "CLASS",
        "I/O priority: none, idle, or best-effort:0 to best-effort:7", "",
        (
            ("none", "Normal"), ("idle", "Only when the disk is idle"), ("best-effort:0", "Best effort 0 (highest)"),
            *((f"best-effort:{number}", f"Best effort {number}") for number in range(1, 7)),
            ("best-effort:7", "Best effort 7 (lowest)"),
        ),
    ),
    JobField(
        "retention.runs", "Runs to keep", "--keep-runs", "N", "retention: keep only the newest N runs",
        "Older runs are deleted. The limit applies separately to runs that started and to skipped or missed runs.",
    ),
    JobField(
        "retention.failures", "Failed runs to keep", "--keep-failures", "N",
        "retention: also keep the newest N failed runs",
        "Number of recent failed runs to keep in addition to “Runs to keep”.",
    ),
    JobField(
        "retention.days", "Days to keep", "--keep-days", "N", "retention: delete runs older than N days",
        "A limit that you enter also deletes the job's last runs and those of open failures.",
    ),
    JobField(
        "retention.bytes", "Logs to keep", "--keep-bytes", "SIZE",
        "retention: delete the oldest runs when the job's logs exceed this size",
        "Maximum total size of the logs of all runs of this job. If the logs exceed it, the oldest runs are deleted.",
    ),
    JobField("environment", "Variables", "--env", "KEY=VALUE", "environment variable for the script; repeatable"),
    JobField(
        "parameters", "Parameters", "--parameter", "NAME[:KIND|:A|B|C][=DEFAULT]",
        "define a parameter that users set when they start a run; a parameter without a default is required; repeatable",
    ),
    JobField("secrets", "Secrets", "--secret", "NAME", "secret to pass as an environment variable; repeatable"),
    JobField(
        "working_directory", "Working directory", "--working-directory", "DIR", "directory to run the script in",
    ),
    JobField(
        "user", "User", "--user", "NAME", "run as this user; the host must allow other users",
        "Unix user that runs the script. Leave empty for the default user, croncord.",
    ),
)  # fmt: skip


BY_NAME: Final = MappingProxyType({field.name: field for field in FIELDS})
TITLES: Final = MappingProxyType(
    {field.name: field.title for field in FIELDS} | {"script_file": "Script file"}
)
"""Display names by field name."""


def fields_of_kind(*kinds: Kind) -> tuple[str, ...]:
    return tuple(field.name for field in FIELDS if field.typed.kind in kinds)


def unusual(job: Mapping[str, Any], *, but: Collection[str] = ()) -> list[tuple[str, Any]]:
    """Return the title and value of each non-default field of a job in its API form.

    `but` excludes the fields that the caller displays separately.
    """
    found = ((field, value_of(job, field.name)) for field in FIELDS if field.name not in but)
    return [
        (field.title, _readable(field, value))
        for field, value in found
        if value != value_of({}, field.name)
    ]


def _readable(field: JobField, value: Any) -> Any:
    if field.name == "wait_for":
        return [*map(wait_condition_text, value)]
    if field.name in ARGUMENT_LISTS:
        return command_text(value)
    if field.typed.kind is Kind.LINES:
        return [f"“{it}”" for it in value]
    if field.typed.kind is Kind.SPAN and value:
        return f"{value} s"
    if field.typed.kind is Kind.SIZE and value:
        return size_text(value)
    if isinstance(value, list) and len(value) > _ENTRIES_SHOWN:
        return [*value[:_ENTRIES_SHOWN], f"and {len(value) - _ENTRIES_SHOWN} more"]
    return value


_ENTRIES_SHOWN: Final = 50
_DEFAULTS: Final[Mapping[str, Any]] = write_fields(JobSpec(name="", script=""))


def value_of(job: Mapping[str, Any], name: str) -> Any:
    """Return a field of a job in its API form, or the default: the API omits unset newer fields."""
    group, dot, inner = name.partition(".")
    for fields in (job, _DEFAULTS):
        held = fields.get(group, {}) if dot else fields
        if (inner or group) in held:
            value = held[inner or group]
            return list(value) if isinstance(value, tuple) else value
    raise KeyError(name)


@cache
def _job_type() -> inspect.Type:
    return inspect.type_info(JobSpec)


def _types_along(name: str) -> list[inspect.Type]:
    """Return the annotated type of each part of a dotted name."""
    path = []
    holder = _job_type()
    for part in name.split("."):
        assert isinstance(holder, inspect.StructType)
        path.append(next(field.type for field in holder.fields if field.encode_name == part))
        holder = _without_metadata(path[-1])
    return path


def _without_metadata(kind: inspect.Type) -> inspect.Type:
    return kind.type if isinstance(kind, inspect.Metadata) else kind


@cache
def _level(name: str) -> int:
    return max(map(field_level, _types_along(name)))


@cache
def _typed(name: str) -> Typed:
    if name in {"script", "schedule", "after", "parameters", "wait_for", *ARGUMENT_LISTS}:
        return Typed(Kind.OWN)
    if name in LOG_TEXTS:
        return Typed(Kind.LINES)
    found = _without_metadata(_types_along(name)[-1])
    may_be_none = isinstance(found, inspect.UnionType)
    if isinstance(found, inspect.UnionType):
        found, *others = (each for each in found.types if not isinstance(each, inspect.NoneType))
        if others:
            return Typed(Kind.SHARE, may_be_none)
    if isinstance(found, inspect.VarTupleType) and isinstance(found.item_type, inspect.IntType):
        return Typed(Kind.CODES)
    if isinstance(found, inspect.IntType) and name.endswith(SIZE_SUFFIXES):
        return Typed(Kind.SIZE, may_be_none, found.ge)
    if isinstance(found, inspect.IntType):
        kind = Kind.SPAN if name.endswith("_seconds") else Kind.COUNT
        return Typed(kind, may_be_none, found.ge)
    return Typed(_KINDS[type(found)], may_be_none)


_KINDS: Final = MappingProxyType(
    {
        inspect.StrType: Kind.TEXT,
        inspect.LiteralType: Kind.CHOICE,
        inspect.FloatType: Kind.NUMBER,
        inspect.DateTimeType: Kind.TIME,
        inspect.BoolType: Kind.TICK,
        inspect.VarTupleType: Kind.LIST,
        inspect.DictType: Kind.PAIRS,
    }
)
