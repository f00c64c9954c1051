"""The `doctor` check for grants that make a team's operators admins."""

from collections.abc import Iterator, Mapping, Sequence

from croncord.client.http import Transport
from croncord.domain.auth.credentials import ANY_USER, Grant
from croncord.domain.health import HealthCheck
from croncord.errors import CronCordError
from croncord.operations.auth import LIST_TOKENS, LIST_USERS, PageQuery


async def grant_checks(client: Transport) -> list[HealthCheck]:
    """Check the Unix users that operator grants allow, if the token may list users and tokens."""
    try:
        users = (await client.call_all(LIST_USERS, PageQuery())).value
        tokens = (await client.call_all(LIST_TOKENS, PageQuery())).value
    except CronCordError:
        return []
    holders = {f"user:{it.name}": it.grants for it in users}
    holders |= {f"token:{it.name}": it.grants for it in tokens if not it.user}
    return list(_checks(holders))


def _checks(holders: Mapping[str, Sequence[Grant]]) -> Iterator[HealthCheck]:
    grants = [
        (holder, grant)
        for holder, own in holders.items()
        for grant in own
        if grant.role == "operator"
    ]
    privileged = [holder for holder, grant in grants if {ANY_USER, "root"} & {*grant.run_as}]
    if privileged:
        message = (
            "these grants allow jobs that run as root, and so can read the node's credentials: "
            f"{', '.join(dict.fromkeys(privileged))}"
        )
        advice = "Give each grant its team's own Unix user: --run-as USER"
        yield HealthCheck("grants", "warning", message, advice)
    elif grants:
        yield HealthCheck("grants", "ok", "no grant allows root")
