# Replicated state: CONTRIBUTING.md says how to change it.
"""Immutable notification values of the replicated state.

- A `Notification` describes an event, such as a failed run.
- A `Channel` is a destination: a chat, a pager, email addresses or a program.
- A `Delivery` is one notification for one channel. It stays pending until a leader confirms it.
- An `AlertState` holds a job's open alerts, so that each alert and recovery is sent once.
"""

from collections.abc import Mapping
from datetime import date, datetime
from types import MappingProxyType
from typing import Annotated, Literal, get_args

import msgspec

from croncord.domain import feature_level
from croncord.domain.feature_level import since

CHANNEL_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9_.-]*$"
ADDRESS_PATTERN = r"^[^\s@<>,;\"\x00-\x1f\x7f]+@[^\s@<>,;\"\x00-\x1f\x7f]+$"
ChannelName = Annotated[str, msgspec.Meta(min_length=1, max_length=64, pattern=CHANNEL_PATTERN)]
MailAddress = Annotated[str, msgspec.Meta(max_length=254, pattern=ADDRESS_PATTERN)]
_Moment = Annotated[datetime, msgspec.Meta(tz=True)]

JobKind = Literal[
    "failure", "recovery", "missed", "lost", "late", "too_long", "success", "warning", "output"
]
Kind = Literal[
    "failure",
    "recovery",
    "missed",
    "lost",
    "late",
    "too_long",
    "unusual",
    "success",
    "warning",
    "output",
    "approval",
    "no_quorum",
    "quorum",
    "delayed",
    "on_time",
    "node_down",
    "node_up",
    "clock",
    "calendar",
    "source_failure",
    "source_recovery",
    "source_warning",
    "adoption_problem",
    "adoption_recovery",
    "cluster_problem",
    "cluster_recovery",
    "problems",
    "report",
    "test",
]
DEFAULT_KINDS: tuple[JobKind, ...] = ("failure", "recovery", "missed", "lost", "late", "too_long")
"""The job events that send notifications by default."""
JOB_KINDS: tuple[JobKind, ...] = (*DEFAULT_KINDS, "warning", "success", "output")
RESOLVING_KINDS: frozenset[Kind] = frozenset(
    {
        "recovery",
        "success",
        "quorum",
        "on_time",
        "node_up",
        "source_recovery",
        "adoption_recovery",
        "cluster_recovery",
        "test",
    }
)
"""The notifications that report no problem."""
CHANNEL_SEAL = "channel:"
"""Prefix of the name under which a channel's credentials are encrypted."""
CALENDAR_SEAL = "calendar:"
"""Prefix of the name under which a calendar's URL is encrypted."""
SMTP_SEAL = "notify:smtp"
HEARTBEAT_SEAL = "notify:heartbeat"
ChannelKind = Literal[
    "slack",
    "teams",
    "discord",
    "google-chat",
    "mattermost",
    "telegram",
    "pagerduty",
    "opsgenie",
    "alertmanager",
    "ntfy",
    "email",
    "webhook",
    "command",
]
"""See `ChannelKindInfo` for the fields that each kind requires."""
INCIDENT_TOOLS: frozenset[ChannelKind] = frozenset({"pagerduty", "opsgenie", "alertmanager"})
"""They group and repeat alerts themselves, so they always get events."""
PEOPLES_KINDS: frozenset[ChannelKind] = frozenset(
    {"slack", "teams", "discord", "google-chat", "mattermost", "telegram", "ntfy", "email"}
)
"""People read them, so their routine notifications may be combined."""
Style = Literal["changes", "events"]
"""What a channel gets: the changes of the open problems, or one event per run."""


