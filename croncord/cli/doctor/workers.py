"""The `doctor` checks for the credentials and labels of workers.

These setups work, so the results are warnings and do not affect the cluster's health.
"""

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from croncord.client.http import Transport
from croncord.domain.health import HealthCheck, named
from croncord.errors import CronCordError
from croncord.operations import ReadInput
from croncord.operations.cluster import GET_NODE_KEYS, ClusterView, NodeKeysView
from croncord.operations.nodes import NodeView

_KEYS: Final = "worker keys"


async def worker_checks(client: Transport, cluster: ClusterView) -> list[HealthCheck]:
    """Check the workers in a `GET /cluster` response; empty if the node does not answer."""
    try:
        policy = (await client.call(GET_NODE_KEYS, ReadInput(stale="allow"))).value
    except CronCordError:
        return []
    workers = [node for node in cluster.nodes if node.role == "worker"]
    checks = list(_key_checks(workers, policy))
    if workers and not checks:
        message = "every worker has its own key, and none has the cluster secret"
        checks = [HealthCheck(_KEYS, "ok", message)]
    if waiting := [it.name for it in workers if it.requested_labels is not None]:
        message = f"changed labels wait for acceptance: {named(waiting)}"
        advice = f"Review and accept them: croncord node accept {shlex.quote(waiting[0])}"
        checks.append(HealthCheck("worker labels", "warning", message, advice))
    return checks


def _key_checks(workers: Sequence[NodeView], policy: NodeKeysView) -> Iterator[HealthCheck]:
    without_key = [it.name for it in workers if it.credential != "key"]
    holders = [it.name for it in workers if it.credential == "key" and it.has_cluster_secret]
    if without_key:
        yield _warning(
            f"these workers have no key and use the cluster secret: {named(without_key)}",
            "A worker gets its key when it connects. Start these workers, or remove them.",
        )
    if holders:
        yield _warning(
            f"these workers have a key but can still read the cluster secret: {named(holders)}",
            "On each of them, remove the secret settings and their files, then restart the worker.",
        )
    if policy.need_reseal:
        yield _warning(
            "the keys of these workers are encrypted with another cluster secret: "
            f"{named(policy.need_reseal)}",
            "Before the members stop accepting the old cluster secret: croncord secret reseal",
        )
    if not policy.secret_exposed:
        return
    if not policy.required and not without_key:
        yield _warning(
            "workers can still join and connect with the cluster secret",
            "Once new workers join with join tokens: croncord cluster require-node-keys",
        )
    yield _warning(
        "workers have known a cluster secret that is still accepted",
        "Once no worker has the cluster secret, rotate it on the members; see /docs/secure/cluster-secret#rotating-the-cluster-secret in the manual.",
    )


def _warning(message: str, advice: str) -> HealthCheck:
    return HealthCheck(_KEYS, "warning", message, advice)
