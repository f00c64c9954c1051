"""The misfire policy of an adopted line, and of a timer that is not persistent."""

import re
from collections.abc import Iterable
from typing import Final

from croncord.domain.model import Misfire
from croncord.features.imports.crontab import Entry as CronEntry

_IF_HOST_WAS_UP: Final = Misfire(window_seconds=600, if_host_was_up=True)
"""The window only decides when a waiting run is reported as missed. It outlasts a reboot."""
_STOPS_HOST: Final = re.compile(
    r"""
    (?: ^ | [;&|({] | \b(?:then|else|sudo|exec)\s | \s-c\s+["']? ) \s* (?:/usr)?(?:/s?bin/)?
    (?: (?:systemctl\s+(?:-\S+\s+)*)? (?:reboot|poweroff|halt|shutdown|suspend|hibernate|rtcwake)
      | (?:tel)?init\s+[06] )
    (?![\w./=-])
    """,
    re.VERBOSE,
)


def line_misfire(line: CronEntry) -> Misfire | None:
    """None for a line that stops the host, which must not happen at an unplanned time."""
    if _STOPS_HOST.search(line.command):
        return None
    return _IF_HOST_WAS_UP


def timer_misfire(commands: Iterable[str]) -> Misfire | None:
    """None for a service that stops the host. `commands` are its ExecStart lines."""
    if any(_STOPS_HOST.search(it.lstrip("-+!:@")) for it in commands):
        return None
    return _IF_HOST_WAS_UP
