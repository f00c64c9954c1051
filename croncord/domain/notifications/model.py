# Replicated state: CONTRIBUTING.md says how to change it.
"""What is told about jobs, to whom, and how far it got: the agreed values. Frozen.

A *notice* says what happened. A *channel* is where notices go: a chat, a pager, mail addresses, a program. A *delivery* is one notice on its way to one channel; it stays agreed until a
leader has confirmed it. A *watch* is what the cluster remembers of a job in order to tell of trouble
once and of its end.
"""

from collections.abc import Mapping
from datetime import datetime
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

JobKind = Literal["failure", "recovery", "missed", "lost", "late", "too_long", "success"]
Kind = Literal[
    "failure",
    "recovery",
    "missed",
    "lost",
    "late",
    "too_long",
    "unusual",
    "success",
    "approval",
    "no_quorum",
    "quorum",
    "delayed",
    "on_time",
    "clock",
    "calendar",
    "report",
    "test",
]
USUAL_KINDS: tuple[JobKind, ...] = ("failure", "recovery", "missed", "lost", "late", "too_long")
"""What is told of jobs when nobody says otherwise."""
JOB_KINDS: tuple[JobKind, ...] = (*USUAL_KINDS, "success")
CHANNEL_SEAL = "channel:"
"""What is secret about a channel is sealed under this and its name."""
CALENDAR_SEAL = "calendar:"
"""The address of a calendar is sealed under this and the calendar's name."""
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
"""`croncord.domain.notifications.channel_kinds` says what each needs."""


