"""The parsed lines of a crontab."""

from collections.abc import Mapping
from dataclasses import dataclass, field


class NotImported(ValueError):
    """A line cannot be imported. The message gives the reason."""


class NotCron(NotImported):
    """A line cannot be imported, and cron rejects it too."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """A `NAME = value` line, which applies to the entries below it."""

    line: int
    name: str
    value: str
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Entry:
    """A job line, with the settings in effect at its position in the file."""

    line: int
    text: str
    """The original line."""
    schedule: str
    at_boot: bool
    """Whether it runs only at boot (`@reboot`)."""
    user: str
    """The user column of a system crontab; empty in a user crontab."""
    command: str
    """The command that cron passes to the shell, after processing percent signs."""
    stdin: str = ""
    """The command's standard input: the part after the first `%`."""
    shell: str = "/bin/sh"
    environment: Mapping[str, str] = field(default_factory=dict)
    assigned: Mapping[str, str] = field(default_factory=dict, compare=False)
    """All variables above it, including those that are meant for cron, such as MAILTO."""
    home: str = ""
    """The working directory if the file sets HOME; empty for the user's home directory."""
    timezone: str = ""
    """The zone from CRON_TZ; empty for the host's time zone."""
    jitter_seconds: int = 0
    is_single: bool = False
    """Whether `-s` allows only one run at a time."""
    mails_only_failures: bool = False
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Refusal:
    """A line that cannot be imported faithfully, with the reason."""

    line: int
    text: str
    reason: str
    is_rejected_by_cron: bool = False
    """Whether cron rejects it too."""


Line = Assignment | Entry | Refusal
