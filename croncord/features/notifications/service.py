"""Notification channels, cluster-wide notification settings and delivery history."""

import json
import secrets
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from urllib.parse import urlsplit

import msgspec

from croncord.clock import to_milliseconds
from croncord.domain.expiry import OPSGENIE_SHUTDOWN, OPSGENIE_SUCCESSORS
from croncord.domain.fields import read_fields
from croncord.domain.notifications.model import (
    CHANNEL_SEAL,
    CHANNELS_LISTED_MAX,
    HEARTBEAT_SEAL,
    INCIDENT_TOOLS,
    Channel,
    ChannelName,
    Delivery,
    Heartbeat,
    Notification,
    NotifySettings,
    ReportPlan,
    Route,
)
from croncord.domain.notifications.routing import style_of
from croncord.domain.notifications.text import headline
from croncord.domain.runs.record import milliseconds
from croncord.errors import Conflict, FieldError, Invalid, NotReady, ScheduleError, StoreError
from croncord.features.notifications import operations as ops
from croncord.features.notifications.channels.body_template import body_template_error
from croncord.features.notifications.channels.kinds import KINDS, ChannelField, service_at
from croncord.features.notifications.delivery.digest import COUNTED
from croncord.features.notifications.operations import (
    ChannelBody,
    HeartbeatBody,
    NotifySettingsBody,
)
from croncord.features.notifications.smtp_settings import smtp_errors, updated_smtp
from croncord.net.http_client import mail_address_error, redacted_url, url_error
from croncord.operations import Json, ReadInput
from croncord.schedule.zones import zone_info
from croncord.service import Services
from croncord.service.alert_routing import alert_coverage
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.job_references import job_names_by
from croncord.service.lookup import find_job
from croncord.service.paging import page
from croncord.service.problems.of_channels import channel_problem
from croncord.state.notifications.channels import DeleteChannel, PutChannel, SetNotifySettings
from croncord.state.notifications.deliveries import CHANNEL_ERRORS, ChannelErrors, SendTest
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

ANSWER_SECONDS = 15.0
"""How long a test notification waits for the channel's response."""
_HIDDEN_ERROR = "delivery failed; admins can see the cause"
_INCOMPLETE_ROUTE = (
    "a routing rule needs at least one channel, plus a tag or a job name prefix to select jobs"
)


