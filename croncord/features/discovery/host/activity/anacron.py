"""The entries of /etc/anacrontab. Their kind is `script`."""

import os
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from croncord.features.discovery.host import files
from croncord.features.discovery.host.activity.cron_log import LastStart
from croncord.features.discovery.host.machine import Found, Machine, short_digest
from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.messages import Entry
from croncord.text.os_errors import os_error_text

ANACRON: Final = "/usr/sbin/anacron"
ANACRONTAB: Final = "/etc/anacrontab"
_JOB: Final = re.compile(r"\s*(\d+|@\w+)\s+\d+\s+([^\s/]+)\s+(\S.*)")
_PERIODS: Final = {"1": "@daily", "7": "@weekly"}
_OBSTACLE: Final = "anacron starts it; to move it, create a job and remove the line"
_STAMP: Final = "from anacron's stamp, written at the end of the run"


def anacron_entries(machine: Machine) -> Iterator[Found]:
    """Yield each job with its stamp. Raises OSError."""
    text = os.fsdecode(files.read(machine.path(ANACRONTAB)).data)
    is_installed = machine.path(ANACRON).exists()
    number = 1
    for line in re.split(r"(?<!\\)\n", text):
        if job := _JOB.match(line.replace("\\\n", "")):
            period, name, command = job.groups()
            schedule = period if period[0] == "@" else _PERIODS.get(period, f"every {period} days")
            last = _stamp(machine, name)
            yield Found(
                Entry(
                    id=short_digest(ANACRONTAB, period, name, command),
                    kind="script",
                    file=ANACRONTAB,
                    line=number,
                    user="root",
                    schedule=shown(schedule),
                    command=masked(command),
                    is_active=is_installed,
                    obstacle=_OBSTACLE if is_installed else "anacron is not installed",
                    command_digest=short_digest(ANACRONTAB, command),
                    last_start=last.at,
                    last_note=last.note,
                )
            )
        number += line.count("\n") + 1


def _stamp(machine: Machine, name: str) -> LastStart:
    """Only root can read the date in a stamp, but every user its modification time."""
    try:
        status = machine.path(f"/var/spool/anacron/{name}").stat()
    except (FileNotFoundError, ValueError):
        status = None
    except OSError as error:
        return LastStart(note=f"cannot read anacron's stamp: {os_error_text(error)}")
    if status is None or not status.st_size:  # anacron creates it empty, as a lock
        return LastStart(note="anacron has not recorded a run")
    return LastStart(datetime.fromtimestamp(int(status.st_mtime), UTC), _STAMP)
