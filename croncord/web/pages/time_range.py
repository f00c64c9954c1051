"""Times that users type: the range of a list page (`range`, or `since` and `until`), and `at`."""

from collections.abc import Mapping
from datetime import datetime
from types import MappingProxyType
from typing import Final, NamedTuple

from multidict import MultiDict

from croncord.errors import FieldError, Invalid
from croncord.schedule import instant_in, zone_info
from croncord.schedule.relative import past_instant
from croncord.text.timestamps import iso_utc


class Preset(NamedTuple):
    label: str
    since: str
    until: str = ""


PRESETS: Final = MappingProxyType(
    {
        "1h": Preset("Last hour", "1h"),
        "night": Preset("Last night", "last night", "last night"),
        "24h": Preset("Last 24 hours", "24h"),
        "7d": Preset("Last 7 days", "7d"),
    }
)


class TimeRange(NamedTuple):
    since: datetime | None = None
    until: datetime | None = None
    as_of: str = ""
    """The time that relative bounds count from; empty without bounds."""

    @property
    def presets(self) -> Mapping[str, Preset]:
        return PRESETS

    def pinned(self, query: Mapping[str, str]) -> MultiDict[str]:
        """Return the query for the pager's links, so that all pages cover the same range."""
        pinned = MultiDict(query)
        pinned["as_of"] = self.as_of
        return pinned


def time_range(query: Mapping[str, str], zone: str, now: datetime) -> TimeRange:
    """Resolve the range of a URL in the user's time zone. Raises Invalid."""
    texts = {name: query.get(name, "").strip() for name in ("since", "until")}
    if chosen := query.get("range"):
        if chosen not in PRESETS:
            raise Invalid([FieldError("range", f"must be one of {', '.join(PRESETS)}")])
        texts = {"since": PRESETS[chosen].since, "until": PRESETS[chosen].until}
    if query.get("cursor") and query.get("as_of"):
        now = instant_in(query["as_of"], zone, field="as_of")
    since, until = (
        past_instant(text, zone, now, field=name) if text else None for name, text in texts.items()
    )
    if since and until and since >= until:
        raise Invalid([FieldError("until", "must be later than the start of the range")])
    return TimeRange(since, until, iso_utc(now) if since or until else "")


def for_job(text: str, zone: str, job_zone: str) -> str:
    """Convert the field `at`, typed in `zone`, for a service that assumes the job's time zone.

    In the same zone it stays as typed, so that the service can explain a time that DST skips.
    """
    if not text or zone == job_zone:
        return text
    return instant_in(text, zone, field="at").astimezone(zone_info(zone)).isoformat()