class NotificationService:
    """Manages notification channels and settings, and lists deliveries."""

    def __init__(self, services: Services) -> None:
        self._policy = services.policy
        self._state_client = services.state_client
        self._vault = services.vault

    # Delivery history

    @implements(ops.LIST_NOTIFICATIONS)
    async def list_deliveries(
        self, caller: Caller, query: ops.NotificationQuery
    ) -> ops.NotificationPage:
        """Return a page of pending and recently finished deliveries, newest first."""
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        job_id = find_job(state, caller, query.job).id if query.job else ""
        states = values_of(query.state)
        found = [
            visible
            for table in (state.deliveries, state.delivered)
            for delivery in table.values()
            if (not job_id or _names_job(delivery.notice, job_id))
            and (not states or delivery.state in states)
            and (visible := _visible_part(state, caller, delivery))
        ]
        shown, next_cursor = page(
            ((milliseconds(it.created_at), it.id, it) for it in found),
            descending=True,
            limit=query.limit,
            cursor=query.cursor,
        )
        if not caller.may("admin"):
            shown = [_without_responses(it) for it in shown]
        return ops.NotificationPage(
            items=[_notification_view(it) for it in shown],
            next_cursor=next_cursor,
            pending=sum(delivery.state == "pending" for delivery in found),
        )

    # Channels

    @implements(ops.LIST_CHANNELS)
    async def list_channels(self, caller: Caller, query: ReadInput) -> ops.ChannelList:
        """Return the channels, sorted by name, to callers who can edit a job."""
        caller.require_some_job("edit")
        state = await self._state_client.read(stale=bool(query.stale))
        items = await self._views(caller, *(it for _, it in sorted(state.channels.items())))
        coverage = await alert_coverage(self._state_client, caller)
        works = any(it not in CHANNEL_ERRORS.of(state) for it in coverage.failure_channels)
        return ops.ChannelList(
            items=items,
            reports_failures=coverage.reports_failures,
            failure_channels_work=works,
            jobs_without_channel=_job_names(coverage.without_channel),
            jobs_without_event={
                event: _job_names(names) for event, names in coverage.without_event.items()
            },
        )

    @implements(ops.PUT_CHANNEL)
    async def put_channel(self, caller: Caller, request: ops.ChannelDefinition) -> ops.ChannelView:
        caller.require("admin")
        name = request.channel
        _check_name(name)
        body = read_fields(ChannelBody, request.body)
        state = await self._state_client.read()
        old = state.channels.get(name)
        if old is not None and old.kind != body.kind:
            old = None  # nothing carries over to a channel of another kind
        # The URL is encrypted together with the key. Every kind with a key also accepts a URL.
        has_secret = "url" in (*KINDS[body.kind].needs, *KINDS[body.kind].takes)
        # An edit without a URL and a key keeps the stored ones.
        is_kept = old is not None and has_secret and not (body.url or body.key)
        url = body.url or KINDS[body.kind].url
        errors = _channel_errors(body, is_kept=is_kept)
        if has_secret and not is_kept and not errors:
            errors += self._host_errors("url", urlsplit(url).hostname)
        if body.make_default:
            errors += _default_channel_errors(state, name)
        if errors:
            raise Invalid(errors)
        if is_kept and old is not None:
            sealed = old.sealed
            key_id = old.key_id
            shown = old.shown
        elif has_secret:
            sealed, key_id = self._seal_channel(name, _secret_of(body), old)
            shown = redacted_url(url)
        else:
            sealed = b""
            key_id = ""
            shown = body.command or ", ".join(body.to)

        def command(at: datetime) -> PutChannel:
            channel = Channel(
                name=name,
                kind=body.kind,
                shown=shown,
                sealed=sealed,
                key_id=key_id,
                to=body.to,
                command=body.command,
                chat=body.chat,
                body=body.body,
                updated_at=at,
                updated_by=caller.name,
            )
            return PutChannel(at=at, by=caller.name, channel=_with_style(channel, body, old))

        channel = await self._state_client.propose(command)
        if body.make_default and name not in self._state_client.state.notify_rule.channels:
            await self._state_client.propose(lambda at: self._adding_default(caller, name, at))
        return (await self._views(caller, channel))[0]

    async def put_channel_with_server(
        self, caller: Caller, request: ops.ChannelDefinition, server: Json
    ) -> None:
        """Save an email channel and the SMTP settings. If either is invalid, save neither."""
        caller.require("admin")
        smtp = read_fields(NotifySettingsBody, {"smtp": server}).smtp
        old = (await self._state_client.read()).notify_rule.smtp
        if not smtp.host:
            raise Invalid([FieldError("smtp.host", "is required to send email")])
        if errors := [*smtp_errors(smtp, old)] or [*self._smtp_host_errors(smtp)]:
            raise Invalid(errors)
        new = updated_smtp(smtp, old, self._seal)
        await self.put_channel(caller, request)
        await self._state_client.propose(lambda at: self._changing(caller, at, smtp=new))

    def _adding_default(self, caller: Caller, name: str, at: datetime) -> SetNotifySettings:
        channels = dict.fromkeys((*self._state_client.state.notify_rule.channels, name))
        return self._changing(caller, at, channels=tuple(channels))

    def _changing(self, caller: Caller, at: datetime, **changes: object) -> SetNotifySettings:
        settings = msgspec.structs.replace(
            self._state_client.state.notify_rule,
            updated_at=to_milliseconds(at),
            updated_by=caller.name,
            **changes,
        )
        return SetNotifySettings(at=at, by=caller.name, settings=settings)

    @implements(ops.DELETE_CHANNEL)
    async def delete_channel(self, caller: Caller, ref: ops.ChannelRef) -> None:
        """Delete a channel. Raises NotFound, or Conflict if a job or the settings use it."""
        caller.require("admin")
        await self._state_client.propose(
            lambda at: DeleteChannel(at=at, by=caller.name, name=ref.channel)
        )

    @implements(ops.TEST_CHANNEL)
    async def test_channel(self, caller: Caller, ref: ops.ChannelRef) -> ops.NotificationView:
        """Send a test notification and return the result of the first attempt.

        Returns the pending delivery after a timeout. Raises NotFound.
        """
        caller.require("admin")
        key = f"test-{secrets.token_hex(8)}"
        delivery = await self._state_client.propose(
            lambda at: SendTest(at=at, by=caller.name, delivery_id=key, channel=ref.channel)
        )
        return _notification_view(await self._wait_for_attempt(delivery))

    async def _wait_for_attempt(self, delivery: Delivery) -> Delivery:
        """Return the delivery after the leader's first attempt, or unchanged after a timeout."""
        clock = self._state_client.clock
        until = clock.monotonic() + ANSWER_SECONDS
        while delivery.tries == 0 and clock.monotonic() < until:
            await clock.sleep(0.1)
            state = self._state_client.state
            known = state.deliveries.get(delivery.id) or state.delivered.get(delivery.id)
            delivery = known or delivery
        return delivery

    # Settings

    async def settings(self, caller: Caller, *, stale: bool = False) -> ops.NotifySettingsView:
        caller.require("admin")
        return _settings_view((await self._state_client.read(stale=stale)).notify_rule)

    async def put_settings(self, caller: Caller, fields: Json) -> ops.NotifySettingsView:
        """Replace the cluster-wide settings. Omitted secrets are preserved."""
        caller.require("admin")
        body = read_fields(NotifySettingsBody, fields)
        state = await self._state_client.read()
        old = state.notify_rule
        errors = [*smtp_errors(body.smtp, old.smtp), *_url_errors(body), *_route_errors(body)]
        errors += _report_errors(body.report)
        if not errors:
            errors += self._smtp_host_errors(body.smtp)
            errors += self._host_errors(
                "heartbeat.url", urlsplit(body.heartbeat.url or "").hostname
            )
        if errors:
            raise Invalid(errors)
        smtp = updated_smtp(body.smtp, old.smtp, self._seal)
        heartbeat = self._heartbeat(body.heartbeat, old)

        def command(at: datetime) -> SetNotifySettings:
            settings = NotifySettings(
                on=tuple(dict.fromkeys(body.on)),
                channels=tuple(dict.fromkeys(body.channels)),
                report=old.report if body.report is None else body.report,
                routes=old.routes if body.routes is None else body.routes,
                smtp=smtp,
                heartbeat=heartbeat,
                no_quorum=body.no_quorum,
                url=body.url,
                public_url=old.public_url,
                updated_at=to_milliseconds(at),
                updated_by=caller.name,
            )
            return SetNotifySettings(at=at, by=caller.name, settings=settings)

        return _settings_view(await self._state_client.propose(command))

    async def replace_route(self, caller: Caller, old: Route | None, fields: Json | None) -> None:
        """Change one routing rule. Without `old` it is added, and without `fields` deleted."""
        caller.require("admin")
        new = [] if fields is None else [read_fields(Route, fields)]
        if not all(map(_is_complete, new)):
            raise Invalid([FieldError("rule", _INCOMPLETE_ROUTE)])
        routes = list((await self._state_client.read()).notify_rule.routes)
        position = routes.index(old) if old in routes else len(routes)
        routes[position : position + 1] = new
        if len(routes) > ops.ROUTES_MAX:
            raise Conflict(
                f"there can be at most {ops.ROUTES_MAX} routing rules", hint="Delete a rule first."
            )
        await self._state_client.propose(
            lambda at: self._changing(caller, at, routes=tuple(routes))
        )

    def _smtp_host_errors(self, smtp: ops.SmtpBody) -> Iterator[FieldError]:
        yield from self._host_errors("smtp.host", smtp.host)
        if smtp.oauth is not None:
            host = urlsplit(smtp.oauth.token_url).hostname
            yield from self._host_errors("smtp.oauth.token_url", host)

    def _host_errors(self, field: str, host: str | None) -> Iterator[FieldError]:
        if host and (message := self._policy.host_error(host)):
            yield FieldError(field, message)

    def _heartbeat(self, body: HeartbeatBody, old: NotifySettings) -> Heartbeat:
        every = body.every_seconds
        if body.url is None:
            return msgspec.structs.replace(old.heartbeat, every_seconds=every)
        if not body.url:
            return Heartbeat(every_seconds=every)
        sealed, key_id = self._seal(HEARTBEAT_SEAL, body.url)
        return Heartbeat(
            shown=redacted_url(body.url), sealed=sealed, key_id=key_id, every_seconds=every
        )

    def _seal_channel(self, name: str, secret: str, old: Channel | None) -> tuple[bytes, str]:
        """Keep an equal secret as it is stored. A new destination gets the open problems again."""
        label = f"{CHANNEL_SEAL}{name}"
        vault = self._vault
        if old is not None and vault is not None and old.key_id == vault.key_id:
            with suppress(StoreError):  # it is replaced
                if vault.open(label, old.sealed) == secret:
                    return old.sealed, old.key_id
        return self._seal(label, secret)

    def _seal(self, name: str, value: str) -> tuple[bytes, str]:
        if self._vault is None:
            raise NotReady("this node has no encryption key, so it cannot store secrets")
        return self._vault.seal(name, value), self._vault.key_id

    async def _views(self, caller: Caller, *channels: Channel) -> list[ops.ChannelView]:
        if not channels:
            return []
        state = self._state_client.state
        vault = self._vault
        jobs = await job_names_by(state, caller, lambda spec: spec.notify.channels)
        now = self._state_client.now()
        failing = {it.name: found for it in channels if (found := _fault(state, it.name, now))}
        errors = {
            name: it.last if caller.may("admin") else _HIDDEN_ERROR for name, it in failing.items()
        }
        return [
            ops.ChannelView.of(
                it,
                is_default=it.name in state.notify_rule.channels,
                jobs=[*jobs.get(it.name, ())],
                is_readable=not it.sealed or (vault is not None and vault.opens(it.key_id)),
                hint=_hint(it),
                style=style_of(it),
                error=errors.get(it.name, ""),
                failing_since=iso_utc(failing[it.name].since) if it.name in failing else None,
                body=it.body if caller.may("admin") else "",
            )
            for it in channels
        ]


