"""Routes a notification to the sender for its channel type."""

import json
from collections.abc import Awaitable, Callable, Mapping
from types import MappingProxyType
from typing import Final
from urllib.parse import urlsplit

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.notifications.model import (
    CHANNEL_SEAL,
    HEARTBEAT_SEAL,
    SMTP_SEAL,
    Channel,
    ChannelKind,
    Delivery,
    Smtp,
)
from croncord.domain.notifications.text import link_to, payload
from croncord.errors import StoreError
from croncord.features.notifications.channels import chats, incidents, webhook
from croncord.features.notifications.channels.body_template import filled
from croncord.features.notifications.channels.chats import Address, OutboundNotification
from croncord.features.notifications.channels.command import run_command
from croncord.features.notifications.channels.context import base_url, job_facts
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.channels.mail import Mailer, compose
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.protocol.ports import Vault
from croncord.state.notifications.incidents import incident_cluster_id
from croncord.state.state import ClusterState

SERVICES: Final[
    Mapping[ChannelKind, Callable[[Address, OutboundNotification], Awaitable[Receipt]]]
] = MappingProxyType(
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


class Senders:
    """Sends a node's outgoing notifications and heartbeats."""

    def __init__(
        self,
        *,
        node: str,
        vault: Vault,
        commands: Mapping[str, str],
        policy: SecurityPolicy | None = None,
    ) -> None:
        self._policy = policy or SecurityPolicy()
        self._node = node
        self._vault = vault
        self._commands = commands
        self._mailer = Mailer()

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
        match channel.kind:
            case "webhook":
                return await self._post(state, channel, delivery)
            case "command":
                body = self._payload(state, delivery)
                await run_command(self._commands, channel.command, body, node=self._node)
                return Receipt("exit code 0")
            case "email":
                return await self._mail(state, channel, delivery, on_sent)
        link = link_to(base_url(state, self._node), delivery.notice)
        facts = job_facts(state, delivery.notice)
        cluster_id = incident_cluster_id(state)
        outbound = OutboundNotification(delivery.id, delivery.notice, link, cluster_id, facts)
        return await SERVICES[channel.kind](self.address_of(channel), outbound)

    def address_of(self, channel: Channel) -> Address:
        """Decrypt a service's URL and key, and check that the host is allowed. Raises DeliveryError."""
        secret = json.loads(self._open(f"{CHANNEL_SEAL}{channel.name}", channel.sealed))
        url = self._allowed(secret["url"] or KINDS[channel.kind].url)
        return Address(url, key=secret["key"], chat=channel.chat)

    async def _post(self, state: ClusterState, channel: Channel, delivery: Delivery) -> Receipt:
        address = self._allowed(self._open(f"{CHANNEL_SEAL}{channel.name}", channel.sealed))
        body = self._payload(state, delivery)
        if channel.body:
            link = link_to(base_url(state, self._node), delivery.notice)
            facts = job_facts(state, delivery.notice)
            body = filled(
                channel.body, delivery.notice, delivery_id=delivery.id, link=link, facts=facts
            )
        return await webhook.post_json(address, body, headers={"Idempotency-Key": delivery.id})

    async def _mail(
        self, state: ClusterState, channel: Channel, delivery: Delivery, on_sent: Callable[[], None]
    ) -> Receipt:
        url, cluster_id = base_url(state, self._node), state.cluster_id
        smtp = state.notify_rule.smtp
        if not smtp.host:
            raise DeliveryError("no SMTP server is set in the notification settings", reached=False)
        self._check_host(smtp.host)
        if smtp.oauth is not None:
            self._allowed(smtp.oauth.token_url)
        left = delivery.left
        receivers = [to for to in channel.to if not left or to in left]
        if not receivers:
            return Receipt()  # the remaining recipients were removed from the channel
        secret = self._smtp_secret(smtp)
        facts = job_facts(state, delivery.notice)
        message = compose(
            delivery, sender=smtp.sender, to=channel.to, cluster_id=cluster_id, url=url, facts=facts
        )
        return await self._mailer.send(
            smtp, secret, message, receivers, delivery=delivery, on_sent=on_sent
        )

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
        """Call the heartbeat URL. Raises DeliveryError."""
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

    def _payload(self, state: ClusterState, delivery: Delivery) -> dict[str, object]:
        notification, url = delivery.notice, base_url(state, self._node)
        facts = job_facts(state, notification)
        return payload(delivery.id, notification, cluster_id=state.cluster_id, url=url, facts=facts)
