"""DST policies for local times that a clock change skips or repeats.

A *fixed* schedule specifies its minute and hour. A *wildcard* schedule has a minute or hour field
that begins with `*`. As in Vixie and Debian cron, the text decides, not the set of values.

- `cron`: like `once` for a fixed schedule, like `every` for a wildcard schedule.
- `once`: a skipped time runs once, at the end of the change. A repeated time runs the first time
  only.
- `skip`: a skipped time does not run. A repeated time runs the first time only.
- `every`: a skipped time does not run. A repeated time runs both times.

`cron` treats a forward change of three hours or more, or a backward change of more than three hours
(a country that crosses the date line), as a clock reset: nothing is caught up, and repeated times
run again. The other policies have no such limit.

A schedule runs once per instant, so several skipped times and a match at the end of the change give
one run. With `once` and `skip`, even `* * * * *` has no runs during the repeated hour. The policies
do not affect `@every` or `@at`.
"""

from types import MappingProxyType
from typing import NamedTuple, Protocol

from croncord.errors import ScheduleError
from croncord.schedule.zones import DAY, Zone, zone_near

_NEVER = 0
_ALWAYS = 1 << 40
_CLOCK_SET = 3 * 3600
_DISTANT = 9 * 365 * DAY


class WallTimes(Protocol):
    """The local times that an expression matches."""

    @property
    def minutes(self) -> int:
        """Minutes of the day that match, as 1,440 bits."""

    def next_wall(self, wall: int) -> int | None:
        """Return the first matching wall second > `wall`, or None within the horizon."""


class ClockRule(NamedTuple):
    """A DST policy, as thresholds on the size of a clock change in seconds."""

    catch_up_below: int
    """After a smaller forward change, skipped times run once, at the end of the change."""
    first_only_upto: int
    """After a backward change up to this size, repeated times do not run again."""


_CRON_FIXED = ClockRule(_CLOCK_SET, _CLOCK_SET)
_RULES = MappingProxyType(
    {
        "once": ClockRule(_ALWAYS, _ALWAYS),
        "skip": ClockRule(_NEVER, _ALWAYS),
        "every": ClockRule(_NEVER, _NEVER),
    }
)
POLICIES = ("cron", *_RULES)


def clock_rule(policy: str, *, wildcard: bool) -> ClockRule:
    """Return the rule for a DST policy. Raises ScheduleError on field `dst`."""
    if policy == "cron":
        return _RULES["every"] if wildcard else _CRON_FIXED
    try:
        return _RULES[policy]
    except KeyError:
        raise ScheduleError(
            f"{policy!r} is not one of {', '.join(POLICIES)}", field="dst"
        ) from None


def next_instant(table: WallTimes, zone: Zone, rule: ClockRule, after: int) -> int | None:
    """Return the first run > `after` in Unix seconds, or None within the horizon.

    Iterates over the zone's intervals of constant offset; the rule applies only at their
    boundaries.
    """
    if zone.fixed:
        return table.next_wall(after)
    here = zone.stretch(after)
    wall = after + here.offset
    back = here.before - here.offset
    if 0 < back <= rule.first_only_upto:
        # The clock was set back: skip the repeated times, which have already run.
        wall = max(wall, here.start + here.before - 1)
    found = table.next_wall(wall)
    while found is not None:
        if found - here.offset < here.end:
            return found - here.offset
        if found - here.end > _DISTANT and here.end - after > 2 * DAY:
            return next_instant(table, zone_near(zone, found), rule, found - 2 * DAY)
        there = zone.stretch(here.end)
        change = there.offset - here.offset
        opens = here.end + there.offset
        if change > 0 and found < opens:
            if change < rule.catch_up_below:
                return here.end
            found = table.next_wall(opens - 1)
        elif change < 0 and -change > rule.first_only_upto:
            found = table.next_wall(opens - 1)
        here = there
    return None


def changeover(table: WallTimes, old: Zone, new: Zone, updated_at: int) -> int:
    """Return the last instant at which a schedule follows the rules from before an update.

    If the update corrects the current offset, a changeover skips or repeats some local times. So it
    waits until none of them is scheduled. A schedule without such a gap just keeps its rhythm.
    """
    at = updated_at
    while at <= updated_at + DAY + _CLOCK_SET:
        low, high = sorted((old.stretch(at).offset, new.stretch(at).offset))
        wall = table.next_wall(at + low)
        if wall is None or wall > at + high:
            return at
        at = max(wall - low, at + 60)
    return updated_at