def _fault(state: ClusterState, name: str, now: datetime) -> ChannelErrors | None:
    """Return why the last attempt failed, or else the channel's rejections or backlog."""
    problem = channel_problem(state, name, now)
    if name in CHANNEL_ERRORS.of(state) or problem is None:
        return CHANNEL_ERRORS.of(state).get(name)
    return ChannelErrors(since=problem.since or now, last=problem.detail)


def _job_names(names: list[str]) -> ops.JobNames:
    return ops.JobNames(total=len(names), names=names[: ops.JOB_NAMES_MAX])


def _settings_view(settings: NotifySettings) -> ops.NotifySettingsView:
    smtp = settings.smtp
    return ops.NotifySettingsView.of(
        settings,
        smtp=ops.SmtpView.of(smtp, has_password=bool(smtp.sealed) and smtp.oauth is None),
        heartbeat=ops.HeartbeatView.of(settings.heartbeat),
    )


def _hint(channel: Channel) -> str:
    """Return advice for a service that shuts down, or that has a better channel kind than `webhook`."""
    if service_at(channel.shown) == "opsgenie":
        return f"{OPSGENIE_SHUTDOWN}; before then, move to {OPSGENIE_SUCCESSORS}"
    service = service_at(channel.shown) if channel.kind == "webhook" and not channel.body else None
    if service is None:
        return ""
    return (
        f"this URL belongs to {KINDS[service].title}; use the channel kind {service} to send "
        "messages in that service's format"
    )


