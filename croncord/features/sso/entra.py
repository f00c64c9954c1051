"""Microsoft Entra ID: who is in more than 200 groups has none of them in the token.

In their place it says that there are more, and Microsoft Graph tells them ("groups overage claim").
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from croncord.domain.auth.identity_provider import ProviderFailed
from croncord.features.sso.requests import ask

_HINT: Final = (
    "Add User.Read to oidc_scope, or configure Entra ID to send only the groups assigned to the application. See "
    "docs/sso.md."
)


class _Memberships(msgspec.Struct):
    value: list[str]


def has_too_many_groups(claims: Mapping[str, Any], groups_claim: str) -> bool:
    """Whether the claims say that the groups did not fit."""
    elsewhere = claims.get("_claim_names")
    return groups_claim not in claims and (
        bool(claims.get("hasgroups")) or (isinstance(elsewhere, dict) and groups_claim in elsewhere)
    )


async def all_groups(graph: str, access_token: str) -> list[str]:
    """Return the ids of all groups of who signed in, also those that hold one of theirs.

    Raises ProviderFailed: what somebody may cannot be told without.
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
