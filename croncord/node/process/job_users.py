"""The Unix accounts that this host gives to jobs; see `docs/internals/unix-users.md`."""

import os
import pwd
import stat
import time
from functools import cache, lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.unix_users import (
    NOT_ALLOWED,
    NOT_GRANTED,
    NOT_ROOT,
    UserFault,
    exposed,
    is_default_user,
)
from croncord.storage.file_modes import user_name

if TYPE_CHECKING:
    from croncord.config.settings import Settings

FALLBACK_HOME: Final = "/"
FALLBACK_SHELL: Final = "/bin/sh"
_NO_SHELLS = frozenset({"", "/usr/sbin/nologin", "/sbin/nologin", "/bin/false", "/usr/bin/false"})


class Account(NamedTuple):
    """A user account on this host."""

    name: str
    home: str
    shell: str
    uid: int
    gid: int
    groups: tuple[int, ...]
    is_other: bool
    """Whether a process must switch users to have it."""

    @property
    def identity(self) -> Identity:
        if not self.is_other:
            return OWN_IDENTITY
        variables = {"HOME": self.home, "USER": self.name, "LOGNAME": self.name}
        return Identity((self.uid, self.gid, *self.groups), variables)


def find_account(user: str) -> Account:
    """Look up an account; an empty name means this process's own user.

    May query a directory service, so do not call it on the event loop. Raises StartRefused if the
    user does not exist.
    """
    own_uid = os.geteuid()
    try:
        entry = pwd.getpwnam(user) if user else pwd.getpwuid(own_uid)
    except KeyError:
        if user:
            raise StartRefused(f"the user {user} does not exist on this node") from None
        # A container may run under a UID that has no name.
        own = str(own_uid)
        return Account(own, FALLBACK_HOME, FALLBACK_SHELL, own_uid, os.getegid(), (), False)
    return account_of(entry)


def account_of(entry: pwd.struct_passwd) -> Account:
    is_other = entry.pw_uid != os.geteuid()
    return Account(
        name=entry.pw_name,
        home=entry.pw_dir or FALLBACK_HOME,
        shell=FALLBACK_SHELL if entry.pw_shell in _NO_SHELLS else entry.pw_shell,
        uid=entry.pw_uid,
        gid=entry.pw_gid,
        groups=_groups(entry.pw_name, entry.pw_gid, _groups_version()) if is_other else (),
        is_other=is_other,
    )


@lru_cache(maxsize=64)
def _groups(name: str, gid: int, _version: object) -> tuple[int, ...]:
    """Let the runs of a burst share one lookup, which asks every source of groups."""
    return tuple(os.getgrouplist(name, gid))


def _groups_version() -> tuple[int, int]:
    """Return a value that changes with the local groups, and each second for the other sources."""
    try:
        changed_ns = os.stat("/etc/group").st_ctime_ns  # noqa: PTH116  pathlib would take longer
    except FileNotFoundError:
        changed_ns = 0
    return changed_ns, int(time.monotonic())


@cache
def service_groups() -> tuple[int, ...]:
    """Return the groups that the unit of a root service adds, as with `SupplementaryGroups=`."""
    if "INVOCATION_ID" not in os.environ:
        return ()
    return tuple({os.getegid(), *os.getgroups()} - {*os.getgrouplist("root", 0)})


class JobUsers(NamedTuple):
    """The host owner's rules. The methods block, and raise StartRefused."""

    default: str = ""
    """The user of jobs that name none; empty for the daemon's own."""
    allows_others: bool = False
    helper: str = ""
    """The setting `helper_user`; empty for the daemon's own user."""
    exposure: str = ""
    """Why a job of the default user would get the cluster's keys; empty if the owner accepts that."""

    @classmethod
    def of(cls, settings: "Settings", exposure: str = "") -> Self:
        allows_others = bool(settings.allow_other_users)
        return cls(settings.job_user, allows_others, settings.helper_user, exposure)

    def account(self, user: str, *, needs_own_user: bool = False) -> Account:
        """Return the account of a job that names this user, within the job's rights."""
        if is_default_user(user, self.default or user_name(os.geteuid())):
            return self._default_account(needs_own_user=needs_own_user)
        account = find_account(user)
        if account.uid == find_account(self.default).uid:
            return self._default_account(needs_own_user=needs_own_user)
        if os.geteuid() != 0:
            raise _refusal(user, NOT_ROOT)
        if not self.allows_others:
            raise _refusal(user, NOT_ALLOWED)
        if needs_own_user and account.uid == 0:
            raise _refusal(user, NOT_GRANTED)
        return account

    def _default_account(self, *, needs_own_user: bool) -> Account:
        account = _with_service_groups(find_account(self.default))
        if needs_own_user and self.exposure:
            raise _refusal(account.name, exposed(self.exposure))
        return account

    def admins_account(self) -> Account:
        """Return the account with which an admin's request may read this host's files."""
        return find_account("") if self.allows_others else self.account("")

    def helpers_account(self) -> Account:
        """Return the account for the programs that the settings name, and the container runtime."""
        return _with_service_groups(find_account(self.helper))


def _with_service_groups(account: Account) -> Account:
    if not account.is_other:
        return account
    return account._replace(groups=tuple(dict.fromkeys((*account.groups, *service_groups()))))


def _refusal(user: str, fault: UserFault) -> StartRefused:
    return StartRefused(f"cannot run the job as {user} on this node: {fault.cause}. {fault.remedy}")


def permits(account: Account, status: os.stat_result, access: int) -> bool:
    """Return whether a file's mode gives an unprivileged account `os.R_OK`, `W_OK` or `X_OK`."""
    if status.st_uid == account.uid:
        return bool(status.st_mode & access << 6)
    if status.st_gid in account.groups:
        return bool(status.st_mode & access << 3)
    return bool(status.st_mode & access)


def can_enter(account: Account, directory: Path) -> bool:
    return all(permits(account, it.stat(), os.X_OK) for it in (directory, *directory.parents))


def can_change(account: Account, path: Path) -> bool:
    """Return whether an account can write to a file or directory, or put another in its place."""
    real = path.resolve()
    for each in {real, *real.parents, *path.parents}:
        status = each.stat()
        if status.st_uid == account.uid:
            return True
        is_sticky_parent = each != real and status.st_mode & stat.S_ISVTX
        if permits(account, status, os.W_OK) and not is_sticky_parent:
            return True
    return False
