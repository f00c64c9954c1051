"""Conversion of crontab lines to job definitions."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from croncord.domain.jobs.validation import read_job_without_patterns
from croncord.errors import Invalid
from croncord.features.imports.container_commands import container_notes
from croncord.features.imports.crontab import (
    Assignment,
    Entry,
    Line,
    Refusal,
    describe,
    job_fields,
    read_crontab,
)
from croncord.features.imports.crontab.origin import Crontab, ImportOrigin, origin_of
from croncord.features.imports.crontab.pam.settings import PamSettings
from croncord.features.imports.imported_jobs import ImportedJob


@dataclass(kw_only=True)
class ImportedLine(ImportedJob):
    """An entry of a crontab, with its parsed line. Settings and rejected lines have no job."""

    crontab: Crontab
    line: Line
    doubts: tuple[str, ...] = ()
    """Warnings from this host that suggest that the line was misread."""
    pam: PamSettings = field(default_factory=PamSettings)
    """Added to `spec` by the comparison with the existing jobs."""

    @property
    def number(self) -> int:
        """The line number, starting at 1."""
        return self.line.line

    @property
    def text(self) -> str:
        line = self.line
        return f"{line.name}={line.value}" if isinstance(line, Assignment) else line.text.strip()

    @property
    def sentence(self) -> str:
        """A description of how the line was interpreted."""
        return describe(self.line, self.crontab.user, self.spec.timezone if self.spec else "")

    @property
    def warnings(self) -> tuple[str, ...]:
        """The remarks that `sentence` does not include."""
        found = (*self.doubts, *container_notes(self.spec))
        if not self.pam.expiry:
            return found
        paused = "" if "paused" in self.kept else "; the job is imported paused"
        return (*found, f"cron does not run this line, because {self.pam.expiry}{paused}")

    @property
    def is_setting(self) -> bool:
        """Whether it is a variable assignment for the following lines."""
        return isinstance(self.line, Assignment)

    def update_remarks(self) -> None:
        """Derive `remarks` from the line and its job. Call it after the job has changed."""
        notes = () if isinstance(self.line, Refusal) else self.line.notes
        self.remarks = (*notes, *self.warnings)


def read_lines(
    crontabs: Iterable[Crontab],
    *,
    home: ImportOrigin,
    timezone: str,
    node: str = "",
    is_bound: bool = True,
    paused: bool = False,
    doubts_about: Callable[[Entry, Crontab], Iterable[str]] | None = None,
    pam_of: Callable[[Entry, Crontab], PamSettings] | None = None,
) -> list[ImportedLine]:
    """Return every significant line in order, with its equivalent job.

    `home` is the host that the crontabs come from, and `node` is its name if it is a node. The jobs
    are pinned to that node; without `is_bound`, only the @reboot jobs are.
    """
    found: list[ImportedLine] = []
    given: dict[str, int] = {}
    for crontab in crontabs:
        lines = read_crontab(crontab.text, system=crontab.system, cron=crontab.cron)
        source = home.name(crontab)
        jobs = job_fields(
            lines,
            file=crontab.path,
            timezone=timezone,
            user=crontab.user,
            source=source,
            cron=crontab.cron,
            node=node,
            is_bound=is_bound,
            given=given,
        )
        by_line = {entry.line: job for entry, job in jobs}
        for line in lines:
            item = ImportedLine(f"line {line.line}", crontab=crontab, line=line)
            if isinstance(line, Refusal):
                item.refusal = line.reason
            elif isinstance(line, Entry):
                item.doubts = tuple(doubts_about(line, crontab)) if doubts_about else ()
                if pam_of:
                    item.pam = pam_of(line, crontab).for_job(line)
                job = by_line[line.line]
                name = home.prefix + job["name"]
                _take(item, {**job, "name": name, "paused": paused}, source)
                if line.at_boot and not node:
                    item.refusal = (
                        "an @reboot job needs a node: specify the node that the crontab comes from"
                    )
                    item.spec = None
            item.update_remarks()
            found.append(item)
    return found


def _take(item: ImportedLine, fields: dict[str, Any], source: str) -> None:
    try:
        spec = read_job_without_patterns(fields)
    except Invalid as e:
        item.refusal = e.message
    else:
        item.spec = replace(spec, origin=origin_of(spec, source, item.line))
