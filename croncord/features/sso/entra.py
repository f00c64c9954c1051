"""Group lookup for the Microsoft Entra ID "groups overage claim".

If a user is in more than 200 groups, the token lists none, and they must be fetched from Microsoft
Graph.
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from croncord.domain.auth.identity_provider import ProviderFailed
from croncord.features.sso.requests import ask

_HINT: Final = (
    "Add User.Read to oidc_scope, or configure Entra ID to send only the groups assigned to the application. See "
    "/docs/secure/sso in the manual."
)


class _Memberships(msgspec.Struct):
    value: list[str]


def has_too_many_groups(claims: Mapping[str, Any], groups_claim: str) -> bool:
    """Check whether the claims indicate a groups overage."""
    elsewhere = claims.get("_claim_names")
    is_elsewhere = isinstance(elsewhere, dict) and groups_claim in elsewhere
    return groups_claim not in claims and (bool(claims.get("hasgroups")) or is_elsewhere)


async def all_groups(graph: str, access_token: str) -> list[str]:
    """Return the IDs of all of the user's groups, including transitive memberships.

    Raises ProviderFailed, because permissions cannot be determined without them.
    """
    why = "you are in more groups than the identity provider can list in a token"
    if not graph:
        raise ProviderFailed(why, hint=_HINT)
    try:
        answer = await ask(
            f"{graph}/v1.0/me/getMemberObjects",
            json={"securityEnabledOnly": False},
            headers={"Authorization": f"Bearer {access_token}"},
        )
    except ProviderFailed as error:
        raise ProviderFailed(
            f"{why}, and looking up your groups failed: {error.message}", hint=_HINT
        ) from None
    return answer.read(_Memberships).value