class _Value(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base, as `croncord.domain.model.Value`, which needs this module."""


Kinds = Annotated[tuple[JobKind, ...], msgspec.Meta(max_length=12), since(2, "success")]
CHANNELS_LISTED_MAX = 20
Channels = Annotated[tuple[ChannelName, ...], msgspec.Meta(max_length=CHANNELS_LISTED_MAX)]


class Notify(_Value, frozen=True, kw_only=True):
    """A job's notification settings: the events to report and the channels to notify."""

    on: Kinds = ()
    """Empty: as the cluster's settings say."""
    channels: Channels = ()
    """Empty: as the cluster's settings say."""
    too_long_seconds: Annotated[int, msgspec.Meta(ge=1, le=366 * 86400)] | None = None
    """A run that takes longer is told of while it runs; None: never."""
    muted: bool = False
    """Tell nobody anything."""
    ignore_unusual: Annotated[bool, since(2)] = False
    """Do not look for runs that are far from what is usual for the job."""


class Channel(_Value, frozen=True, kw_only=True):
    """Where notices go."""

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
    """What people may see of it: the host of an address, not its path, which may be a secret."""
    sealed: bytes = b""
    """Its address, and its key if it has one, encrypted; see `croncord.protocol.ports.Vault`."""
    key_id: str = ""
    """Which key it was encrypted with."""
    to: tuple[MailAddress, ...] = ()
    command: str = ""
    """A name in the list of commands that each node's own settings allow."""
    chat: Annotated[str, since(2)] = ""
    """Of Telegram: the id of the chat."""
    body: Annotated[str, since(2)] = ""
    """Of a webhook: the JSON it is given, with names in braces; empty: the usual one."""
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
    """The server that takes mail."""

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
    """An address that the leader calls for ever, so that somebody outside notices when it stops."""

    shown: str = ""
    """Empty: no heartbeat."""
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
    """Of kind `email`; empty: no report."""
    weekday: Weekday = "monday"
    hour: Annotated[int, msgspec.Meta(ge=0, le=23)] = 8
    timezone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"


class NotifySettings(_Value, frozen=True, kw_only=True):
    """What holds for all jobs that say nothing else, and for the cluster itself."""

    on: Kinds = USUAL_KINDS
    channels: Channels = ()
    routes: Annotated[tuple[Route, ...], msgspec.Meta(max_length=200), since(2)] = ()
    """Who is told of jobs that name no channel, before the channels above."""
    report: Annotated[ReportPlan, since(2)] = ReportPlan()
    reported_at: Annotated[_Moment | None, since(2)] = None
    """Until when reports were sent, or since when they are wished."""
    smtp: Smtp = Smtp()
    heartbeat: Heartbeat = Heartbeat()
    no_quorum: bool = True
    """Whether a node that sees no majority tells the channels above."""
    url: str = ""
    """Where links in notices lead while there is no public address."""
    public_url: Annotated[str, since(2)] = ""
    """Where people reach the cluster, as a node was told."""
    updated_at: _Moment | None = None
    updated_by: str = ""

    @property
    def reached_at(self) -> str:
        """Where people reach the cluster; empty when nobody said."""
        return self.public_url or self.url


class Notice(_Value, frozen=True, kw_only=True):
    """What happened."""

    # `level.since` here and in `Watch`: from Python 3.14 on, a plain `since` means the field.
    kind: Annotated[
        Kind,
        feature_level.since(2, "unusual", "success", "approval", "clock", "calendar", "report"),
        feature_level.since(4, "delayed", "on_time"),
    ]
    at: _Moment
    job_id: str = ""
    job: str = ""
    calendar: Annotated[str, feature_level.since(2)] = ""
    """Of `calendar`: its name."""
    run_id: str = ""
    state: str = ""
    reason: str = ""
    node: str = ""
    attempt: int = 0
    nominal_time: _Moment | None = None
    exit_code: int | None = None
    signal: int | None = None
    failures: int = 0
    """How many runs in a row did not succeed."""
    still: Annotated[int, feature_level.since(2)] = 0
    """Of `recovery` and `success`: on how many other nodes the job is in trouble."""
    must_end_by: Annotated[_Moment | None, feature_level.since(2)] = None
    """Of `too_long`: when the run must have ended, if that is what it is told for."""
    since: _Moment | None = None
    """Of `late`: since when nothing succeeded. Of `delayed`: since when runs are delayed."""
    more: int = 0
    """How many more runs (`missed`) or deadlines (`too_long`) this notification covers."""
    source: Annotated[str, feature_level.since(4)] = ""
    """Of `missed`: what caused the run, a value of `croncord.domain.runs.gates.Source`."""
    leaves_alert_open: Annotated[bool, feature_level.since(4)] = False
    """Of `success`: the run was for an older due time than that of an open alert."""
    detail: str = ""
    excerpt: str = ""
    """The end of the output; secrets are masked in it."""


class DeliveryAttempt(_Value, frozen=True, kw_only=True):
    """One time that a node tried to hand a notice over."""

    at: _Moment
    by: str
    """`node:n1`."""
    error: str = ""
    """Empty: the channel took it."""
    answer: Annotated[str, since(2)] = ""
    """What the channel said when it took it."""


class Delivery(_Value, frozen=True, kw_only=True):
    """One notice on its way to one channel."""

    id: str
    """A function of what is told and to whom; receivers can know a repetition by it."""
    channel: str
    notice: Notice
    state: Literal["pending", "delivered", "dropped"] = "pending"
    created_at: _Moment
    next_at: _Moment
    """When it is tried next, at the earliest."""
    tries: int = 0
    attempts: tuple[DeliveryAttempt, ...] = ()
    """The last ten."""
    finished_at: _Moment | None = None
    detail: str = ""
    """Why it was dropped, or who of several receivers refused it."""
    left: Annotated[tuple[str, ...], since(2)] = ()
    """Who of several receivers is still to get it, once others have; empty: all of them."""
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


class Watch(_Value, frozen=True, kw_only=True):
    """What is remembered of a job in order to tell of trouble once, and of its end."""

    trouble: dict[str, str] = {}
    """What is wrong since the last success: kind of notice by lane (the node of an every-node job)."""
    long_runs: tuple[str, ...] = ()
    """Open runs that were told of as `too_long`."""
    deadlines: Annotated[dict[str, bool], feature_level.since(2)] = {}
    """Open runs that were told of because of `must_end_by`; whether that time had come."""
    since: _Moment | None = None
    """With `expect_within_seconds`: the last success, or since when one is expected."""
    is_late: bool = False
    """Whether `late` was told and nothing has succeeded since."""
    trouble_due: Annotated[dict[str, _Moment], feature_level.since(4)] = {}
    """The newest due time that each entry of `trouble` is about."""
    skipping: Annotated[tuple[str, ...], feature_level.since(4)] = ()
    """The keys of `trouble` for which repeating skips have caused their one alert."""
    unmet: Annotated[tuple[Unmet, ...], feature_level.since(4)] = ()
    """Due times that wait for a success or for their deadline, oldest first."""
    last_deadline: Annotated[_Moment | None, feature_level.since(4)] = None
    """The newest missed deadline. No deadline up to this one causes another alert."""
