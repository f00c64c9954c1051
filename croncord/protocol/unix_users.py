"""The Unix users that a node can run jobs as, as `Vitals.users` reports them."""

from typing import Final, NamedTuple

import msgspec

NAMES_BYTES_MAX: Final = 8192
_NAME_CHARACTERS_MAX: Final = 300


class UserFault(NamedTuple):
    """Why a node cannot run a job as its user."""

    cause: str
    remedy: str


_NOT_ROOT: Final = UserFault(
    "the daemon does not run as root",
    "Run the daemon as root (`croncord service --run-as root` on that host; see "
    "/docs/operate/systemd#service-user in the manual), or change the job's user or target.",
)
_NOT_PERMITTED: Final = UserFault(
    "the daemon is not permitted to switch users",
    "Give the daemon CAP_SETUID and CAP_SETGID, or change the job's user or target.",
)
_MISSING: Final = UserFault(
    "that user does not exist there", "Create the user, or change the job's user or target."
)
_NOT_GRANTED: Final = UserFault(
    "that is the daemon's user, and the job was saved with a grant that does not name it",
    "Change the job's user, or ask an admin to add it to the grant's `run_as` and save the job again.",
)
ROOT_NAMES: Final = ("root", "0")


class UnixUsers(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's users. Lists are space-separated, because members decode them every second.

    With LDAP, SSSD or NIS, or with hundreds of local users, a node reports no list. It then counts as
    having every user, until a run fails there because its user is missing.
    """

    own: str
    """The daemon's user."""
    can_switch: bool = False
    usable: str | None = None
    """All other users that it can run as; None if they cannot be listed, as with LDAP."""
    missing: str = ""
    """Users that recent runs needed and that do not exist."""

    def fault(self, user: str, *, needs_own_user: bool = False) -> UserFault | None:
        """Predict why `job_account` rejects a user. None also if that is unknown."""
        if user in ("", self.own):
            return _NOT_GRANTED if needs_own_user else None
        if _has(self.usable or "", user):
            return None
        if not self.can_switch:
            return _NOT_PERMITTED if self.own in ROOT_NAMES else _NOT_ROOT
        return _MISSING if self.usable is not None or _has(self.missing, user) else None

    def bounded(self, size: int = NAMES_BYTES_MAX) -> "UnixUsers":
        """Drop each list of more than `size` bytes: a partial list would exclude valid users."""
        return UnixUsers(
            own=self.own[:_NAME_CHARACTERS_MAX],
            can_switch=self.can_switch,
            usable=self.usable if len((self.usable or "").encode()) <= size else None,
            missing=self.missing if len(self.missing.encode()) <= size else "",
        )


def _has(names: str, name: str) -> bool:
    return f" {name} " in f" {names} "
