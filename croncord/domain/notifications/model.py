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

from croncord.domain.feature_level import SPARSE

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


Kinds = Annotated[tuple[JobKind, ...], msgspec.Meta(max_length=12)]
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
    ignore_unusual: Annotated[bool, SPARSE] = False
    """Disable the detection of unusual runs."""
    after_failures: Annotated[int, msgspec.Meta(ge=1, le=1000), SPARSE] = 1
    """Alert only after this many consecutive failures of the same work."""


class Channel(_Value, frozen=True, kw_only=True):
    """A destination for notifications."""

    name: ChannelName
    kind: ChannelKind
    shown: str
    """The part shown to users: the URL's host without the path, which may be a secret."""
    sealed: bytes = b""
    """The encrypted URL and key, if any; see `Vault`."""
    key_id: str = ""
    """ID of the encryption key."""
    to: tuple[MailAddress, ...] = ()
    command: str = ""
    """Name of a command that each node's own settings must allow."""
    chat: str = ""
    """For Telegram: the chat ID."""
    body: str = ""
    """For a webhook: a JSON template with placeholders in braces; empty for the default payload."""
    style: Style | None = None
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
    oauth: SmtpOAuth | None = None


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
    routes: Annotated[tuple[Route, ...], msgspec.Meta(max_length=200)] = ()
    """Routing rules for jobs without their own channels. They take precedence over `channels`."""
    report: ReportPlan = ReportPlan()
    reported_at: _Moment | None = None
    """End of the last reported period, or when reports were enabled."""
    smtp: Smtp = Smtp()
    heartbeat: Heartbeat = Heartbeat()
    no_quorum: bool = True
    """Whether a node that loses quorum notifies `channels`."""
    url: str = ""
    """Base URL of links in notifications if `public_url` is not set."""
    public_url: str = ""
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
    change: Literal["", "error", "spread"] = ""
    """For a problem that the channel knows: it has another error, or more work has failed."""
    late_failures: LateFailures | None = None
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
    job_id: str = ""
    """The job whose channels get the alert instead of the default ones."""


class Notification(_Value, frozen=True, kw_only=True):
    """A notification about an event."""

    kind: Kind
    at: _Moment
    job_id: str = ""
    job: str = ""
    calendar: str = ""
    """For `calendar`: the calendar's name."""
    git_source: str = ""
    """For `source_failure`, `source_recovery` and `source_warning`: the source's name."""
    adoption: str = ""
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
    still: int = 0
    """For `recovery`, `success` and `node_up`: the number of other nodes with the alert still open."""
    must_end_by: _Moment | None = None
    """For `too_long`: the run's deadline, if the notification is about it."""
    since: _Moment | None = None
    """For `late`: start of the period without a success. For `delayed` and `recovery`: start of
    the problem."""
    more: int = 0
    """How many more runs or deadlines (`too_long`) this notification covers."""
    source: str = ""
    """For `missed`: the cause of the run, a value of `Source`."""
    leaves_alert_open: bool = False
    """For `success`: the run was for an older due time than that of an open alert."""
    open_failures: int = 0
    """For `success`: the failures of other work that keep the alert open."""
    business_date: date | None = None
    work: str = ""
    """What sets the run apart from the job's other runs; see `Work.text`."""
    outage: Outage | None = None
    detail: str = ""
    excerpt: str = ""
    """The end of the logs, with secrets masked."""
    error: str = ""
    """The run's stored error; see `error_of`."""
    is_paused: bool = False
    """Whether `pause_after_failures` has paused the job."""
    is_late_report: bool = False
    """It sums up a backlog, so `at` is not when the problem began."""
    cluster_problem: ClusterProblem | None = None
    problems: tuple[ProblemChange, ...] = ()
    """For the style `changes`: the first of the problems that the message is about."""
    problem_counts: dict[ChangeStatus, int] = {}
    """How many there are in all."""
    unsuccessful_runs: int = 0
    """With `notify.after_failures`: the failed and missed runs of this work, if above `failures`."""
    is_given_up: bool = False
    """For `recovery`: the failed work was not done."""
    open_since: _Moment | None = None
    """For an alert that a channel has missed and gets later: when its problem began."""
    is_alert_end: bool = False
    """For `success`: it ends the alert of a job that sends no `recovery`."""
    other_results: tuple[LateResult, ...] = ()
    """For a backlog: the results that differ from this run's. A size limit cuts the end."""
    repeats: int = 0
    """For a backlog: how many of the `more` runs had the same result as this one."""
    other_problems: tuple[str, ...] = ()
    """The keys of further problems for which this event stands."""


class DeliveryAttempt(_Value, frozen=True, kw_only=True):
    """One attempt to deliver a notification."""

    at: _Moment
    by: str
    """The sending node, such as `node:n1`."""
    error: str = ""
    """Empty if the channel accepted the notification."""
    answer: str = ""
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
    left: tuple[str, ...] = ()
    """The remaining recipients after a partial delivery; empty means all."""
    sent_by: str = ""
    """The node that has transmitted the email and waits for the server's confirmation."""
    unconfirmed: int = 0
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
    business_date: date | None = None
    """A success for an earlier date does not meet the deadline."""
    work: str = ""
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
    deadlines: dict[str, bool] = {}
    """Active runs that were reported for `must_end_by`, with whether the deadline had passed."""
    since: _Moment | None = None
    """For `expect_within_seconds`: the last success, or when monitoring started."""
    is_late: bool = False
    """Whether `late` was reported and no run has succeeded since."""
    trouble_due: dict[str, _Moment] = {}
    """The newest due time that each entry of `trouble` is about."""
    skipping: tuple[str, ...] = ()
    """The keys of `trouble` for which repeating skips have caused their one alert."""
    unmet: tuple[Unmet, ...] = ()
    """Due times that wait for a success or for their deadline, oldest first."""
    last_deadline: _Moment | None = None
    """The newest missed deadline. No deadline up to this one causes another alert."""
    missed_deadline: _Moment | None = None
    """The deadline of the job's open problem. A later day's replaces it."""
    recorded_until: _Moment | None = None
    """A heartbeat job's last missed ping or reported failure. Only later pings can be missed."""
    last_unreported: _Moment | None = None
    """When the newest unreported run of the open alert was marked as lost."""
    set_back: tuple[_Moment, _Moment] | None = None
    """The start of the timer before and after the clock was set back."""
    timer: Timer | None = None
    """None if all time after `since` counts."""