class _Value(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Like `Value`, which cannot be imported because its module imports this one."""


Kinds = Annotated[
    tuple[JobKind, ...],
    msgspec.Meta(max_length=12),
    since(2, "success"),
    since(4, "warning"),
    since(6, "output"),
]
CHANNELS_LISTED_MAX = 20
Channels = Annotated[tuple[ChannelName, ...], msgspec.Meta(max_length=CHANNELS_LISTED_MAX)]


class Notify(_Value, frozen=True, kw_only=True):
    """A job's notification settings: the events to report and the channels to notify."""

    on: Kinds = ()
    """Empty means the cluster's default."""
    channels: Channels = ()
    """Empty means the cluster's default."""
    too_long_seconds: Annotated[int, msgspec.Meta(ge=1, le=366 * 86400)] | None = None
    """Alert while a run is still running after this long; None for no alert."""
    muted: bool = False
    """Send no notifications for the job."""
    ignore_unusual: Annotated[bool, since(2)] = False
    """Disable the detection of unusual runs."""
    after_failures: Annotated[int, msgspec.Meta(ge=1, le=1000), since(6)] = 1
    """Alert only after this many consecutive failures of the same work."""


class Channel(_Value, frozen=True, kw_only=True):
    """A destination for notifications."""

    name: ChannelName
    kind: Annotated[
        ChannelKind,
        since(
            2,
            *("slack", "teams", "discord", "google-chat", "mattermost"),
            *("telegram", "pagerduty", "opsgenie", "ntfy"),
        ),
        since(4, "alertmanager"),
    ]
    shown: str
    """The part shown to users: the URL's host without the path, which may be a secret."""
    sealed: bytes = b""
    """The encrypted URL and key, if any; see `Vault`."""
    key_id: str = ""
    """ID of the encryption key."""
    to: tuple[MailAddress, ...] = ()
    command: str = ""
    """Name of a command that each node's own settings must allow."""
    chat: Annotated[str, since(2)] = ""
    """For Telegram: the chat ID."""
    body: Annotated[str, since(2)] = ""
    """For a webhook: a JSON template with placeholders in braces; empty for the default payload."""
    style: Annotated[Style | None, since(6)] = None
    """None for the default of its kind."""
    updated_at: _Moment
    updated_by: str


DEFAULT_SMTP_PORTS: Mapping[str, int] = MappingProxyType({"starttls": 587, "tls": 465, "none": 587})
MICROSOFT_SMTP_SCOPE = "https://outlook.office365.com/.default"


class SmtpOAuth(_Value, frozen=True, kw_only=True):
    """The OAuth client that gets access tokens for SMTP authentication (XOAUTH2)."""

    token_url: str
    client_id: str
    scope: str


class Smtp(_Value, frozen=True, kw_only=True):
    """SMTP server settings."""

    host: str = ""
    port: int = 587
    security: Literal["starttls", "tls", "none"] = "starttls"
    sender: str = ""
    username: str = ""
    sealed: bytes = b""
    """The password, or with `oauth` the client secret, encrypted."""
    key_id: str = ""
    oauth: Annotated[SmtpOAuth | None, since(4)] = None


class Heartbeat(_Value, frozen=True, kw_only=True):
    """A URL that the leader calls periodically, so that an external monitor detects outages."""

    shown: str = ""
    """Empty if the heartbeat is off."""
    sealed: bytes = b""
    key_id: str = ""
    every_seconds: int = 60


class Route(_Value, frozen=True, kw_only=True):
    """A routing rule: sends the notifications of jobs with a tag or name prefix to these channels."""

    tag: Annotated[str, msgspec.Meta(max_length=128)] = ""
    prefix: Annotated[str, msgspec.Meta(max_length=128)] = ""
    channels: Channels


Weekday = Literal["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)


class ReportPlan(_Value, frozen=True, kw_only=True):
    """Settings of the weekly report, which lists runs, failures and jobs that became slower."""

    channels: Channels = ()
    """Email channels only; empty disables the report."""
    weekday: Weekday = "monday"
    hour: Annotated[int, msgspec.Meta(ge=0, le=23)] = 8
    timezone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"


class NotifySettings(_Value, frozen=True, kw_only=True):
    """Cluster-wide notification settings, including the defaults for jobs."""

    on: Kinds = DEFAULT_KINDS
    channels: Channels = ()
    routes: Annotated[tuple[Route, ...], msgspec.Meta(max_length=200), since(2)] = ()
    """Routing rules for jobs without their own channels. They take precedence over `channels`."""
    report: Annotated[ReportPlan, since(2)] = ReportPlan()
    reported_at: Annotated[_Moment | None, since(2)] = None
    """End of the last reported period, or when reports were enabled."""
    smtp: Smtp = Smtp()
    heartbeat: Heartbeat = Heartbeat()
    no_quorum: bool = True
    """Whether a node that loses quorum notifies `channels`."""
    url: str = ""
    """Base URL of links in notifications if `public_url` is not set."""
    public_url: Annotated[str, since(2)] = ""
    """The cluster's public URL, from a node's settings."""
    updated_at: _Moment | None = None
    updated_by: str = ""

    @property
    def reached_at(self) -> str:
        """The URL at which users reach the cluster; empty if none is set."""
        return self.public_url or self.url


AUTONOMOUS = "autonomous"
"""As `Notification.reason` of `node_down` and `no_quorum`: some jobs continue without the cluster."""
KEEP_ALIVE = "keep_alive"
"""As `Notification.reason` of `test`: the channel has been idle for long."""
MISSING_ENTRY = "missing_entry"
MISSING_ENTRIES = "missing_entries"
"""As `Notification.reason` of `adoption_problem`: the host lacks this adopted entry, or all."""


class Outage(_Value, frozen=True, kw_only=True):
    """The nodes that one `node_down` or `node_up` notification is about."""

    id: str
    """The same from the alert to its last recovery."""
    nodes: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    """For `node_up`: the nodes that were removed instead of coming back."""
    jobs: tuple[str, ...] = ()
    """For `node_down`: the first jobs that no other node can run."""
    more_jobs: int = 0


class LateResult(_Value, frozen=True, kw_only=True):
    """What some runs of a backlog have in common. Fields are named as in `Notification`."""

    run_id: str
    """The one that was reported last."""
    attempt: int
    runs: int = 1
    first_time: _Moment
    last_time: _Moment
    """The first and the last scheduled time."""
    node: str
    state: str
    reason: str = ""
    exit_code: int | None = None
    signal: int | None = None
    detail: str = ""
    excerpt: str = ""
    error: str = ""


class LateFailures(_Value, frozen=True, kw_only=True):
    """A job's failed runs that were reported late, for the style `changes`."""

    at: _Moment
    """Of the last notification that it includes."""
    runs: int
    errors: tuple[tuple[str, int], ...]
    """The distinct errors that it has room for, each with its number of runs."""


ChangeStatus = Literal["new", "unstable", "changed", "open", "ended"]


class ProblemChange(_Value, frozen=True, kw_only=True):
    """What a message says about one problem."""

    status: ChangeStatus
    key: str
    job_id: str = ""
    name: str
    """Of the job, or for example "the calendar holidays"."""
    summary: str
    """Completes a sentence that begins with the name."""
    detail: str = ""
    since: _Moment
    ended_at: _Moment | None = None
    change: Annotated[Literal["", "error", "spread"], feature_level.since(7)] = ""
    """For a problem that the channel knows: it has another error, or more work has failed."""
    late_failures: Annotated[LateFailures | None, feature_level.since(7)] = None
    """Those of which the channel has not been notified yet."""


class ClusterProblem(_Value, frozen=True, kw_only=True):
    """An expiry, a node's own fault or a failing health check. The texts are those of `Problem`."""

    key: str
    name: str
    summary: str
    detail: str = ""
    advice: str = ""
    stage: str = ""
    """Changes when the problem needs attention again."""
    is_critical: bool = False
    subjects: tuple[str, ...] = ()
    """Node names or token IDs."""
    validity: tuple[_Moment, _Moment] | None = None
    """The start and the end of what expires first."""
    job_id: Annotated[str, feature_level.since(7)] = ""
    """The job whose channels get the alert instead of the default ones."""


class Notification(_Value, frozen=True, kw_only=True):
    """A notification about an event."""

    # `level.since` here and in `AlertState`: from Python 3.14 on, a plain `since` means the field.
    kind: Annotated[
        Kind,
        feature_level.since(2, "unusual", "success", "approval", "clock", "calendar", "report"),
        feature_level.since(
            4, "delayed", "on_time", "warning", "source_failure", "source_recovery"
        ),
        feature_level.since(
            5, "node_down", "node_up", "source_warning", "adoption_problem", "adoption_recovery"
        ),
        feature_level.since(6, "problems", "output", "cluster_problem", "cluster_recovery"),
    ]
    at: _Moment
    job_id: str = ""
    job: str = ""
    calendar: Annotated[str, feature_level.since(2)] = ""
    """For `calendar`: the calendar's name."""
    git_source: Annotated[str, feature_level.since(4)] = ""
    """For `source_failure`, `source_recovery` and `source_warning`: the source's name."""
    adoption: Annotated[str, feature_level.since(5)] = ""
    """For `adoption_problem` and `adoption_recovery`: the key of the adoption."""
    run_id: str = ""
    state: str = ""
    reason: str = ""
    node: str = ""
    attempt: int = 0
    nominal_time: _Moment | None = None
    exit_code: int | None = None
    signal: int | None = None
    failures: int = 0
    """Consecutive unsuccessful runs."""
    still: Annotated[int, feature_level.since(2)] = 0
    """For `recovery`, `success` and `node_up`: the number of other nodes with the alert still open."""
    must_end_by: Annotated[_Moment | None, feature_level.since(2)] = None
    """For `too_long`: the run's deadline, if the notification is about it."""
    since: _Moment | None = None
    """For `late`: start of the period without a success. For `delayed` and `recovery`: start of
    the problem."""
    more: int = 0
    """How many more runs or deadlines (`too_long`) this notification covers."""
    source: Annotated[str, feature_level.since(4)] = ""
    """For `missed`: the cause of the run, a value of `Source`."""
    leaves_alert_open: Annotated[bool, feature_level.since(4)] = False
    """For `success`: the run was for an older due time than that of an open alert."""
    open_failures: Annotated[int, feature_level.since(5)] = 0
    """For `success`: the failures of other work that keep the alert open."""
    business_date: Annotated[date | None, feature_level.since(5)] = None
    work: Annotated[str, feature_level.since(5)] = ""
    """What sets the run apart from the job's other runs; see `Work.text`."""
    outage: Annotated[Outage | None, feature_level.since(5)] = None
    detail: str = ""
    excerpt: str = ""
    """The end of the logs, with secrets masked."""
    error: Annotated[str, feature_level.since(5)] = ""
    """The run's stored error; see `error_of`."""
    is_paused: Annotated[bool, feature_level.since(6)] = False
    """Whether `pause_after_failures` has paused the job."""
    is_late_report: Annotated[bool, feature_level.since(6)] = False
    """It sums up a backlog, so `at` is not when the problem began."""
    cluster_problem: Annotated[ClusterProblem | None, feature_level.since(6)] = None
    problems: Annotated[tuple[ProblemChange, ...], feature_level.since(6)] = ()
    """For the style `changes`: the first of the problems that the message is about."""
    problem_counts: Annotated[dict[ChangeStatus, int], feature_level.since(6)] = {}
    """How many there are in all."""
    unsuccessful_runs: Annotated[int, feature_level.since(7)] = 0
    """With `notify.after_failures`: the failed and missed runs of this work, if above `failures`."""
    is_given_up: Annotated[bool, feature_level.since(7)] = False
    """For `recovery`: the failed work was not done."""
    open_since: Annotated[_Moment | None, feature_level.since(7)] = None
    """For an alert that a channel has missed and gets later: when its problem began."""
    is_alert_end: Annotated[bool, feature_level.since(7)] = False
    """For `success`: it ends the alert of a job that sends no `recovery`."""
    other_results: Annotated[tuple[LateResult, ...], feature_level.since(7)] = ()
    """For a backlog: the results that differ from this run's. A size limit cuts the end."""
    repeats: Annotated[int, feature_level.since(7)] = 0
    """For a backlog: how many of the `more` runs had the same result as this one."""
    other_problems: Annotated[tuple[str, ...], feature_level.since(7)] = ()
    """The keys of further problems for which this event stands."""


class DeliveryAttempt(_Value, frozen=True, kw_only=True):
    """One attempt to deliver a notification."""

    at: _Moment
    by: str
    """The sending node, such as `node:n1`."""
    error: str = ""
    """Empty if the channel accepted the notification."""
    answer: Annotated[str, since(2)] = ""
    """The channel's response on success."""


class Delivery(_Value, frozen=True, kw_only=True):
    """The delivery of one notification to one channel."""

    id: str
    """Derived from the notification and the channel, so that receivers can detect duplicates."""
    channel: str
    notice: Notification
    state: Literal["pending", "delivered", "dropped"] = "pending"
    created_at: _Moment
    next_at: _Moment
    """Earliest time of the next attempt."""
    tries: int = 0
    attempts: tuple[DeliveryAttempt, ...] = ()
    """The last ten attempts."""
    finished_at: _Moment | None = None
    detail: str = ""
    """Why it was dropped, or which recipients rejected it."""
    left: Annotated[tuple[str, ...], since(2)] = ()
    """The remaining recipients after a partial delivery; empty means all."""
    sent_by: Annotated[str, since(4)] = ""
    """The node that has transmitted the email and waits for the server's confirmation."""
    unconfirmed: Annotated[int, since(4)] = 0
    """How many transmitted copies the server neither confirmed nor rejected."""


class Unmet(_Value, frozen=True, kw_only=True):
    """A due time for which a job with a deadline has no success, because a run did not succeed."""

    due: _Moment
    scope: str = ""
    """The node, if the run was that of an every-node job with the deadline."""
    job_id: str
    """The job of the run: the job with the deadline, or one upstream of it."""
    run_id: str
    state: str
    reason: str = ""
    business_date: Annotated[date | None, since(5)] = None
    """A success for an earlier date does not meet the deadline."""
    work: Annotated[str, since(5)] = ""
    """The `Work.key` of the job's own run. A success of other work does not meet the deadline."""


class Timer(_Value, frozen=True, kw_only=True):
    """The time since a job's last success that does not count toward being late."""

    restarted_at: _Moment | None = None
    """Nothing before it counts, as after a restore from backup."""
    pauses: tuple[tuple[_Moment, _Moment], ...] = ()
    """The start and end of each finished pause or deletion, oldest first."""
    paused_at: _Moment | None = None
    """The start of the current one."""


class AlertState(_Value, frozen=True, kw_only=True):
    """A job's alert state, which ensures that each alert and recovery is sent once."""

    trouble: dict[str, str] = {}
    """Open alerts: the notification kind by scope (a node, or empty for the whole job)."""
    long_runs: tuple[str, ...] = ()
    """Active runs that were already reported as `too_long`."""
    deadlines: Annotated[dict[str, bool], feature_level.since(2)] = {}
    """Active runs that were reported for `must_end_by`, with whether the deadline had passed."""
    since: _Moment | None = None
    """For `expect_within_seconds`: the last success, or when monitoring started."""
    is_late: bool = False
    """Whether `late` was reported and no run has succeeded since."""
    trouble_due: Annotated[dict[str, _Moment], feature_level.since(4)] = {}
    """The newest due time that each entry of `trouble` is about."""
    skipping: Annotated[tuple[str, ...], feature_level.since(4)] = ()
    """The keys of `trouble` for which repeating skips have caused their one alert."""
    unmet: Annotated[tuple[Unmet, ...], feature_level.since(4)] = ()
    """Due times that wait for a success or for their deadline, oldest first."""
    last_deadline: Annotated[_Moment | None, feature_level.since(4)] = None
    """The newest missed deadline. No deadline up to this one causes another alert."""
    missed_deadline: Annotated[_Moment | None, feature_level.since(6)] = None
    """The deadline of the job's open problem. A later day's replaces it."""
    recorded_until: Annotated[_Moment | None, feature_level.since(6)] = None
    """A heartbeat job's last missed ping or reported failure. Only later pings can be missed."""
    last_unreported: Annotated[_Moment | None, feature_level.since(6)] = None
    """When the newest unreported run of the open alert was marked as lost."""
    set_back: Annotated[tuple[_Moment, _Moment] | None, feature_level.since(6)] = None
    """The start of the timer before and after the clock was set back."""
    timer: Annotated[Timer | None, feature_level.since(7)] = None
    """None if all time after `since` counts."""
