"""The supported cron implementations and the differences in their crontab syntax."""

from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal


@dataclass(frozen=True, slots=True, kw_only=True)
class Cron:
    """The crontab dialect of one cron implementation."""

    name: str
    switch_off: str = "systemctl disable --now cron"
    """The command that permanently disables it."""
    path: str = "/usr/bin:/bin"
    """The default PATH of commands; empty if they inherit the daemon's."""
    options: str = ""
    """The option letters that may precede a command."""
    has_log_prefix: bool = False
    """Whether a `-` may precede the schedule."""
    pam_services: tuple[str, ...] = ()
    """The names that its file in /etc/pam.d can have; empty if it does not use Linux-PAM."""
    has_percent: bool = True
    """Whether `%` ends a command."""
    halves_backslashes: bool = False
    """Whether `\\\\` in a command is one backslash."""
    wraps: Literal["never", "sunday", "always"] = "never"
    """The descending ranges that work: none, only those like `fri-sun`, or also `22-6`."""
    draws: bool = False
    """Whether `10~20` selects a random value."""
    counts_from: bool = False
    """Whether `5/10` means 5, 15, 25 and so on."""
    has_groups: bool = False
    """Whether the user column may hold `user:group`."""
    has_zones: bool = False
    """Whether CRON_TZ and RANDOM_DELAY affect the schedules below them."""
    has_variables: bool = True
    """Whether a file can set more than SHELL and MAILTO."""
    overlap: Literal["allow", "skip"] = "allow"
    """The concurrency policy for a run that is due while the previous one is running."""
    rejects_whole_file: bool = False
    """Whether one invalid line disables the whole file."""


DEBIAN: Final = Cron(
    name="Debian's cron", pam_services=("cron",), halves_backslashes=True, rejects_whole_file=True
)
CRONIE: Final = Cron(
    name="cronie",
    switch_off="systemctl disable --now crond",
    path="/usr/bin:/bin:/usr/sbin:/sbin",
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
"""By the name used in `--cron`."""
