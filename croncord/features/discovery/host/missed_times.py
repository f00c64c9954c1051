"""The misfire policy of an adopted line, and of a timer that is not persistent."""

import re
from collections.abc import Iterable
from typing import Final

from croncord.domain.feature_level import needed_level
from croncord.domain.model import Misfire
from croncord.features.imports.crontab import Entry as CronEntry

_IF_HOST_WAS_UP: Final = Misfire(window_seconds=600, if_host_was_up=True)
"""The window only decides when a waiting run is reported as missed. It outlasts a reboot."""
_AT_MOST_HOURLY: Final = re.compile(r"@|\d+\s")
_STOPS_HOST: Final = re.compile(
    r"""
    (?: ^ | [;&|({] | \b(?:then|else|sudo|exec)\s | \s-c\s+["']? ) \s* (?:/usr)?(?:/s?bin/)?
    (?: (?:systemctl\s+(?:-\S+\s+)*)? (?:reboot|poweroff|halt|shutdown|suspend|hibernate|rtcwake)
      | (?:tel)?init\s+[06] )
    (?![\w./=-])
    """,
    re.VERBOSE,
)


def adopted_misfire(level: int, *, may_pile_up: bool = False) -> Misfire:
    """`may_pile_up`: the job allows overlaps, and can be due several times in an hour."""
    if level >= needed_level(_IF_HOST_WAS_UP):
        return _IF_HOST_WAS_UP
    return Misfire(window_seconds=60) if may_pile_up else Misfire()


def line_misfire(level: int, line: CronEntry) -> Misfire | None:
    """None for a line that stops the host, which must not happen at an unplanned time."""
    if _STOPS_HOST.search(line.command):
        return None
    return adopted_misfire(level, may_pile_up=not _AT_MOST_HOURLY.match(line.schedule))


def timer_misfire(level: int, commands: Iterable[str]) -> Misfire | None:
    """None for a service that stops the host. `commands` are its ExecStart lines."""
    if any(_STOPS_HOST.search(it.lstrip("-+!:@")) for it in commands):
        return None
    return adopted_misfire(level)
