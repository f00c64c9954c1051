"""Finds the times on a page that are not in the time zone that its footer names."""

import re
from datetime import datetime
from html.parser import HTMLParser

from croncord.schedule import zone_info
from croncord.web.format import letters
from tests.support.web.page_client import VOID

_USERS_TEXT = {"pre", "code", "textarea"}
_CLOCK = re.compile(r"(?<![\d:])\d\d:\d\d")
_WITH_ZONE = re.compile(
    r"\d\d:\d\d(?::\d\d)?(?:\.\d{3})?(?:(?<=\.\d{3})(Z)| (UTC[-+\d]*|[A-Z]{2,3}T))\b"
)
"""A timestamp without milliseconds is an example of the input format."""


def times_in_other_zones(html):
    """Return them as text. A schedule is in its job's zone, and is marked `data-schedule`."""
    named = re.search(r'data-live-region="zone">Times in ([^<]+)<', html)
    if named is None:
        assert "data-signed-in" not in html
        return []
    reader = _Reader(zone_info(named[1]))
    reader.feed(html)
    return reader.found


class _Reader(HTMLParser):
    def __init__(self, zone):
        super().__init__()
        self.found = []
        self._zone = zone
        self._names = {letters(datetime(2026, month, 1, tzinfo=zone)) for month in (1, 7)}
        self._open = []

    def handle_starttag(self, tag, attributes):
        if tag not in VOID:
            self._open.append((tag, dict(attributes)))

    def handle_endtag(self, tag):
        if self._open and self._open[-1][0] == tag:
            self._open.pop()

    def handle_data(self, text):
        if any(tag in _USERS_TEXT or "data-schedule" in names for tag, names in self._open):
            return
        is_wrong = any((it[1] or it[2]) not in self._names for it in _WITH_ZONE.finditer(text))
        if self._open and self._open[-1][0] == "time" and (clock := _CLOCK.search(text)):
            instant = datetime.fromisoformat(self._open[-1][1]["datetime"])
            is_wrong |= clock[0] != f"{instant.astimezone(self._zone):%H:%M}"
        if is_wrong:
            self.found.append(text.strip())
