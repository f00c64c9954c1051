"""The job that adopts a crontab line. Unlike an imported job, it has to have the line's effects."""

from typing import Final

from msgspec.structs import replace

from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.line_environment import LineEnvironment
from croncord.features.discovery.host.line_signals import LineSignals
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.masking import masked
from croncord.features.discovery.host.missed_times import line_misfire
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.features.imports.crontab.conversion import ImportedLine
from croncord.features.imports.crontab.hazards import (
    edits_crontab,
    repairs_network,
    starts_croncord,
)
from croncord.features.imports.crontab.names import name_for, task_of

_NETWORK: Final = Difference(
    kind="network",
    text="the line seems to start or repair the network or a VPN, but its job cannot "
    "start while the node is cut off from the cluster; leave the line to cron",
)
_WATCHDOG: Final = Difference(
    kind="watchdog",
    text="the line seems to start CronCord, which its job cannot do; leave the line to cron",
)
_SELF_EDIT: Final = Difference(
    kind="self-edit",
    text="the line changes or removes its own crontab, which will not change or stop its job",
)


def managed_by(tool: str) -> Difference:
    return Difference(
        kind="managed",
        text=f"{tool} will write the line again, and it then runs twice; after the adoption, remove "
        f"it from {tool}'s configuration. If that deletes the disabled line, answer the alert "
        f"with `croncord discover keep`. To go back, add it to {tool} again and release it",
    )


class LineJobs:
    def __init__(self, machine: Machine, daemon: CronDaemon) -> None:
        self._machine = machine
        self._daemon = daemon
        self._environment = LineEnvironment(machine, daemon)
        self._signals = LineSignals(machine, daemon)

    def draft(self, found: Found, item: ImportedLine, line: CronEntry) -> None:
        """Give an entry its job, and the remarks for its preview."""
        assert item.spec is not None
        spec = replace(
            item.spec, name=name_for(task_of(masked(line.command)), found.entry.file, {})
        )
        found.notes += item.remarks
        if misfire := line_misfire(line):
            spec = replace(spec, misfire=misfire)
        else:
            found.notes.append("the line can stop the host, so a missed time is not caught up")
        self._signals.add_remarks(found, line)
        found.spec = self._environment.apply(spec, found, item, line)  # last, for the digests
        if starts_croncord(line.command):
            found.differences.append(_WATCHDOG)
        elif repairs_network(line.command):
            found.differences.append(_NETWORK)
        if edits_crontab(line.command, found.entry.file):
            found.differences.append(_SELF_EDIT)
        if line.at_boot:
            found.notes.append("the job does not run until the next boot of the host")
