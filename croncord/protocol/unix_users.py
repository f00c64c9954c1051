"""The Unix users that a node can run jobs as, as `Vitals.users` reports them."""

from typing import Final, NamedTuple

import msgspec

from croncord.domain.auth.credentials import DEFAULT_JOB_USER

NAMES_BYTES_MAX: Final = 8192
_NAME_CHARACTERS_MAX: Final = 300


class UserFault(NamedTuple):
    """Why a node cannot run a job as its user."""

    cause: str
    remedy: str


NOT_ROOT: Final = UserFault(
    "the daemon does not run as root",
    "Run the node as root with other users (`croncord service --run-as root` on that host; see "
    "/docs/operate/systemd#unix-users in the manual), or change the job's user or target.",
)
NOT_ALLOWED: Final = UserFault(
    "the host does not allow other users",
    "Run `croncord service --run-as root` on that host, or start its node with "
    "--allow-other-users. Or change the job's user or target.",
)
_MISSING: Final = UserFault(
    "that user does not exist there", "Create the user, or change the job's user or target."
)
NOT_GRANTED: Final = UserFault(
    "that user is root, and the job was saved with a grant that does not name root",
    "Change the job's user, or ask an admin to add root to the grant's `run_as` and save the job again.",
)
ROOT_NAMES: Final = ("root", "0")


def is_default_user(user: str, job_user: str) -> bool:
    """Return whether a job's `user` means a host's job user. `croncord` never means root."""
    return user in ("", job_user) or (user == DEFAULT_JOB_USER and job_user not in ROOT_NAMES)


def exposed(exposure: str) -> UserFault:
    """Return the fault of a member whose jobs get the cluster's keys."""
    return UserFault(
        f"{exposure}; a job there gets the cluster's keys, so only an admin may save one",
        "Ask an admin to save the job, or choose other nodes. The node's owner can run it as "
        "root with an unprivileged job user, or accept this with the setting trust_editors.",
    )


class UnixUsers(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's users. Lists are space-separated, because members decode them every second.

    With LDAP, SSSD or NIS, or with hundreds of local users, a node reports no list. It then counts as
    having every user, until a run fails there because its user is missing.
    """

    own: str
    """The user of jobs that name none."""
    is_root: bool = False
    """Whether the daemon is root."""
    can_switch: bool = False
    """Whether jobs may name other users."""
    exposure: str = ""
    """See `JobUsers`."""
    usable: str | None = None
    """All users that it can run as; None if they cannot be listed, as with LDAP."""
    missing: str = ""
    """Users that recent runs needed and that do not exist."""

    def is_default(self, user: str) -> bool:
        return is_default_user(user, self.own)

    def fault(self, user: str, *, needs_own_user: bool = False) -> UserFault | None:
        """Predict why `JobUsers.account` rejects a user. None also if that is unknown."""
        if self.is_default(user):
            return exposed(self.exposure) if needs_own_user and self.exposure else None
        if _has(self.usable or "", user):
            return None
        if not self.can_switch:
            return NOT_ALLOWED if self.is_root else NOT_ROOT
        return _MISSING if self.usable is not None or _has(self.missing, user) else None

    def bounded(self, size: int = NAMES_BYTES_MAX) -> "UnixUsers":
        """Drop each list of more than `size` bytes: a partial list would exclude valid users."""
        return UnixUsers(
            own=self.own[:_NAME_CHARACTERS_MAX],
            is_root=self.is_root,
            can_switch=self.can_switch,
            exposure=self.exposure[:_NAME_CHARACTERS_MAX],
            usable=self.usable if len((self.usable or "").encode()) <= size else None,
            missing=self.missing if len(self.missing.encode()) <= size else "",
        )


def _has(names: str, name: str) -> bool:
    return f" {name} " in f" {names} "
