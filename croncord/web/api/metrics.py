"""`/metrics`: this node's metrics in the Prometheus text format."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from aiohttp import web

from croncord.clock.pacing import paced
from croncord.metrics import Family, Measure, counter, exposition, gauge
from croncord.operations import Input
from croncord.operations.monitoring import METRICS
from croncord.web.api.endpoint import Call, handles
from croncord.web.reads import READS

_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
_METHODS: Final = frozenset({"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"})
_ROUTE_GROUPS: Final = (
    ("/api/", "api"),
    ("/internal/", "internal"),
    ("/static/", "static"),
    ("/metrics", "metrics"),
    ("/healthz", "health"),
    ("/readyz", "health"),
)


class RequestTally:
    """Counts HTTP requests since the process started."""

    def __init__(self) -> None:
        self._requests: Counter[tuple[str, str, int]] = Counter()

    def count(self, method: str, path: str, status: int) -> None:
        """Count a request. Unknown methods share one label, and so do all pages."""
        known = method if method in _METHODS else "other"
        group = next((name for prefix, name in _ROUTE_GROUPS if path.startswith(prefix)), "page")
        self._requests[group, known, status] += 1

    def families(self) -> Iterator[Family]:
        yield counter(
            "croncord_http_requests_total",
            "HTTP requests handled by this node, by route, method and status",
            [
                ({"route": route, "method": method, "status": str(status)}, count)
                for (route, method, status), count in sorted(self._requests.items())
            ],
        )


REQUESTS: web.AppKey[RequestTally] = web.AppKey("requests", RequestTally)
MEASURES: web.AppKey[Sequence[Measure]] = web.AppKey("measures", Sequence)
"""Metric collectors for node components outside the service layer. Set by the daemon."""


@handles(METRICS)
async def metrics(call: Call[Input]) -> web.Response:
    families = [
        *await call.services.metrics.families(call.caller),
        *call.request.app[REQUESTS].families(),
        gauge(
            "croncord_http_reads_queued",
            "GET requests that wait because reads have used their share of this node's time",
            call.request.app[READS].queued,
        ),
    ]
    for measure in call.request.app.get(MEASURES, ()):
        families += measure()
    texts = ["\n".join(exposition([family])) + "\n" async for family in paced(families)]
    return web.Response(body="".join(texts).encode(), headers={"Content-Type": _TYPE})
