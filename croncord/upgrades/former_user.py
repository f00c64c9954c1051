"""A node that root starts on the files of another user continues as that user below level 8.

Release 0.7.0 can then still use them. See `docs/internals/unix-users.md`.
"""

import logging
import os
import pwd
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from croncord.clock import Clock
from croncord.config.data_files import is_node_file
from croncord.daemon.setup.ownership import owner_of
from croncord.domain.feature_level import Rule
from croncord.errors import StartBlocked
from croncord.node.host.user_probe import may_switch_users
from croncord.node.process.job_users import Account, account_of, service_groups
from croncord.state.port import ReplicatedState
from croncord.text.os_errors import os_error_text
from croncord.upgrades.node_files import NodeFiles, give_cgroups

log = logging.getLogger(__name__)

TURN_SECONDS: Final = 15.0
"""Between the restarts of two members. A restart takes a few seconds."""
_POLL_SECONDS: Final = 1.0


@dataclass
class _Stay:
    """What this process needs to become root again. Its saved user ID stays 0, unlike its children's."""

    files: NodeFiles
    obstacle: str
    gid: int
    groups: list[int]
    environment: dict[str, str]
    is_over: bool = False


_stay: _Stay | None = None


def choose_user(data_dir: Path, given: Mapping[str, Any], config_file: Path | None) -> None:
    """Continue as the user who owns the node's files, or finish taking them. Raises StartBlocked.

    Call it before anything reads the data directory. `given` are the settings as written.
    """
    owner = owner_of(data_dir)
    if not may_switch_users() or owner.pw_uid == 0 or not _has_node_files(data_dir):
        return
    files = NodeFiles(data_dir, given, config_file, _account(owner))
    try:
        if files.is_being_taken():
            files.take()
        else:
            _become(files)
    except OSError as error:
        raise StartBlocked(
            f"cannot separate the node from {owner.pw_name}: {error.filename}: {os_error_text(error)}"
        ) from None


def _has_node_files(data_dir: Path) -> bool:
    try:
        return any(is_node_file(it.name) and it.name != "lost+found" for it in data_dir.iterdir())
    except PermissionError:  # a network file system that distrusts root
        return True


def _account(owner: pwd.struct_passwd) -> Account:
    account = account_of(owner)
    return account._replace(groups=tuple({*account.groups, *service_groups()}))


def _become(files: NodeFiles) -> None:
    global _stay  # noqa: PLW0603 - like the user IDs, it belongs to the whole process
    user = files.user
    _stay = _Stay(files, files.obstacle(), os.getgid(), os.getgroups(), dict(os.environ))
    give_cgroups(user.uid, user.gid)
    os.setgroups(user.groups)
    os.setresgid(user.gid, user.gid, user.gid)
    os.setresuid(user.uid, user.uid, 0)
    os.environ.update(HOME=user.home, USER=user.name, LOGNAME=user.name)


def is_former_user() -> bool:
    return _stay is not None


def obstacle() -> str:
    """Return why this node stays with its former user even at level 8; empty if it does not."""
    return _stay.obstacle if _stay else ""


def must_restart() -> bool:
    return _stay is not None and _stay.is_over


async def wait_for_turn(name: str, replica: ReplicatedState, clock: Clock) -> bool:
    """Wait until it is this node's turn to take its files. Return False if it never is."""
    if _stay is None:
        return False
    if _stay.obstacle:
        log.warning("the node keeps running as %s: %s", _stay.files.user.name, _stay.obstacle)
        return False
    while not replica.state.has(Rule.JOB_USERS):
        await clock.sleep(_POLL_SECONDS)
    members = sorted(it.name for it in replica.state.nodes.values() if it.role != "worker")
    turn = members.index(name) if name in members else 0
    await clock.sleep(_POLL_SECONDS + turn * TURN_SECONDS)
    return True


def end_stay() -> None:
    """Let the restart that follows take the files."""
    assert _stay is not None, "it was this node's turn"
    log.info("restarting to take the node's files from %s", _stay.files.user.name)
    _stay.is_over = True


def leave(environment: Mapping[str, str]) -> Mapping[str, str]:
    """Become root again before an exec, and return the environment for the next process."""
    if _stay is None:
        return environment
    os.setresuid(0, 0, 0)
    os.setresgid(_stay.gid, _stay.gid, _stay.gid)
    os.setgroups(_stay.groups)
    if _stay.is_over:
        _stay.files.begin()
    return _stay.environment
