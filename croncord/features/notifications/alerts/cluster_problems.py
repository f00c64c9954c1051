"""The leader's check for expiries, the members' own problems, and health checks that keep failing."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from msgspec.structs import replace

from croncord.clock import sleep_in_step, to_milliseconds
from croncord.config.security_policy import SecurityPolicy
from croncord.domain.expiry import OPSGENIE, OPSGENIE_EXPIRY
from croncord.domain.health import named
from croncord.domain.notifications.model import ClusterProblem
from croncord.errors import CronCordError
from croncord.features.notifications.channels.kinds import service_at
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.service import Services
from croncord.service.problems.expiries import expiry_problems, stored_expiry, tokens_in_use
from croncord.service.problems.kinds import KINDS, end_summary
from croncord.service.problems.lasting import Change, LastingChecks, is_lasting
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS, SetClusterProblem
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

CHECK_SECONDS = 5.0


def changes(
    state: ClusterState, reports: Sequence[NodeReport], policy: SecurityPolicy, now: datetime
) -> list[Change]:
    """Return the expiries and the members' own problems that differ from the stored ones."""
    known = _stored(state)
    vitals = {it.vitals.name: it.vitals for it in reports if it.vitals.name in state.nodes}
    found = {it.key: it for it in _reported(vitals)}
    expiries = [(name, it) for name, own in vitals.items() for it in own.expiries]
    expiries += tokens_in_use(state, policy, now)
    expiries += [(name, OPSGENIE_EXPIRY) for name in _opsgenie_channels(state)]
    for key, problem in known.items():  # a node keeps its problems until it reports again
        if key.startswith(f"{OPSGENIE}/"):  # a channel can have the name of a node
            continue
        absent = [it for it in problem.subjects if it in state.nodes and it not in vitals]
        if expiry := stored_expiry(problem):
            expiries += [(name, expiry) for name in absent]
        elif absent:
            found.setdefault(key, problem)
    found |= {it.key: it for it in expiry_problems(expiries, now)}
    ended = [
        (replace(it, summary=end_summary(key, now)), True)
        for key, it in known.items()
        if key not in found
    ]
    return [*((it, False) for key, it in found.items() if it != known.get(key)), *ended]


def _opsgenie_channels(state: ClusterState) -> list[str]:
    """Decide by the host, because Jira Service Management has the same kind of channel."""
    return [name for name, it in state.channels.items() if service_at(it.shown) == "opsgenie"]


def _stored(state: ClusterState) -> dict[str, ClusterProblem]:
    problems = (it.cluster_problem for it in CLUSTER_ALERTS.of(state).values())
    return {it.key: it for it in problems if it and not is_lasting(it.key)}


def _reported(vitals: Mapping[str, Vitals]) -> Iterator[ClusterProblem]:
    """Yield one problem of each kind, in the words of the first node that has it."""
    nodes: defaultdict[str, list[str]] = defaultdict(list)
    for name in sorted(vitals):
        for kind in vitals[name].problems.keys() & KINDS.keys():
            nodes[kind].append(name)
    for kind, names in nodes.items():
        it = vitals[names[0]].problems[kind]
        yield ClusterProblem(
            key=kind,
            name=f"{it.name} of {named(names)}",
            summary=it.summary,
            detail=it.detail,
            advice=it.advice,
            subjects=tuple(names),
        )


async def watch_cluster_problems(services: Services) -> None:
    """Store the changes while this member is the leader; cancel to stop."""
    replica = services.replica
    clock = services.clock
    term = 0
    checks = LastingChecks(services)
    while True:
        await sleep_in_step(clock, CHECK_SECONDS)
        status = replica.status()
        if status.role != "leader":
            continue
        if term != status.term:  # let the other nodes report first
            term = status.term
            checks = LastingChecks(services)
            continue
        try:
            await store_changes(services, checks, term)
        except CronCordError as error:
            log.warning("could not update the open problems: %s", error)


async def store_changes(services: Services, checks: LastingChecks, term: int) -> None:
    """Propose all changes at once, so that a chat gets those with one cause in one message."""
    found = await checks.changes()
    replica = services.replica
    now = to_milliseconds(services.clock.now())
    by = f"node:{services.name}"
    found += changes(replica.state, services.state_client.node_reports(), services.policy, now)
    commands = (
        SetClusterProblem(at=now, by=by, term=term, problem=it, has_ended=has_ended)
        for it, has_ended in found
    )
    await asyncio.gather(*map(replica.propose, commands))
