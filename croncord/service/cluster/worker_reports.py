"""Recognizes a worker's status reports that differ from the previous one only in their gauges.

In a large fleet, most of these count only as heartbeats, and are neither validated nor forwarded.
From 40 nodes, an idle worker's gauges are updated every 5 seconds per 100 nodes, and at least every
30 seconds. A clock offset of up to 500 ms counts as a gauge. Any other change passes at once.
"""

import zlib
from collections.abc import Callable
from typing import Final

import msgspec

from croncord.operations.health_checks import CLOCK_WARNING_MS
from croncord.protocol.vitals import NO_GAUGES, Vitals, compact

GAUGE_UPDATES_PER_SECOND: Final = 20
"""For all workers together."""
GAUGE_SECONDS_MAX: Final = 30


class ReportFilter:
    """The status reports of one connection."""

    def __init__(self, name: str) -> None:
        self._count = zlib.crc32(name.encode())  # staggers workers that connect together
        self._last: tuple[int, Vitals] | None = None
        """The hash of the previous report without its gauges, and the vitals returned for it."""

    def accept(
        self, vitals: Vitals, node_count: int, validate: Callable[[Vitals], Vitals]
    ) -> Vitals:
        """Return the validated vitals, or the previous ones if they are still good enough."""
        self._count += 1
        period = min(node_count // GAUGE_UPDATES_PER_SECOND, GAUGE_SECONDS_MAX)
        offset_ms = vitals.clock_offset_ms
        is_on_time = offset_ms is not None and abs(offset_ms) <= CLOCK_WARNING_MS
        if period <= 1 or not is_on_time or vitals.script_seconds or vitals.progress:
            self._last = None
            return validate(vitals)
        digest = hash(msgspec.msgpack.encode(msgspec.structs.replace(vitals, **NO_GAUGES)))
        if self._last is None or self._last[0] != digest or self._count % period == 0:
            self._last = digest, compact(validate(vitals))
        return self._last[1]
