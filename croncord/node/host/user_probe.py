"""Finds the Unix users that this node can run jobs as."""

import logging
import os
import pwd
import re
import threading
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from croncord.clock import Clock
from croncord.node.process.job_users import JobUsers
from croncord.protocol.unix_users import UnixUsers
from croncord.storage.file_modes import user_name

log = logging.getLogger(__name__)

INTERVAL_SECONDS: Final = 60.0
PASSWD: Final = Path("/etc/passwd")
NSSWITCH: Final = Path("/etc/nsswitch.conf")
STATUS: Final = Path("/proc/self/status")
UID_MAP: Final = Path("/proc/self/uid_map")
_LOCAL_SOURCES: Final = frozenset({"files", "compat", "systemd", "altfiles", "extrausers"})
_SYNTHESIZED: Final = ("root", "nobody")
"""nss-systemd resolves these users without listing them."""
_SETGID_AND_SETUID: Final = 1 << 6 | 1 << 7


class UserProbe:
    """Keeps the report current in one daemon thread, because a directory service can hang.

    A change to `/etc/passwd` is reported within a few seconds, and other changes within a minute.
    """

    def __init__(
        self, clock: Clock, rules: JobUsers, requested: Callable[[], Collection[str]]
    ) -> None:
        """Make the first lookup. `requested` returns the users of recent runs."""
        self._clock = clock
        self._rules = rules
        self._requested = requested
        self._inputs = self._current_inputs()
        self._users = find_users(rules, requested())
        self._thread: threading.Thread | None = None

    def latest(self) -> UnixUsers:
        """Return the last result, and start a new lookup if it may be outdated."""
        inputs = self._current_inputs()
        if inputs != self._inputs and not (self._thread and self._thread.is_alive()):
            self._inputs = inputs
            self._thread = threading.Thread(
                target=self._refresh, args=(tuple(self._requested()),), name="users", daemon=True
            )
            try:
                self._thread.start()
            except RuntimeError as error:
                log.warning("cannot update the list of this node's users: %s", error)
        return self._users

    def _refresh(self, requested: Collection[str]) -> None:
        self._users = find_users(self._rules, requested)

    def _current_inputs(self) -> object:
        try:
            status = PASSWD.stat()
            version = status.st_mtime_ns, status.st_size
        except OSError:
            version = None
        return version, frozenset(self._requested()), self._clock.monotonic() // INTERVAL_SECONDS


def find_users(rules: JobUsers, requested: Collection[str]) -> UnixUsers:
    """List the local users, and look up the `requested` ones by name. Blocks."""
    own = rules.default or user_name(os.geteuid())
    can_switch = rules.allows_others
    listed = pwd.getpwall() if _has_only_local_users() else []
    # Only ASCII names are valid in a job, and others may not be encodable.
    uids = {it.pw_name: it.pw_uid for it in listed if it.pw_name.isascii()}
    missing = []
    for name in sorted({*requested, *_SYNTHESIZED} - uids.keys()):
        try:
            uids[name] = pwd.getpwnam(name).pw_uid
        except KeyError:
            missing.append(name)
    usable = " ".join(name for name, uid in uids.items() if can_switch or uid == uids.get(own))
    return UnixUsers(
        own=own,
        is_root=os.geteuid() == 0,
        can_switch=can_switch,
        exposure=rules.exposure,
        usable=usable if listed or not can_switch else None,
        missing=" ".join(missing),
    ).bounded()


def _has_only_local_users() -> bool:
    """Whether `getpwall` is complete and fast. LDAP, SSSD and NIS may list only some users."""
    line = re.search(r"^[ \t]*passwd[ \t]*:([^#\n]*)", _text(NSSWITCH), re.MULTILINE)
    if line is None:  # the C library's default, or a vendor file in another directory
        return False
    sources = re.sub(r"\[.*?\]", " ", line[1]).split()
    return _LOCAL_SOURCES.issuperset(sources) and "\n+" not in f"\n{_text(PASSWD)}"


def may_switch_users() -> bool:
    """Return False also for root in a container or unit that lacks the capabilities or the IDs."""
    if os.geteuid() != 0:
        return False
    # Root is the only user of a rootless container without subordinate IDs, as with `unshare -r`.
    if re.fullmatch(r"\s*0\s+\d+\s+1\s*", _text(UID_MAP)):
        return False
    found = re.search(r"^CapEff:\s*([0-9a-f]+)", _text(STATUS), re.MULTILINE)
    return found is None or int(found[1], 16) & _SETGID_AND_SETUID == _SETGID_AND_SETUID


def _text(path: Path) -> str:
    """Return a file's text; empty if a container or sandbox lacks or hides it."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""
