"""The `doctor` check for grants that do not isolate teams on the nodes."""

from collections.abc import Iterator, Mapping, Sequence

from croncord.client.http import Transport
from croncord.domain.auth.credentials import ANY_USER, Grant
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.operations.auth import LIST_TOKENS, LIST_USERS, PageQuery
from croncord.operations.nodes import LIST_NODES, NodesQuery, NodeView


async def grant_checks(client: Transport) -> list[HealthCheck]:
    """Check the Unix users that operator grants allow, if the token may list users and tokens."""
    try:
        users = (await client.call_all(LIST_USERS, PageQuery())).value
        tokens = (await client.call_all(LIST_TOKENS, PageQuery())).value
        nodes = (await client.call(LIST_NODES, NodesQuery())).value.items
    except CronCordError:
        return []
    holders = {f"user:{it.name}": it.grants for it in users}
    holders |= {f"token:{it.name}": it.grants for it in tokens if not it.user}
    return list(_checks(holders, nodes))


def _checks(
    holders: Mapping[str, Sequence[Grant]], nodes: Sequence[NodeView]
) -> Iterator[HealthCheck]:
    grants = [
        (holder, grant)
        for holder, own in holders.items()
        for grant in own
        if grant.role == "operator" and (grant.tags or grant.run_as or grant.run_on)
    ]
    privileged = [
        f"{holder} (as {', '.join(users)})"
        for holder, grant in grants
        if (users := _privileged_users(grant, nodes))
    ]
    unnamed = list(dict.fromkeys(holder for holder, grant in grants if not grant.run_as))
    advice = (
        "To keep teams apart, run the daemon as root and give each grant its team's own Unix user: "
        "--run-as USER"
    )
    if privileged:
        message = (
            "these grants allow jobs that run as root or as the daemon's user, and so can read "
            f"the node's credentials: {', '.join(privileged)}"
        )
        yield HealthCheck("grants", "warning", message, advice)
    if unnamed:
        message = (
            "these grants name no Unix user, so their jobs need a `user` and can use another "
            f"team's: {', '.join(unnamed)}"
        )
        yield HealthCheck("grants", "warning", message, advice)
    if grants and not (privileged or unnamed):
        yield HealthCheck("grants", "ok", "no restricted grant allows root or the daemon's user")


def _privileged_users(grant: Grant, nodes: Sequence[NodeView]) -> list[str]:
    """Return the grant's users that are root, or the daemon's user on one of the grant's nodes."""
    privileged = {ANY_USER, "root"}
    for node in nodes:
        labels = {f"{key}={value}" for key, value in node.labels.items()}
        if labels.issuperset(grant.run_on):
            privileged.add(node.daemon_user or "root")
    return [user for user in grant.run_as if user in privileged]
