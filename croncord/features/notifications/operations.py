"""API operations for notifications. Secret URLs and passwords are write-only."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.model import Value
from croncord.domain.notifications.model import (
    DEFAULT_KINDS,
    MICROSOFT_SMTP_SCOPE,
    ChannelKind,
    Channels,
    Kinds,
    MailAddress,
    ReportPlan,
    Route,
    SmtpOAuth,
    Style,
)
from croncord.operations import NO_CONTENT, Input, Json, Operation, ReadInput, Time, View

URL_CHARACTERS_MAX = 2000
JOB_NAMES_MAX = 100
ROUTES_MAX = 200
Url = Annotated[str, msgspec.Meta(max_length=URL_CHARACTERS_MAX)]
ChannelName = Annotated[str, msgspec.Meta(title="NAME", description="channel name")]
State = Literal["", "pending", "delivered", "dropped"]


class ChannelBody(Value, frozen=True, kw_only=True):
    """Request to create or replace a notification channel.

    The required fields depend on `kind`. `url` and `key` are write-only and are set together. Omit
    both to keep the stored values. Set `make_default` to also add the channel to the default channels.
    `style` is `changes` for combined messages about problems, or `events` for one notification per
    event. Omit it to keep the stored style.
    """

    kind: ChannelKind
    url: Url = ""
    """The URL of a chat or webhook channel, or an override of a service's default URL."""
    key: Annotated[str, msgspec.Meta(max_length=500)] = ""
    """The `telegram` bot token, the `pagerduty` or `opsgenie` key, or the `ntfy` or `alertmanager`
    access token."""
    chat: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For `telegram`: the chat ID."""
    to: Annotated[tuple[MailAddress, ...], msgspec.Meta(max_length=50)] = ()
    """For `email`: the recipients."""
    command: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For `command`: a name from the nodes' `--notify-command` list."""
    body: Annotated[str, msgspec.Meta(max_length=10_000)] = ""
    """For `webhook`: a custom JSON body, with placeholders such as `{headline}`."""
    style: Style | None = None
    """Null keeps the channel's style."""
    make_default: bool = False
    """Also add the channel to the default channels. False leaves the default channels as they are."""


class ChannelView(View, frozen=True, kw_only=True):
    """A notification channel. Its secret URL and key are not included."""

    name: str
    kind: str
    shown: str
    """The URL's host, the email addresses or the command name."""
    hint: str
    """Advice on improving the channel; empty if there is none."""
    to: list[str]
    command: str
    chat: str
    body: str
    """A webhook's custom body; shown only to admins."""
    is_default: bool
    """Whether it receives the notifications of jobs that specify no channel."""
    jobs: list[str]
    """Names of the jobs that use it."""
    is_readable: bool
    """Whether this node can decrypt its URL. If not, the URL must be set again."""
    style: str = "events"
    """`changes` or `events`."""
    error: str = ""
    """Why deliveries fail or fall behind; empty if they do not. Only admins get the cause."""
    failing_since: Time | None = None
    updated_at: Time
    updated_by: str


class SmtpOAuthBody(Value, frozen=True, kw_only=True):
    """OAuth client credentials for SMTP authentication with XOAUTH2, as Microsoft 365 requires.

    `client_secret` is write-only. Omit it to keep the stored secret, which is possible only while the
    SMTP host and the other OAuth settings stay the same.
    """

    token_url: Url
    client_id: Annotated[str, msgspec.Meta(max_length=254)]
    client_secret: Annotated[str, msgspec.Meta(max_length=1000)] | None = None
    scope: Annotated[str, msgspec.Meta(min_length=1, max_length=500)] = MICROSOFT_SMTP_SCOPE


class SmtpBody(Value, frozen=True, kw_only=True):
    """SMTP server settings for email notifications.

    `password` is write-only. Set it to null to keep the stored password. With `oauth`, `username` is
    the mailbox and there is no password. The default `port` is 465 for `tls`, and otherwise 587.
    """

    host: Annotated[str, msgspec.Meta(max_length=253)] = ""
    """Empty disables email."""
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)] | msgspec.UnsetType = msgspec.UNSET
    security: Literal["starttls", "tls", "none"] = "starttls"
    sender: Annotated[str, msgspec.Meta(max_length=254)] = ""
    username: Annotated[str, msgspec.Meta(max_length=254)] = ""
    password: Annotated[str, msgspec.Meta(max_length=1000)] | None = None
    oauth: SmtpOAuthBody | None = None


class HeartbeatBody(Value, frozen=True, kw_only=True):
    """The cluster's dead man's switch.

    The leader pings `url` regularly, so that an external monitor can alert you when the pings stop.
    A null `url` keeps the stored URL, and an empty `url` turns it off.
    """

    url: Url | None = None
    every_seconds: Annotated[int, msgspec.Meta(ge=5, le=86400)] = 60


class NotifySettingsBody(Value, frozen=True, kw_only=True):
    """Cluster-wide notification settings.

    They apply to cluster alerts and to jobs that do not override them.
    """

    on: Kinds = DEFAULT_KINDS
    channels: Channels = ()
    """Default channels, for cluster alerts and for jobs that specify no channel."""
    routes: Annotated[tuple[Route, ...], msgspec.Meta(max_length=ROUTES_MAX)] | None = None
    """Routing rules that send some jobs' notifications to other channels; null keeps the current
    rules."""
    report: ReportPlan | None = None
    """The weekly email report; null keeps the current setting."""
    no_quorum: bool = True
    """Whether a node that has lost quorum notifies these channels itself."""
    url: Url = ""
    """The cluster's base URL, for links in notifications."""
    smtp: SmtpBody = SmtpBody()
    heartbeat: HeartbeatBody = HeartbeatBody()


