"""Maps OIDC claims to a user and their permissions (pure functions)."""

from collections.abc import Mapping
from typing import Any

from croncord.config.settings import Settings
from croncord.domain.auth.credentials import Account
from croncord.domain.auth.identity_provider import ProviderUser
from croncord.domain.auth.sso_group_roles import reach_of
from croncord.errors import Forbidden

_NAME_CLAIMS = ("preferred_username", "email")


def is_complete(claims: Mapping[str, Any], settings: Settings) -> bool:
    """Check whether all claims that `user_from` needs are present."""
    names = (settings.oidc_name_claim,) if settings.oidc_name_claim else _NAME_CLAIMS
    has_groups = not settings.oidc_group or settings.oidc_groups_claim in claims
    return has_groups and any(name in claims for name in names)


def user_from(claims: Mapping[str, Any], settings: Settings) -> ProviderUser:
    """Return the user. Raises Forbidden if there is no valid name or no role."""
    name = _name(claims, settings.oidc_name_claim)
    groups = _groups(claims, settings.oidc_groups_claim)
    default = None if settings.oidc_default_role == "none" else settings.oidc_default_role
    reach = reach_of(groups, settings.group_roles, default)
    if reach is None:
        raise Forbidden(
            f"{name} is not in any group that has a role in CronCord",
            hint="Ask a CronCord administrator to grant a role to one of your groups.",
        )
    account = Account(issuer=settings.oidc_issuer, subject=claims["sub"])
    return ProviderUser(account, name, reach.role, reach.grants)


def _groups(claims: Mapping[str, Any], claim: str) -> list[str]:
    """Return the user's groups. The claim is a list of names or a single name."""
    value = claims.get(claim)
    if isinstance(value, str):
        return [value]
    if isinstance(value, list):
        return [str(group) for group in value]
    return []


def _name(claims: Mapping[str, Any], claim: str) -> str:
    found = claim or next((name for name in _NAME_CLAIMS if claims.get(name)), _NAME_CLAIMS[0])
    name = claims.get(found)
    if not isinstance(name, str) or not name:
        raise Forbidden(
            f"the identity provider did not send your user name in the claim {found!r}",
            hint="Configure the identity provider to send this claim, or choose another claim with oidc_name_claim.",
        )
    if found == "email" and claims.get("email_verified") is False:
        raise Forbidden(
            f"the identity provider has not verified your email address {name}",
            hint="Verify your email address with the identity provider, then sign in again.",
        )
    return name
