"""Reports which secrets a node has received, before or after its removal."""

from collections.abc import Sequence

from croncord.domain.node_model import RemovedNode
from croncord.errors import NotFound
from croncord.operations.nodes import (
    LIST_NODE_SECRETS,
    KnownClusterSecret,
    NodeRef,
    NodeSecretsView,
)
from croncord.protocol.join import WORKER_TOKEN_ID
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.join_tokens import token_view
from croncord.service.implements import implements
from croncord.state.cluster.workers import removal_record, worker_policy
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none


class NodeSecretsService:
    """Reports what has to be changed if a node is compromised."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._vault = services.vault
        self._node_reports = services.state_client.node_reports

    @implements(LIST_NODE_SECRETS)
    async def of(self, caller: Caller, given: NodeRef) -> NodeSecretsView:
        """Return the secrets of a current or removed node. Raises NotFound."""
        caller.require("admin")
        state = await self._state_client.read()
        now = self._state_client.now()
        name = given.name
        node = state.nodes.get(given.name)
        records = [*state.removed.named(name)]
        if node is not None:
            records.append(removal_record(state, node, now, caller.name))
        if not records:
            raise NotFound(
                f"node {name[:128]!r} not found",
                hint="List nodes with `croncord node list`. For a node that was removed long ago, "
                "see `croncord audit --subject node:NAME`.",
            )
        latest = records[-1]
        # An ephemeral worker rejoins at each start, so its earlier records apply too.
        records = [record for record in records if record.has_deregistered or record is latest]
        known = self._known_cluster_secret(state, records)
        secrets = {secret for record in records for secret in record.secrets or ()}
        external = {it.name for it in state.secrets.values() if it.reference}
        if known == "current":
            secrets.update(state.secrets)
        token = state.join_tokens.get(latest.join_token)
        if token is not None and (token.expires_at <= now or not token.uses_left):
            token = None
        return NodeSecretsView(
            name=name,
            removed_at=iso_or_none(None if node else latest.at),
            cluster_secret=known,
            secrets=sorted(secrets),
            join_token=token_view(token) if token else None,
            next_steps=_next_steps(known, secrets, external, token.id if token else ""),
        )

    def _known_cluster_secret(
        self, state: ClusterState, records: Sequence[RemovedNode]
    ) -> KnownClusterSecret:
        name = records[-1].name
        if any(record.secrets is None for record in records) or any(
            report.vitals.has_cluster_secret
            for report in self._node_reports()
            if report.vitals.name == name
        ):
            return "current"
        if not any(record.had_cluster_secret for record in records):
            return "never"
        is_accepted = self._vault is None or self._vault.opens(worker_policy(state).exposed_secret)
        return "current" if is_accepted else "previous"


def _next_steps(
    known: KnownClusterSecret, secrets: set[str], external: set[str], token_id: str
) -> list[str]:
    steps = []
    if token_id == WORKER_TOKEN_ID:
        steps.append(
            "Change the token in the worker_token_file of every member, unless it has changed "
            "since this node joined."
        )
    elif token_id:
        steps.append(
            "Revoke the join token that admitted it, which is still valid: "
            f"croncord cluster revoke-join-token {token_id}"
        )
    if known == "current":
        steps += [
            "Rotate the cluster secret on the members; see /docs/secure/cluster-secret#rotating-the-cluster-secret in the manual.",
            "If the cluster has automatic TLS and the node was a member, replace the CA.",
            "Replace the URLs and passwords of notification channels, calendars and git sources.",
            "Check the audit log for users, API tokens and nodes that you did not add.",
        ]
    if external:
        steps.append(
            "If the node had credentials for Vault or a secret command, revoke them, and change "
            "every value that they could read, even if it is not listed."
        )
    if secrets & external:
        steps.append(
            "Change these external secrets in their store, without `croncord secret set`: "
            + ", ".join(sorted(secrets & external))
        )
    if secrets - external:
        steps.append(
            "Change each listed secret where it is used, then store the new value: "
            "croncord secret set NAME"
        )
    if known == "previous":
        steps.append(
            "Also change the secrets that are older than the last rotation of the cluster "
            "secret. The node had an earlier cluster secret, so the list may be incomplete."
        )
    return steps
