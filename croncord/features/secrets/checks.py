"""Checks on which nodes a secret can be read.

Each checked node creates, renews and revokes dynamic credentials once.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Secret
from croncord.domain.capabilities import (
    NO_CAPABILITIES,
    capability_for,
    required_capabilities,
    setting_for,
)
from croncord.domain.jobs.eligibility import accepts, is_leaving
from croncord.domain.model import join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.placement import matches
from croncord.errors import Conflict, CronCordError, NotFound, NotReady, StoreError
from croncord.features.secrets.operations import NodeSecretCheck, SecretCheckReport
from croncord.protocol.secret_checks import SecretCheckRequest, read_problem
from croncord.service import Services
from croncord.state.state import ClusterState

CHECK_SECONDS: Final = 45.0
"""Limit for a whole check; below the usual timeout of reverse proxies."""
READS_PER_MEMBER: Final = 16
"""Concurrent reads of a check. Per member, so that one that hangs delays only its own workers."""
_ORDER: Final = ("failed", "unknown", "not_allowed", "ok", "not_configured")


class SecretChecks:
    """Has nodes read a secret, and serves such requests from other members."""

    def __init__(self, services: Services) -> None:
        self._services = services

    async def check(self, name: str, node_name: str) -> SecretCheckReport:
        """Check one node, or all that could use the secret. Raises NotFound, NoLeader."""
        # Outdated tags or reservations could select a worker that may no longer get the secret.
        await self._services.replica.barrier()
        state = self._services.replica.state
        secret = state.secrets.get(name)
        if secret is None:
            hint = "List secrets with `croncord secret list`."
            raise NotFound(f"no secret is named {name[:128]!r}", hint=hint)
        targets = await _job_targets(state, secret)
        if not node_name:
            nodes = targets.nodes.values() or [
                it for it in state.nodes.values() if _accepts_secret(it, secret)
            ]
            results = await self._check_nodes(secret, [it for it in nodes if not is_leaving(it)])
        elif (node := state.nodes.get(node_name)) is None:
            hint = "List nodes with `croncord node list`."
            raise NotFound(f"node {node_name[:128]!r} not found", hint=hint)
        elif node_name in targets.nodes or _accepts_secret(node, secret):
            results = await self._check_nodes(secret, [node])
        else:
            results = [_not_allowed(node)]
        blocked_jobs = [] if node_name else sorted(targets.blocked_jobs)
        return SecretCheckReport(
            secret=name,
            ok={it.status for it in results} - {"not_configured"} == {"ok"} and not blocked_jobs,
            blocked_jobs=blocked_jobs,
            nodes=sorted(results, key=lambda it: (_ORDER.index(it.status), it.node)),
        )

    async def _check_nodes(self, secret: Secret, nodes: Sequence[Node]) -> list[NodeSecretCheck]:
        reports = self._services.state_client.node_reports()
        member_of = {it.vitals.name: it.vitals.member for it in reports}
        capability = capability_for(secret.reference) if secret.reference else None
        results: dict[str, NodeSecretCheck] = {}
        by_member: defaultdict[str, list[str]] = defaultdict(list)
        for node in nodes:
            name = node.name
            if capability and capability not in node.capabilities:
                detail = f"the node lacks the setting {setting_for(capability)}"
                results[name] = NodeSecretCheck(node=name, status="not_configured", detail=detail)
            elif not node.up:
                results[name] = _unknown(name, "the node is down")
            else:
                by_member[member_of.get(name, "") if node.role == "worker" else name].append(name)

        async def check_each(member: str, names: Iterator[str]) -> None:
            async for name in paced(names):
                results[name] = await self._check_through(member, secret, name)

        with suppress(TimeoutError):
            async with asyncio.timeout(CHECK_SECONDS), asyncio.TaskGroup() as tasks:
                for member, names in by_member.items():
                    remaining = iter(names)
                    for _ in names[:READS_PER_MEMBER]:
                        tasks.create_task(check_each(member, remaining))
        late = f"no result within {CHECK_SECONDS:g} s; check this node separately with --node"
        return [results.get(it.name) or _unknown(it.name, late) for it in nodes]

    async def _check_through(self, member: str, secret: Secret, node: str) -> NodeSecretCheck:
        services = self._services
        request = SecretCheckRequest(secret=secret.name, updated_at=secret.updated_at, node=node)
        peer = services.replica.state.nodes.get(member)
        try:
            if member == services.name:
                problem = await self.check_here(request)
            elif peer is not None and services.peers is not None:
                problem = await services.peers.check_secret(peer.http, request)
            else:
                return _unknown(node, "no connection to the node is known yet; try again")
        except CronCordError as error:
            return _unknown(node, error.message)
        if problem is not None:
            return NodeSecretCheck(node=node, status="failed", detail=problem)
        is_indirect = member != node and not secret.reference
        detail = f"{member} decrypts it for this worker" if is_indirect else ""
        return NodeSecretCheck(node=node, status="ok", detail=detail)

    async def check_here(self, request: SecretCheckRequest) -> str | None:
        """Return why this member or its worker cannot read the secret, or None if it can.

        Raises CronCordError if there is no result.
        """
        services = self._services
        vault = services.vault
        stores = services.secret_stores
        workers = services.workers
        if vault is None or stores is None or workers is None:
            raise NotReady(f"{services.name} cannot read secrets")
        if self._requested(request) is None:
            await services.replica.barrier()
        if (secret := self._requested(request)) is None:
            raise Conflict("the secret was changed during the check; try again")
        worker = None if request.node == services.name else workers.connection_of(request.node)
        if secret.reference:
            if worker is not None:
                return await worker.check_secret(secret.reference)
            return await read_problem(stores, secret.reference)
        try:
            vault.open(secret.name, secret.sealed)
        except StoreError:
            return (
                f"{services.name} cannot decrypt the value with its cluster secret; "
                "set the secret again"
            )
        return None

    def _requested(self, request: SecretCheckRequest) -> Secret | None:
        secret = self._services.replica.state.secrets.get(request.secret)
        return secret if secret and secret.updated_at == request.updated_at else None


def _accepts_secret(node: Node, secret: Secret) -> bool:
    return accepts(node, secret.tags or node.only_for, NO_CAPABILITIES)


class _Targets(NamedTuple):
    nodes: dict[str, Node]
    """The nodes that could run a job with the secret if they were configured for its store."""
    blocked_jobs: list[str]
    """The jobs for which none of those nodes is configured."""
    partial_jobs: list[str]
    """The every-node jobs for which only some are."""


async def placement_warning(state: ClusterState, secret: Secret) -> str:
    """Name the jobs that lack nodes with the store of an external secret; empty if none do."""
    targets = await _job_targets(state, secret)
    setting = setting_for(capability_for(secret.reference))
    problems = {
        "these jobs have no eligible node with": targets.blocked_jobs,
        "these every-node jobs leave out nodes without": targets.partial_jobs,
    }
    return "; ".join(
        f"{text} the setting {setting}: {join_names(jobs)}"
        for text, jobs in problems.items()
        if jobs
    )


async def _job_targets(state: ClusterState, secret: Secret) -> _Targets:
    store = {capability_for(secret.reference)} if secret.reference else set()
    targets = _Targets({}, [], [])
    has_store: dict[object, set[bool]] = {}
    async for job in paced(list(state.jobs.values())):
        if secret.name not in job.spec.secrets or not secret.is_for(tags := job.trusted_tags):
            continue
        target = job.spec.target
        needs = required_capabilities(job.spec, state.secrets) - store
        placement = msgspec.json.encode(target), tuple(tags), needs
        if placement not in has_store:
            nodes = [
                it
                for it in state.nodes.values()
                if matches(target, it) and accepts(it, tags, needs)
            ]
            targets.nodes.update((it.name, it) for it in nodes)
            has_store[placement] = {store.issubset(it.capabilities) for it in nodes}
        if not any(has_store[placement]):
            targets.blocked_jobs.append(job.name)
        elif target.every_node and not all(has_store[placement]):
            targets.partial_jobs.append(job.name)
    return targets


def _unknown(node: str, detail: str) -> NodeSecretCheck:
    return NodeSecretCheck(node=node, status="unknown", detail=detail)


def _not_allowed(node: Node) -> NodeSecretCheck:
    detail = "the node is configured to run no jobs"
    if node.runs_jobs:
        tags = join_names(node.only_for)
        detail = f"the node is reserved for jobs tagged {tags}, which may not use this secret"
    return NodeSecretCheck(node=node.name, status="not_allowed", detail=detail)
