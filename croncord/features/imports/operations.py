"""The API operation that imports jobs."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.model import Label, Value
from croncord.jobfiles.formats import TextKind
from croncord.operations import Input, Operation, Time, View
from croncord.operations.job_plans import FieldDifference


class ImportWish(Value, frozen=True, kw_only=True):
    """Request to import jobs.

    `text` is a crontab, the output of `systemctl cat` for timers and their services, a Cronicle or
    Dkron export, or a job file in TOML or JSON. Set `dry_run` to preview the import without
    changing any jobs.
    """

    text: str
    kind: TextKind | Literal[""] = ""
    """Detected automatically if empty."""
    file: Annotated[str, msgspec.Meta(max_length=255)] = ""
    """The source file name. A later import of a crontab with the same name updates its jobs."""
    user: str = ""
    """The owner of the crontab or of systemd user units."""
    node: str = ""
    """The node that a crontab or timer comes from, to which its jobs are pinned; empty for any."""
    cron: Literal["", "debian", "cronie", "busybox", "bsd"] = ""
    """The cron implementation that a crontab was written for; detected automatically if empty."""
    timezone: str = "UTC"
    """Used if the text specifies no time zone."""
    prefix: str = ""
    """Prefix for the names of new jobs, except those from job files."""
    tags: Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)] = ()
    """Added to each new job."""
    labels: dict[Label, Label] = msgspec.field(default_factory=dict)
    """New jobs run on nodes that have all of these labels."""
    without: Annotated[tuple[Label, ...], msgspec.Meta(max_length=200)] = ()
    """The systemd directives to leave out; `sandboxing` names all of that kind, and `conditions` those that the job cannot test."""
    paused: bool = False
    jobs: tuple[str, ...] | None = None
    """The jobs to save or delete; null for all new and changed jobs."""
    dry_run: bool = False


class ImportedView(View, frozen=True, kw_only=True):
    """One entry of the imported file, such as a crontab line, and the change that it causes.

    `refused` is the reason if the entry cannot be imported.
    """

    source: str
    """`line 3`, or the job's name in the old scheduler."""
    text: str
    """The original crontab line."""
    job: str | None
    """The equivalent job; null for settings and rejected entries."""
    change: Literal["create", "update", "unchanged", "delete"] | None
    """`delete` means that the line is gone. The job is deleted only if `jobs` names it."""
    differences: list[FieldDifference]
    kept: list[str]
    """Fields that were changed in the cluster and are preserved."""
    when: str
    """Description of the schedule."""
    timezone: str
    next: list[Time]
    old_next: list[Time] | None
    """The next runs under the old scheduler's rules, if they can be computed."""
    user: str
    where: str
    """The nodes that it can run on."""
    paused: bool
    notes: list[str]
    """Differences from the old scheduler, and probable mistakes."""
    cannot_run: list[str]
    """Those `notes` that say why the nodes cannot run the job. Keep the old scheduler for it."""
    refused: str
    done: bool
    """Whether the change was made."""


class ImportAnswer(View, frozen=True, kw_only=True):
    """The result or preview of an import."""

    kind: TextKind
    read_as: str
    """For example `Crontab of ada, parsed with the rules of …`."""
    notes: list[str]
    """Notes that apply to all entries."""
    items: list[ImportedView]


class JobImport(Input, frozen=True, kw_only=True):
    body: ImportWish


IMPORT_JOBS = Operation(
    "POST /api/v1/jobs:import",
    JobImport,
    ImportAnswer,
    "Import jobs from a crontab, systemd timers, a Cronicle or Dkron export, or a job file. Set "
    "`dry_run` to preview the import",
    role="operator",
)