class SmtpView(View, frozen=True, kw_only=True):
    """SMTP server settings, without the password or the OAuth client secret."""

    host: str
    port: int
    security: str
    sender: str
    username: str
    has_password: bool
    oauth: SmtpOAuth | None


class HeartbeatView(View, frozen=True, kw_only=True):
    """The settings of the dead man's switch.

    `shown` is the URL without its path, or empty if the switch is off.
    """

    shown: str
    every_seconds: int


class NotifySettingsView(View, frozen=True, kw_only=True):
    """Cluster-wide notification settings."""

    on: list[str]
    channels: list[str]
    routes: list[Route]
    report: ReportPlan
    no_quorum: bool
    url: str
    public_url: str
    """From the node's own settings: the URL that nodes respond to. If set, links use it."""
    smtp: SmtpView
    heartbeat: HeartbeatView
    updated_at: Time | None
    updated_by: str


class DeliveryAttemptView(View, frozen=True, kw_only=True):
    """One attempt to deliver a notification. `error` is empty if the attempt succeeded.

    Only admins get the channel's response in `error` and `answer`.
    """

    at: Time
    by: str
    error: str
    answer: str
    """The channel's response to a successful delivery."""


class NotificationView(View, frozen=True, kw_only=True):
    """A notification to one channel and its delivery status: `pending`, `delivered` or `dropped`.

    `awaits_confirmation` is true while an email has been sent and the SMTP server has not responded.
    """

    id: str
    """Sent with the notification, and unchanged on a retry."""
    kind: str
    job: str
    job_id: str
    run: str
    """ID of the related run; empty if there is none."""
    channel: str
    state: str
    text: str
    created_at: Time
    next_at: Time | None
    """Earliest time of the next attempt; null once the delivery has finished."""
    finished_at: Time | None
    awaits_confirmation: bool
    tries: int
    attempts: list[DeliveryAttemptView]
    """The last ten attempts."""
    detail: str
    """Why it was dropped, or which recipients rejected it."""


class NotificationPage(View, frozen=True, kw_only=True):
    """A page of the notification delivery history, newest first.

    `pending` counts the matching notifications on all pages that are waiting for delivery.
    """

    items: list[NotificationView]
    next_cursor: str | None
    pending: int


class JobNames(View, frozen=True, kw_only=True):
    """A number of jobs, and the names of the first 100 in alphabetical order."""

    total: int
    names: list[str]


class ChannelList(View, frozen=True, kw_only=True):
    """All notification channels, sorted by name.

    `reports_failures` is false while no channel receives the failures of any job.
    `failure_channels_work` is false while the last attempt of every such channel has failed.
    `jobs_without_channel` are the jobs whose alerts reach no channel. `jobs_without_event` has the
    jobs that do not send `failure`, or the event of one of their thresholds, by that event. Both
    count only jobs that you can see and that are not muted without an end time.
    """

    items: list[ChannelView]
    reports_failures: bool
    failure_channels_work: bool = True
    jobs_without_channel: JobNames = JobNames(total=0, names=[])
    jobs_without_event: dict[str, JobNames] = msgspec.field(default_factory=dict)


class NotificationQuery(ReadInput, frozen=True, kw_only=True):
    job: str = ""
    """Name or ID."""
    state: tuple[State, ...] = ()
    limit: int = 100
    cursor: str = ""


class SettingsDefinition(Input, frozen=True, kw_only=True):
    body: Json


class ChannelRef(Input, frozen=True, kw_only=True):
    channel: ChannelName


class ChannelDefinition(ChannelRef, frozen=True, kw_only=True):
    body: Json


LIST_NOTIFICATIONS = Operation(
    "GET /api/v1/notifications",
    NotificationQuery,
    NotificationPage,
    "List the notification delivery history, including pending notifications and delivery attempts",
)
GET_SETTINGS = Operation(
    "GET /api/v1/notifications/settings",
    ReadInput,
    NotifySettingsView,
    "Get the cluster-wide notification settings",
    role="admin",
)
PUT_SETTINGS = Operation(
    "PUT /api/v1/notifications/settings",
    SettingsDefinition,
    NotifySettingsView,
    "Replace the cluster-wide notification settings. The SMTP password and the "
    "URL of the dead man's switch are not changed if you omit them",
    role="admin",
    body_schema=NotifySettingsBody,
)
LIST_CHANNELS = Operation(
    "GET /api/v1/notifications/channels",
    ReadInput,
    ChannelList,
    "List notification channels",
    role="operator",
)
PUT_CHANNEL = Operation(
    "PUT /api/v1/notifications/channels/{channel}",
    ChannelDefinition,
    ChannelView,
    "Create or replace a notification channel",
    role="admin",
    body_schema=ChannelBody,
)
DELETE_CHANNEL = Operation(
    "DELETE /api/v1/notifications/channels/{channel}",
    ChannelRef,
    NO_CONTENT,
    "Delete a notification channel. Fails if a job or the notification settings use the channel",
    role="admin",
    status=204,
)
TEST_CHANNEL = Operation(
    "POST /api/v1/notifications/channels/{channel}/test",
    ChannelRef,
    NotificationView,
    "Send a test notification to a channel",
    role="admin",
    status=202,
)
