"""What a member asks a host about its entries, and the host's replies.

A worker's reply is untrusted, so each field of a reply has a limit.
"""

from collections.abc import Iterable
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.model import Instant, JobSpec
from croncord.state.adoptions.table import AdoptedEntry

ENTRIES_MAX: Final = 2000
TEXT_MAX: Final = 1000
LAPSES_MAX: Final = 5
TRANSLATED: Final[tuple[str, ...]] = (
    *("script", "user", "environment", "working_directory"),
    *("limits", "umask", "nice", "ionice", "exit_codes"),
)
"""The fields with which an import imitates the service of a timer."""

Text = Annotated[str, msgspec.Meta(max_length=TEXT_MAX)]
Texts = Annotated[tuple[Text, ...], msgspec.Meta(max_length=100)]
Digest = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{8,16}\Z")]
JobId = Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9_-]{1,64}\Z")]
Kind = Literal["crontab", "timer", "script"]
MailAbout = Literal["output", "failure", "shell_errors"]
"""`failure`: cronie's `-n`. `shell_errors`: the line redirects all output of its commands."""
Lapse = tuple[Instant, Instant]
"""The last run of a timer that a reboot stopped during its release, and its next start."""


class Message(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """Base class. Unknown fields are ignored, so that releases can differ."""


class Source(Message, frozen=True, kw_only=True):
    """What defines an entry, besides its schedule, time zone and command."""

    settings: dict[Text, Digest] = {}
    """The variables above a line, or the directives of a timer."""
    halt: Text = ""
    """Why it would not run even without a marker, other than that cron is stopped."""
    translation: dict[Text, Digest] = {}
    """For an adopted timer, the `TRANSLATED` fields that an import would now give its job."""


class Entry(Message, frozen=True, kw_only=True):
    """A crontab line, a timer, or a script in a directory such as /etc/cron.daily."""

    id: Digest
    """Unique on its host. It depends on neither the line number nor the marker."""
    kind: Kind
    file: Text
    line: int = 0
    user: Text = ""
    schedule: Text = ""
    timezone: Text = ""
    command: Text = ""
    """With credentials masked."""
    next_runs: Annotated[tuple[Instant, ...], msgspec.Meta(max_length=3)] = ()
    package: Text = ""
    """The package that installed it, unless it was edited since."""
    is_active: bool = False
    """Whether cron or systemd starts it."""
    obstacle: Text = ""
    """Why it cannot be adopted."""
    marker: JobId | None = None
    """The job in its marker."""
    place: Text = ""
    """The name of its crontab in the origin of imported jobs, without the host."""
    line_digest: Text = ""
    command_digest: Text = ""
    source: Source = Source()
    last_start: Instant | None = None
    last_result: Literal["", "succeeded", "failed", "running", "nothing"] = ""
    """Empty if it is unknown, as it always is under cron."""
    last_note: Text = ""
    """Why `last_start` is missing or inexact."""
    idle: Text = ""
    """Why it does nothing on this host, although it is started."""


class Difference(Message, frozen=True, kw_only=True):
    """A way in which a job would differ from its entry, and which can break it."""

    kind: Annotated[str, msgspec.Meta(pattern=r"\A[a-z-]{1,32}\Z")]
    """The word with which a user accepts it."""
    text: Text


class Draft(Message, frozen=True, kw_only=True):
    """The job that an entry is equivalent to."""

    id: Digest
    spec: JobSpec
    fingerprint: Digest
    notes: Texts = ()
    warnings: Texts = ()
    differences: Annotated[tuple[Difference, ...], msgspec.Meta(max_length=20)]
    """Has no default, because a member of release 0.7.0 needs the field even if it is empty."""
    mail_to: Text = ""
    """The recipients of cron's email; empty if it sends none."""
    mail_about: MailAbout = "output"
    is_mail_local: bool = False
    """All recipients are local users, and neither an alias nor a `.forward` passes the email on."""


class Inventory(Message, frozen=True, kw_only=True):
    """The reply to `Scan`."""

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    gaps: Texts = ()
    """What is missing from `entries`, and why."""
    read_only: Text = ""
    """Why the node cannot change any entry."""
    is_off: bool = False
    released: tuple[JobId, ...] = ()
    """The jobs whose entries the host has restored."""
    receipts: tuple[JobId, ...] = ()
    """The same with interrupted releases. The node skips their runs."""
    drafts: tuple[Draft, ...] = ()


class Result(Message, frozen=True, kw_only=True):
    """The result of an order. With any outcome but `done` and `wait`, the entry is as it was."""

    outcome: Literal["done", "ready", "wait", "refused"]
    at: Instant | None = None
    """The handover time; None if the entry had already come back."""
    lapses: Annotated[tuple[Lapse, ...], msgspec.Meta(max_length=LAPSES_MAX)] = ()
    reason: Text = ""
    retry_seconds: Annotated[float, msgspec.Meta(ge=0, le=60)] = 15


class Results(Message, frozen=True, kw_only=True):
    """The reply to `Move`, in the sequence of its orders."""

    results: tuple[Result, ...]


class Order(Message, frozen=True, kw_only=True):
    """An order is safe to repeat: the host then reports the first result again."""

    action: Literal["adopt", "cancel", "prepare_release", "release"]
    """`cancel` only finishes an adoption that has begun. `prepare_release` changes nothing."""
    job_id: JobId
    entry: AdoptedEntry
    after: Instant | None = None
    """A lower limit for the handover time."""


class Request(Message, frozen=True, kw_only=True):
    level: int = 0
    """The cluster's feature level, set on sending. A host of release 0.7.0 drafts jobs for it."""


class Scan(Request, frozen=True, kw_only=True, tag=True):
    is_brief: bool = False
    """Omit next runs, packages, cron's last starts and the search for idle lines."""
    drafts: tuple[str, ...] | Literal["all"] = ()
    """The entries for which the reply has a draft. `all` omits those of packages."""
    retargeted: tuple[JobId, ...] | None = None
    """The adopted jobs that can run on other nodes, which the host stores for an uninstallation."""
    job_names: tuple[tuple[JobId, str], ...] = ()
    """The name of each adopted job, which the host stores together with `retargeted`."""

    @property
    def is_periodic(self) -> bool:
        """Whether it is the check of adopted entries, which uses no times of past or future runs."""
        return self.retargeted is not None


class Move(Request, frozen=True, kw_only=True, tag=True):
    orders: tuple[Order, ...]


def returned_entries(adopted: AdoptedEntry, job_id: str, entries: Iterable[Entry]) -> list[Entry]:
    """Return the entries with which an adopted one has come back.

    If its marker is gone, the file was replaced, and the new line may have another schedule.
    """
    related = [it for it in entries if it.command_digest == adopted.command_digest]
    # A timer that is enabled again still has its marker.
    others = [it for it in related if it.marker != job_id or it.is_active]
    same = [it for it in others if it.line_digest == adopted.line_digest]
    if len(same) > adopted.twins:
        others = same
    elif len(others) < len(related) or len(others) <= len(adopted.siblings):
        return []
    return sorted((it for it in others if it.is_active), key=lambda it: it.id in adopted.siblings)
