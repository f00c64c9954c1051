"""The crons that crontabs are written for, where they read the same line in different ways."""

from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal


@dataclass(frozen=True, slots=True, kw_only=True)
class Cron:
    """How one cron reads a crontab."""

    name: str
    switch_off: str = "systemctl disable --now cron"
    """What ends it on its machine, for good."""
    path: str = "/usr/bin:/bin"
    """PATH of a command when the file sets none; empty for that of the daemon."""
    options: str = ""
    """Letters of the options that may stand before a command."""
    has_log_prefix: bool = False
    """Whether a `-` may stand before the schedule."""
    pam_services: tuple[str, ...] = ()
    """The names that its file in /etc/pam.d can have; empty if it does not use Linux-PAM."""
    has_percent: bool = True
    """Whether `%` ends a command."""
    halves_backslashes: bool = False
    """Whether `\\\\` in a command is one backslash."""
    wraps: Literal["never", "sunday", "always"] = "never"
    """Which ranges may fall: none, `fri-sun` only, or `22-6` too."""
    draws: bool = False
    """Whether `10~20` is drawn at random."""
    counts_from: bool = False
    """Whether `5/10` goes on to the end: 5, 15, 25."""
    has_groups: bool = False
    """Whether the user column may hold `user:group`."""
    has_zones: bool = False
    """Whether CRON_TZ and RANDOM_DELAY move the times below them."""
    has_variables: bool = True
    """Whether a file can set more than SHELL and MAILTO."""
    overlap: Literal["allow", "skip"] = "allow"
    """What becomes of a run that is due while the one before goes on."""
    drops_file: bool = False
    """Whether one wrong line keeps the whole file from being run."""


DEBIAN: Final = Cron(
    name="Debian's cron", pam_services=("cron",), halves_backslashes=True, drops_file=True
)
CRONIE: Final = Cron(
    name="cronie",
    switch_off="systemctl disable --now crond",
    options="n",
    has_log_prefix=True,
    pam_services=("crond", "cron"),
    wraps="sunday",
    draws=True,
    has_zones=True,
)
BUSYBOX: Final = Cron(
    name="busybox's cron",
    switch_off="rc-update del crond; rc-service crond stop",
    path="",
    has_percent=False,
    wraps="always",
    has_variables=False,
    overlap="skip",
)
BSD: Final = Cron(
    name="BSD's cron",
    switch_off="service cron disable; service cron stop",
    path="",
    options="nqs",
    halves_backslashes=True,
    draws=True,
    counts_from=True,
    has_groups=True,
)
CRONS: Final = MappingProxyType(
    {"debian": DEBIAN, "cronie": CRONIE, "busybox": BUSYBOX, "bsd": BSD}
)
"""By the names that people give them."""
