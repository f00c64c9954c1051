"""A node that root starts on the files of another user continues as that user below level 8.

Release 0.7.0 can then still use them. See `docs/internals/unix-users.md`.
"""

import logging
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from croncord.clock import Clock
from croncord.daemon.setup.ownership import find_user
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.domain.feature_level import Rule
from croncord.errors import ConfigError, StartBlocked
from croncord.node.host.user_probe import may_switch_users
from croncord.node.process.job_users import Account, account_of, can_change, service_groups
from croncord.state.port import ReplicatedState
from croncord.text.os_errors import os_error_text
from croncord.upgrades.node_files import NodeFiles, find_former_user, give_cgroups

log = logging.getLogger(__name__)

TURN_SECONDS: Final = 15.0
"""Between the return of one member and the restart of the next."""
RETURN_SECONDS: Final = 120.0
"""A member that is away for longer is not restarting, and no longer delays the others."""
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
    """Continue as the user who owns the node's files, or finish taking them.

    Call it before anything reads the data directory. `given` are the settings as written.
    Raises ConfigError, StartBlocked.
    """
    if not may_switch_users():
        return
    try:
        user = find_former_user(data_dir)
        _check_configuration(config_file, user)
        if user is None:
            return
        user = user._replace(groups=tuple({*user.groups, *service_groups()}))
        files = NodeFiles(data_dir, given, config_file, user)
        if files.is_closed():
            files.take()
        elif _ran_as_root(files, given):
            files.close()
            files.take()
        else:
            _become(files)
    except OSError as error:
        raise StartBlocked(
            f"cannot separate the node from its jobs: {error.filename}: {os_error_text(error)}"
        ) from None


def _check_configuration(config_file: Path | None, former: Account | None) -> None:
    """Raise ConfigError if a job could choose the settings of a root service."""
    entry = find_user(DEFAULT_JOB_USER)
    for user in filter(None, (former, entry and account_of(entry))):
        if config_file and can_change(user, config_file.absolute()):
            raise ConfigError(
                f"the node starts as root, but {user.name} can change {config_file}",
                hint="Give that file and its directories to root, or start the node as that user.",
            )


def _ran_as_root(files: NodeFiles, given: Mapping[str, Any]) -> bool:
    """Return whether root has run the node on the user's files. Only the host's owner can confirm it."""
    if not files.was_used_by_root():
        return False
    if str(given.get("allow_other_users")).lower() not in ("true", "1"):
        name = files.user.name
        raise ConfigError(
            f"the node's files belong partly to root and partly to {name}",
            hint="If its jobs ran as root, run `croncord service --run-as root`, or set "
            f"allow_other_users. Otherwise give the data directory to {name} with chown -R.",
        )
    return True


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
    seconds_left = _POLL_SECONDS + turn * TURN_SECONDS
    while seconds_left > 0:
        await clock.sleep(_POLL_SECONDS)
        # A restart can outlast a turn on a busy host, and a second one would cost the quorum.
        if all(it.seconds > RETURN_SECONDS for it in replica.status().unreached.values()):
            seconds_left -= _POLL_SECONDS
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
        _stay.files.close()
    return _stay.environment
