# Replicated state: CONTRIBUTING.md says how to change it.
"""Which Unix user an editor may give a job."""

from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Final

from croncord.domain.auth.credentials import ANY_USER, DEFAULT_JOB_USER, Grant, Role

DEFAULT_USER_NAMES: Final = ("", DEFAULT_JOB_USER)
_OPERATOR: Final = (Grant(role="operator"),)


class UserRight(IntEnum):
    """What an editor's job may be."""

    NONE = 0
    UNPRIVILEGED = 1
    """It may run as its user, except where that has the node's privileges."""
    PRIVILEGED = 2


def user_right(
    role: Role,
    grants: Sequence[Grant],
    *,
    tags: Sequence[str],
    user: str,
    labels: Mapping[str, str] | None,
    at_level_7: bool = False,
) -> UserRight:
    """Return the right of an account with that role and those grants to such a job.

    `labels` are those of its target. With None, only the user counts.
    """
    if role == "admin" and not grants:
        return UserRight.PRIVILEGED
    editing = [it for it in grants or _OPERATOR if it.role == "operator" and it.covers(tags)]
    if labels is not None:
        editing = [it for it in editing if it.allows_target(labels)]
    right_of = _right_at_level_7 if at_level_7 else _right
    return max((right_of(it, user) for it in editing), default=UserRight.NONE)


def may_run_code(right: UserRight, *, at_level_7: bool) -> bool:
    """Return whether a right suffices for code that is no part of the job's definition."""
    if at_level_7:
        return right is UserRight.PRIVILEGED
    return right is not UserRight.NONE


def _right(grant: Grant, user: str) -> UserRight:
    allowed = grant.run_as or (DEFAULT_JOB_USER,)
    if ANY_USER in allowed:
        return UserRight.PRIVILEGED
    if (user or DEFAULT_JOB_USER) not in allowed:
        return UserRight.NONE
    return UserRight.PRIVILEGED if user == "root" else UserRight.UNPRIVILEGED


def _right_at_level_7(grant: Grant, user: str) -> UserRight:
    is_unrestricted = not (grant.tags or grant.run_as or grant.run_on)
    if is_unrestricted or user in grant.run_as or ANY_USER in grant.run_as:
        return UserRight.PRIVILEGED
    if grant.run_as or user in ("", "root"):
        return UserRight.NONE
    return UserRight.UNPRIVILEGED