def _names_job(notification: Notification, job_id: str) -> bool:
    return notification.job_id == job_id or any(it.job_id == job_id for it in notification.problems)


def _visible_part(state: ClusterState, caller: Caller, delivery: Delivery) -> Delivery | None:
    """Return the delivery, reduced to the caller's jobs if it is also about something else.

    Users who are limited to tags see no node alert.
    """
    notification = delivery.notice
    own = tuple(it for it in notification.problems if sees_job_id(state, caller, it.job_id))
    if sees_job_id(state, caller, notification.job_id) and own == notification.problems:
        return delivery
    if not own:
        return None
    counts = Counter(it.status for it in own)
    part = Notification(kind="problems", at=notification.at, problems=own, problem_counts=counts)
    return msgspec.structs.replace(delivery, notice=part)


def _without_responses(delivery: Delivery) -> Delivery:
    """Return a delivery without what the channel's host responded: it may be an internal service."""
    replace = msgspec.structs.replace
    attempts = tuple(
        replace(
            it, error=it.error and _HIDDEN_ERROR, answer=COUNTED if it.answer == COUNTED else ""
        )
        for it in delivery.attempts
    )
    rejected = delivery.detail and "the mail server rejected some recipients"
    detail = delivery.detail if delivery.state == "dropped" else rejected
    return replace(delivery, attempts=attempts, detail=detail)


def _notification_view(delivery: Delivery) -> ops.NotificationView:
    notification = delivery.notice
    return ops.NotificationView.of(
        delivery,
        kind=notification.kind,
        job=notification.job,
        job_id=notification.job_id,
        run=notification.run_id,
        text=headline(notification),
        awaits_confirmation=delivery.state == "pending" and bool(delivery.sent_by),
        next_at=iso_utc(delivery.next_at) if delivery.state == "pending" else None,
        attempts=[ops.DeliveryAttemptView.of(it) for it in delivery.attempts],
    )


