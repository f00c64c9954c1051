"""Run deadlines (SLA): a job's `must_end_by` is a time of day or a duration.

The state machine must not use this module, because nodes may have different time zone data.
"""

import re
from datetime import datetime, time, timedelta
from typing import Final

from croncord.domain.model import SECONDS_MAX
from croncord.schedule import zone_info
from croncord.text.parsing import parse_seconds

_CLOCK: Final = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", re.ASCII)


def deadline(must_end_by: str, timezone: str, due: datetime) -> datetime:
    """Return the next such time of day after `due`, or `due` plus the duration.

    Raises ValueError if `must_end_by` is neither.
    """
    if clock := _CLOCK.fullmatch(must_end_by):
        at = time(int(clock[1]), int(clock[2]), tzinfo=zone_info(timezone, as_of=due))
        day = due.astimezone(at.tzinfo).date()
        instants = (datetime.combine(day + timedelta(days=n), at) for n in range(3))
        return next(
            it.astimezone(due.tzinfo) for it in instants if it.timestamp() > due.timestamp()
        )
    try:
        seconds = parse_seconds(must_end_by)
    except ValueError:
        seconds = 0
    if not 0 < seconds <= SECONDS_MAX:
        raise ValueError(
            f"{must_end_by[:64]!r} is neither a time of day such as 06:30 nor a duration such as 2h"
        )
    return due + timedelta(seconds=seconds)
