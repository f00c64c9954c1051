"""Routes a notification to the sender for its channel type."""

import json
from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, Final
from urllib.parse import urlsplit

from croncord.clock import Clock, SystemClock
from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.model import (
    CHANNEL_SEAL,
    HEARTBEAT_SEAL,
    INCIDENT_TOOLS,
    PEOPLES_KINDS,
    SMTP_SEAL,
    Channel,
    ChannelKind,
    Delivery,
    Smtp,
)
from croncord.domain.notifications.routing import is_rejected
from croncord.domain.notifications.text import link_to, payload, slack_escaped
from croncord.errors import StoreError
from croncord.features.notifications.channels import chats, incidents, webhook
from croncord.features.notifications.channels.body_template import filled
from croncord.features.notifications.channels.chats import Address
from croncord.features.notifications.channels.command import run_command
from croncord.features.notifications.channels.context import base_url, job_facts
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.channels.mail import Mailer, compose
from croncord.features.notifications.channels.message import (
    Message,
    whole_message,
    without_printed_text,
)
from croncord.features.notifications.channels.sizes import Build, SizeLimits, fitted
from croncord.features.notifications.channels.smtp import encoded
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt, Request
from croncord.protocol.ports import Vault
from croncord.state.notifications.incidents import incident_cluster_id
from croncord.state.state import ClusterState

SERVICES: Final[Mapping[ChannelKind, Callable[[Address, Message], Request]]] = MappingProxyType(
    {
        "slack": chats.slack,
        "teams": chats.teams,
        "discord": chats.discord,
        "google-chat": chats.google_chat,
        "mattermost": chats.mattermost,
        "telegram": chats.telegram,
        "pagerduty": incidents.pagerduty,
        "opsgenie": incidents.opsgenie,
        "ntfy": chats.ntfy,
    }
)
"""The sender of each chat and incident service."""

_REJECTIONS_BEFORE_BARE: Final = 2
"""After so many, a chat, ntfy or email gets a rejected message without errors and logs."""


