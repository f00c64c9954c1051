"""Digests of what defines an entry, by which a member notices later changes.

They are stored with each adoption, so a release must not change how they are computed.
"""

from collections.abc import Mapping

from croncord.domain.jobs.imported_lines import digest_of
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.host.timer_entries import TimerUnits
from croncord.features.discovery.messages import TRANSLATED, Source
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab import Refusal
from croncord.features.imports.crontab.origin import field_digests
from croncord.features.imports.imported_jobs import read_found
from croncord.features.imports.systemd.conversion import Options, Timer, convert
from croncord.features.imports.systemd.host import Directories, host_specifiers


def line_source(line: CronEntry | Refusal, assigned: Mapping[str, str], halt: str) -> Source:
    """Describe a line that has these variables above it."""
    if isinstance(line, Refusal) and not halt:
        halt = f"the line no longer has an equivalent job: {line.reason}"
    return Source(
        settings={shown(name): digest_of(value) for name, value in assigned.items()},
        halt=masked(halt),
    )


def timer_source(
    machine: Machine, units: TimerUnits, folders: Directories, *, is_marked: bool
) -> Source:
    if units.timer is None:
        return Source(halt="the timer is masked or invalid")
    triggers = units.triggers  # they are the entry's schedule
    return Source(
        settings={
            shown(name.removeprefix("Unit.")): digest_of(ascii(values))
            for name, values in units.timer.directives.items()
            if name not in triggers
            and ("." not in name or name.startswith(("Unit.Condition", "Unit.Assert")))
        },
        halt="" if units.service else "the timer's service is masked, missing or invalid",
        translation=_translation(machine, units.name, folders) if is_marked else {},
    )


def _translation(machine: Machine, name: str, folders: Directories) -> dict[str, str]:
    options = Options(timezone=machine.zone, node=machine.node, specifiers=host_specifiers(""))
    converted = convert(Timer(name, folders), options)
    [job] = read_found([converted], prefix="", paused=False, now=machine.now(), count=0)
    return field_digests(job.spec, TRANSLATED) if job.spec else {}
