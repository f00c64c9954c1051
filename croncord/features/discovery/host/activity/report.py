"""Adds what the host's logs and programs show to its entries, within a time limit."""

import re
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import PurePosixPath
from typing import Final, TypeVar

from msgspec.structs import replace

from croncord.features.discovery.host.activity.anacron import ANACRONTAB
from croncord.features.discovery.host.activity.cron_log import CronLog, LastStart
from croncord.features.discovery.host.activity.idle import DEFERS_TO_SYSTEMD, why_idle
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.messages import Entry
from croncord.features.imports.crontab import CRONS
from croncord.features.imports.crontab import Entry as CronEntry
from croncord.text.shell_lines import SHELLS

SECONDS: Final = 1.5
"""For the idle lines, and again for the last starts."""
_TOO_SLOW: Final = LastStart(note="cron's log could not be read in time; refresh the list")
_UNCHECKED: Final = "the host could not check in time whether the line does anything"
_RUN_PARTS: Final = re.compile(r"\brun-parts\s+(?:--(?:report|verbose)\s+)?(/etc/cron\.\w+)")
_INDENT: Final = re.compile(r"\s*+(?>@\S+|(?:\S++\s++){4}\S+)\s++\S++\s(\s+)")
"""Further blanks after the user column, which Debian's cron logs as a part of the command."""

T = TypeVar("T")


def mark_idle(machine: Machine, found: Sequence[Found]) -> None:
    if not machine.path("/bin/sh").exists():
        return  # samples without programs
    started = [it for it in found if it.entry.kind != "timer" and (it.entry.is_active or it.marker)]
    causes = _in_time((it.entry.id, _why_idle(machine, it)) for it in started)
    timers = [it.entry for it in found if it.entry.kind == "timer"]
    for it in started:
        cause = causes.get(it.entry.id)
        if cause is None:
            it.warnings.append(_UNCHECKED)
        elif cause:
            hint = _timer_hint(it.entry, timers) if cause == DEFERS_TO_SYSTEMD else ""
            idle = f"it does nothing on this host, because {cause}{hint}"
            obstacle = idle if it.entry.is_active else it.entry.obstacle
            it.entry = replace(it.entry, idle=idle, obstacle=obstacle)


def _why_idle(machine: Machine, found: Found) -> str:
    if _is_in_folder(found.entry):
        return why_idle(machine, found.entry.file)
    if found.item is None or not isinstance(line := found.item.line, CronEntry):
        return ""
    shell = PurePosixPath(line.shell).name
    if shell not in SHELLS or "BASH_ENV" in line.environment:
        return ""
    path = ":".join(it.environment.get("PATH", "") for it in (line, found.item.pam))
    return why_idle(machine, line.command, path, is_bash=shell == "bash")


def _timer_hint(entry: Entry, timers: Sequence[Entry]) -> str:
    stem = PurePosixPath(entry.file).name
    names = [
        name
        for it in timers
        if (name := PurePosixPath(it.file).name).startswith(stem)
        or (entry.package and it.package == entry.package)
    ]
    return f"; see {', '.join(names[:3])}" if names else "; check that its timer is enabled"


def add_last_starts(machine: Machine, found: Sequence[Found]) -> None:
    lines = [it for it in found if it.item is not None and it.entry.marker is None]
    starts = _in_time(_logged_starts(machine, lines)) if lines else {}
    for it in lines:
        at, note = starts.get(it.entry.id, _TOO_SLOW)
        it.entry = replace(it.entry, last_start=at, last_note="" if it.entry.idle else note)
    runs = sorted(
        (it.entry.last_start, folder[1])
        for it in found
        if it.entry.last_start and it.entry.user == "root" and not it.entry.idle
        if (folder := _RUN_PARTS.search(it.entry.command))
    )
    by_folder = {folder: at for at, folder in runs}
    for it in found:
        at = by_folder.get(it.entry.file.rpartition("/")[0])
        if at is not None and not it.entry.idle:
            it.entry = replace(
                it.entry, last_start=at, last_note="the time is that of its directory"
            )


def _logged_starts(machine: Machine, lines: Sequence[Found]) -> Iterator[tuple[str, LastStart]]:
    daemon = CronDaemon(machine)
    copies = Counter(it.entry.command_digest for it in lines)
    with closing(CronLog(machine, logs_as_user=daemon.cron is CRONS["cronie"])) as log:
        for it in lines:
            assert it.item is not None
            line = it.item.line
            if not isinstance(line, CronEntry):
                last = LastStart()
            elif not daemon.logs_starts or line.text.lstrip().startswith("-"):
                last = LastStart(note="cron does not log its starts in the usual way")
            else:
                last = log.last_start(it.entry.user, line.command)
                if line.user and (indent := _INDENT.match(line.text)):
                    indented = log.last_start(it.entry.user, indent[1] + line.command)
                    last = indented if indented.at else last
                if last.at and copies[it.entry.command_digest] > 1:
                    last = LastStart(last.at, "may be that of another line with the same command")
            yield it.entry.id, last


def _is_in_folder(entry: Entry) -> bool:
    return entry.kind == "script" and entry.file != ANACRONTAB


def _in_time(items: Iterator[tuple[str, T]]) -> dict[str, T]:
    """Return the items that arrive in time. A line can name a file on a mount that hangs."""
    arrived: dict[str, T] = {}
    errors = []

    def collect() -> None:
        try:
            arrived.update(items)
        except Exception as error:  # noqa: BLE001 - the caller raises it
            errors.append(error)

    thread = threading.Thread(target=collect, daemon=True)
    thread.start()
    thread.join(SECONDS)
    if errors:
        raise errors[0]
    return arrived.copy()