class _Named(msgspec.Struct):
    name: ChannelName


def _check_name(name: str) -> None:
    try:
        msgspec.convert({"name": name}, _Named)
    except msgspec.ValidationError:
        message = (
            "must be at most 64 letters, digits or `._-` characters, and must start with a "
            "letter or digit"
        )
        raise Invalid([FieldError("name", message)]) from None
    if name.endswith("\n"):  # `$` matches before a trailing newline
        raise Invalid([FieldError("name", "must not end with a newline")])


def _secret_of(body: ChannelBody) -> str:
    """Return the text to encrypt: the bare URL for a webhook, otherwise URL and key as JSON."""
    return body.url if body.kind == "webhook" else json.dumps({"url": body.url, "key": body.key})


def _with_style(channel: Channel, body: ChannelBody, old: Channel | None) -> Channel:
    """Give the channel the requested style, or else the one that it had."""
    style = body.style
    if not style and old is not None:
        style = old.style
    if style == style_of(channel):  # the default is not stored, so it needs no feature level
        return channel
    return msgspec.structs.replace(channel, style=style)


def _default_channel_errors(state: ClusterState, name: str) -> Iterator[FieldError]:
    if len({*state.notify_rule.channels, name}) > CHANNELS_LISTED_MAX:
        message = f"there can be at most {CHANNELS_LISTED_MAX} default channels; remove one first"
        yield FieldError("make_default", message)


def _channel_errors(body: ChannelBody, *, is_kept: bool) -> list[FieldError]:
    """Validate a channel. With `is_kept`, it keeps its stored URL and key."""
    errors = [*_presence_errors(body, is_kept=is_kept), *_url_and_key_errors(body)]
    errors += [FieldError("to", message) for to in body.to if (message := mail_address_error(to))]
    if body.style == "changes" and body.kind in INCIDENT_TOOLS:
        title = KINDS[body.kind].title
        errors.append(FieldError("style", f"must be events, because {title} groups alerts itself"))
    if body.body and (message := body_template_error(body.body)):
        errors.append(FieldError("body", message))
    return errors


def _presence_errors(body: ChannelBody, *, is_kept: bool) -> Iterator[FieldError]:
    """Report the fields that the channel's kind does not support, and the missing ones."""
    kind = KINDS[body.kind]
    given: dict[ChannelField, object] = {
        "url": body.url,
        "key": body.key,
        "chat": body.chat,
        "to": body.to,
        "command": body.command,
        "body": body.body,
    }
    for field, value in given.items():
        if value and field not in (*kind.needs, *kind.takes):
            yield FieldError(field, f"is not supported for {body.kind} channels")
    for field in kind.needs:
        is_stored = is_kept and field in ("url", "key")
        if not given[field] and not is_stored:
            yield FieldError(field, f"is required for {body.kind} channels: {kind.get}")


def _url_and_key_errors(body: ChannelBody) -> Iterator[FieldError]:
    if body.url and (message := url_error(body.url)):
        yield FieldError("url", message)
    elif body.url and body.kind == "ntfy" and not urlsplit(body.url).path.strip("/"):
        yield FieldError("url", "must end with a topic, such as https://ntfy.sh/backups")
    elif body.key and body.kind == "alertmanager" and "@" in urlsplit(body.url).netloc:
        message = "cannot be combined with a username and password in the URL; remove one of them"
        yield FieldError("key", message)
    if not body.key.isascii() or not body.key.isprintable() or " " in body.key:
        yield FieldError(
            "key",
            "must be printable ASCII without spaces; copy the key exactly as the service shows it",
        )


def _url_errors(body: NotifySettingsBody) -> list[FieldError]:
    urls = {"url": body.url, "heartbeat.url": body.heartbeat.url}
    return [
        FieldError(field, message)
        for field, url in urls.items()
        if url and (message := url_error(url))
    ]


def _route_errors(body: NotifySettingsBody) -> list[FieldError]:
    return [
        FieldError(f"routes[{number}]", _INCOMPLETE_ROUTE)
        for number, route in enumerate(body.routes or ())
        if not _is_complete(route)
    ]


def _is_complete(route: Route) -> bool:
    return bool((route.tag or route.prefix) and route.channels)


def _report_errors(report: ReportPlan | None) -> Iterator[FieldError]:
    if report is None or not report.channels:
        return
    try:
        zone_info(report.timezone)
    except ScheduleError:
        yield FieldError("report.timezone", "must be a time zone name such as Europe/Berlin")