class Senders:
    """Sends a node's outgoing notifications, and pings the dead man's switch."""

    def __init__(
        self,
        *,
        node: str,
        vault: Vault,
        commands: Mapping[str, str],
        command_user: Identity = OWN_IDENTITY,
        policy: SecurityPolicy | None = None,
        clock: Clock | None = None,
    ) -> None:
        self._policy = policy or SecurityPolicy()
        self._node = node
        self._vault = vault
        self._commands = commands
        self._command_user = command_user
        self._mailer = Mailer()
        self._sizes = SizeLimits(clock or SystemClock())

    async def send(
        self,
        state: ClusterState,
        channel: Channel,
        delivery: Delivery,
        on_sent: Callable[[], None] = lambda: None,
    ) -> Receipt:
        """Send the notification to the channel. Raises DeliveryError.

        `on_sent` is called when an email has been transmitted and awaits confirmation.
        """
        notification = delivery.notice
        link = link_to(base_url(state, self._node), notification)
        is_incident_tool = channel.kind in INCIDENT_TOOLS
        cluster_id = incident_cluster_id(state) if is_incident_tool else state.cluster_id
        facts = job_facts(state, notification)
        message = whole_message(delivery.id, notification, link, cluster_id, facts)
        build = self._builder(state, channel, delivery, on_sent)
        if not is_incident_tool:
            return await self._send_whole_or_bare(channel, delivery, message, build)
        receipt = incidents.NOT_SENT
        for step in incidents.steps(message):
            receipt = await self._sizes.send(channel, partial(fitted, step, build))
        return receipt

    async def _send_whole_or_bare(
        self, channel: Channel, delivery: Delivery, message: Message, build: Build
    ) -> Receipt:
        """Fall back to a message without errors, as a content filter may reject one job's."""
        try:
            return await self._sizes.send(channel, partial(fitted, message, build))
        except DeliveryError as error:
            is_repeated = is_rejected(delivery) and delivery.tries >= _REJECTIONS_BEFORE_BARE
            may_have_arrived = error.left or error.is_unconfirmed
            is_useful = channel.kind in PEOPLES_KINDS and is_repeated and error.wait_seconds is None
            bare = without_printed_text(message) if is_useful and not may_have_arrived else None
            if bare is None:
                raise
        await self._sizes.pause(channel)
        receipt = await self._sizes.send(channel, partial(fitted, bare, build))
        return receipt._replace(answer=f"{receipt.answer}; sent without errors and logs")

    def _builder(
        self, state: ClusterState, channel: Channel, delivery: Delivery, on_sent: Callable[[], None]
    ) -> Build:
        match channel.kind:
            case "webhook":
                url = self._allowed(self._open(f"{CHANNEL_SEAL}{channel.name}", channel.sealed))
                return partial(_webhook, url, channel.body, base_url(state, self._node))
            case "command":
                return partial(self._command, channel.command, base_url(state, self._node))
            case "email":
                return partial(self._mail, state.notify_rule.smtp, channel, delivery, on_sent)
        return partial(SERVICES[channel.kind], self.address_of(channel))

    def address_of(self, channel: Channel) -> Address:
        """Decrypt a service's URL and key, and check that the host is allowed. Raises DeliveryError."""
        secret = json.loads(self._open(f"{CHANNEL_SEAL}{channel.name}", channel.sealed))
        url = self._allowed(secret["url"] or KINDS[channel.kind].url)
        return Address(url, key=secret["key"], chat=channel.chat)

    def _command(self, name: str, cluster_url: str, message: Message) -> Request:
        body = _payload(cluster_url, message)
        send = partial(
            run_command, self._commands, name, body, node=self._node, user=self._command_user
        )
        return Request(json.dumps(body).encode(), send)

    def _mail(
        self,
        smtp: Smtp,
        channel: Channel,
        delivery: Delivery,
        on_sent: Callable[[], None],
        message: Message,
    ) -> Request:
        if not smtp.host:
            raise DeliveryError("no SMTP server is set in the notification settings", reached=False)
        self._check_host(smtp.host)
        if smtp.oauth is not None:
            self._allowed(smtp.oauth.token_url)
        email = compose(message, sender=smtp.sender, to=channel.to)
        receivers = [to for to in channel.to if not delivery.left or to in delivery.left]

        async def send() -> Receipt:
            if not receivers:
                return Receipt()  # the remaining recipients were removed from the channel
            return await self._mailer.send(
                smtp, self._smtp_secret(smtp), email, receivers, delivery=delivery, on_sent=on_sent
            )

        return Request(encoded(email, is_utf8=True), send)

    def _smtp_secret(self, smtp: Smtp) -> str:
        try:
            return self._vault.open(SMTP_SEAL, smtp.sealed) if smtp.username else ""
        except StoreError:
            name = "OAuth client secret" if smtp.oauth else "password"
            raise DeliveryError(
                f"the SMTP {name} cannot be decrypted because the cluster secret changed; "
                "enter it again in the notification settings",
                reached=False,
            ) from None

    async def beat(self, state: ClusterState) -> None:
        """Ping the dead man's switch. Raises DeliveryError."""
        url = self._open(HEARTBEAT_SEAL, state.notify_rule.heartbeat.sealed)
        await webhook.call(self._allowed(url))

    def _allowed(self, url: str) -> str:
        self._check_host(urlsplit(url).hostname or "")
        return url

    def _check_host(self, host: str) -> None:
        if problem := self._policy.host_error(host):
            raise DeliveryError(problem, reached=False)

    def _open(self, name: str, sealed: bytes) -> str:
        try:
            return self._vault.open(name, sealed)
        except StoreError:
            message = "the channel's URL cannot be decrypted because the cluster secret changed; save the channel again with its URL"
            raise DeliveryError(message, reached=False) from None


def _webhook(url: str, template: str, cluster_url: str, message: Message) -> Request:
    body = filled(template, message) if template else _payload(cluster_url, message)
    return webhook.json_request(url, body, headers={"Idempotency-Key": message.id}, is_ascii=True)


def _payload(cluster_url: str, message: Message) -> dict[str, Any]:
    notification = message.notice
    facts = message.facts
    body = payload(
        message.id, notification, cluster_id=message.cluster_id, url=cluster_url, facts=facts
    )
    if not message.is_shortened:
        return body
    text = slack_escaped(message.text)
    return body | {"text": text, "link": message.link or None, "is_shortened": True}
