"""The option `--run-as`: the settings that it stands for, and what a host's settings mean for jobs."""

import difflib
import pwd
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, Self

import msgspec

from croncord.cli.output import note
from croncord.config.settings import Settings
from croncord.daemon.setup import systemd_service
from croncord.daemon.setup.config_edit import Changes
from croncord.daemon.setup.ownership import find_user
from croncord.daemon.setup.stopped_node import node_user
from croncord.daemon.unix_users import create_job_user, exposure, with_unix_users
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.errors import ConfigError
from croncord.node.host.user_probe import may_switch_users
from croncord.node.shim.rundir import StartRefused

HELP: Final = (
    "`root` allows jobs of other users, including root; any other name makes that user the job user, "
    "creates it if needed, and allows no others"
)
_NEW_NAME: Final = re.compile(r"[a-z_][a-z0-9_-]{0,30}")
_TYPO_SIMILARITY: Final = 0.75


def settings_for(name: str) -> Changes:
    """Return the settings of `--run-as NAME`. Raises ConfigError if that user cannot be created."""
    user = find_user(name)
    if user is None:
        _check_new_name(name)
    elif user.pw_uid == 0:
        return {"allow_other_users": True}
    return {"job_user": user.pw_name if user else name, "allow_other_users": False}


def _check_new_name(name: str) -> None:
    if not _NEW_NAME.fullmatch(name):
        raise ConfigError(
            f"the user {name!r} does not exist, and that is not a valid name for a new user",
            hint="Use up to 31 lowercase letters, digits, - and _, and start with a letter.",
        )
    known = [DEFAULT_JOB_USER, *(it.pw_name for it in pwd.getpwall())]
    similar = difflib.get_close_matches(name, known, n=1, cutoff=_TYPO_SIMILARITY)
    if similar and name != DEFAULT_JOB_USER:
        raise ConfigError(
            f"the user {name} does not exist; did you mean {similar[0]}?",
            hint=f"If {name} is correct, create it first: useradd --system --create-home {name}",
        )


def create_missing_user(name: str) -> None:
    """Raise ConfigError if that fails."""
    if find_user(name) is None:
        create_job_user(name)
        note(f"Created the system user {name}, because it did not exist.")


class HostUsers(NamedTuple):
    """The users that a host's node gives to jobs."""

    job_user: str
    allow_other_users: bool = False
    exposure: str = ""
    """Why jobs can get the node's keys; empty if they cannot."""
    remedy: str = ""

    @classmethod
    def of(cls, settings: Settings, user: pwd.struct_passwd) -> Self:
        """Describe a node whose files are those of `user`. Raises ConfigError."""
        name = user.pw_name
        if not may_switch_users():
            return cls.shared(name, "To separate them, start the node as root.")
        if user.pw_uid != 0:
            remedy = (
                f"The data directory still belongs to {name}. The separation, and the settings job_user and "
                "allow_other_users, begin at feature level 8: see /docs/reference/upgrades#cluster-feature-level in the manual."
            )
            return cls.shared(name, remedy)
        settings = with_unix_users(msgspec.structs.replace(settings, trust_editors=False))
        try:
            cause = exposure(settings)
        except (StartRefused, FileNotFoundError):  # the first start creates the user and directory
            cause = ""
        remedy = "Choose an unprivileged job user, and keep the node's files from it."
        return cls(settings.job_user, bool(settings.allow_other_users), cause, remedy)

    @classmethod
    def shared(cls, name: str, remedy: str) -> Self:
        """Describe a node that has one user for itself and its jobs."""
        return cls(name, exposure=f"they run as {name} like the node itself", remedy=remedy)

    @property
    def run_as(self) -> str:
        """The value of `--run-as` that leads to these users."""
        return "root" if self.allow_other_users else self.job_user

    def lines(self) -> list[str]:
        others = "Other users are not allowed."
        if self.allow_other_users:
            others = "Admins and grants may choose any other user, including root."
        lines = [f"Jobs run as the user {self.job_user}. {others}"]
        if self.exposure:
            lines += [f"Jobs can get the node's keys, because {self.exposure}.", self.remedy]
        return lines

    def fields(self) -> Mapping[str, Any]:
        return {
            "user": self.run_as,
            "user_meaning": " ".join(self.lines()),
            "job_user": self.job_user,
            "allow_other_users": self.allow_other_users,
            "exposure": self.exposure or None,
        }


def service_users(settings: Settings) -> HostUsers:
    """Describe the node of croncord.service. Raises ConfigError."""
    if user := systemd_service.unprivileged_user():
        return HostUsers.shared(user.pw_name, systemd_service.step_to_root(user))
    return HostUsers.of(settings, node_user(settings.data_dir, None))
