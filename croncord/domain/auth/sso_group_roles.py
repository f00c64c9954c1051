"""Mapping of SSO groups to roles, such as `ops=admin` or `web=operator:shop,blog`."""

import re
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple, cast, get_args

from croncord.domain.auth.credentials import Grant, Grants, JobRole, Role
from croncord.errors import ConfigError

_RULE: Final = re.compile(
    r"(?P<group>.+)=(?P<role>viewer|operator|admin)"
    r"(?::(?P<tags>.+?)(?:;\s*as\s(?P<run_as>.+?))?(?:;\s*on\s(?P<run_on>.+?))?)?"
)


class GroupRole(NamedTuple):
    """A role for a group. With tags, it applies only to jobs that have one of them."""

    group: str
    role: Role
    tags: tuple[str, ...] = ()
    run_as: tuple[str, ...] = ()
    run_on: tuple[str, ...] = ()


class Permissions(NamedTuple):
    """A role and grants, as stored for users and tokens."""

    role: Role
    grants: Grants = ()


def parse_group_role(text: str) -> GroupRole:
    """Parse GROUP=ROLE, GROUP=ROLE:TAG,TAG or GROUP=operator:TAG; as USER; on LABEL=VALUE.

    Raises ConfigError.
    """
    found = _RULE.fullmatch(text)
    tags, run_as, run_on = (
        _split_list(found and found[name]) for name in ("tags", "run_as", "run_on")
    )
    if (
        found is None
        or (found["tags"] and not tags)
        or (tags and found["role"] == "admin")
        or ((run_as or run_on) and found["role"] != "operator")
        or not all("=" in label.strip("=") for label in run_on)
    ):
        raise ConfigError(
            f"oidc_group: {text!r} is not GROUP=ROLE or GROUP=ROLE:TAG,TAG",
            hint="For example: `ops=admin`, `web=operator:shop,blog` or `web=operator:shop; as deploy; "
            "on team=web`. The admin role takes no tags. Only the operator role takes `as` (the Unix user that "
            "jobs must run as) and `on` (the label that their nodes must have).",
        )
    return GroupRole(found["group"], cast("Role", found["role"]), tags, run_as, run_on)


def _split_list(text: str | None) -> tuple[str, ...]:
    return tuple(filter(None, (word.strip() for word in (text or "").split(","))))


def reach_of(
    groups: Collection[str], rules: Iterable[GroupRole], default: Role | None
) -> Permissions | None:
    """Combine the permissions of the groups and the default role; None means no access."""
    met = [rule for rule in rules if rule.group in groups]
    plain = {rule.role for rule in met if not rule.tags} | ({default} if default else set())
    for role in ("admin", "operator"):
        if role in plain:
            return Permissions(role)
    if "viewer" in plain:
        grants = _grants(met, "operator")
        return Permissions("viewer", (*grants, Grant()) if grants else ())
    grants = tuple(grant for role in get_args(JobRole) for grant in _grants(met, role))
    return Permissions("viewer", grants) if grants else None


def _grants(rules: Iterable[GroupRole], role: JobRole) -> Grants:
    """Return the grants of the rules with tags, merging those that differ only in their tags."""
    tags: dict[tuple[tuple[str, ...], tuple[str, ...]], dict[str, None]] = {}
    for rule in rules:
        if rule.role == role and rule.tags:
            tags.setdefault((rule.run_as, rule.run_on), {}).update(dict.fromkeys(rule.tags))
    return tuple(
        Grant(role=role, tags=tuple(found), run_as=run_as, run_on=run_on)
        for (run_as, run_on), found in tags.items()
    )
