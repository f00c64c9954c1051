"""Prometheus metrics: samples, families, histograms and the text format (version 0.0.4).

Metrics use base units (seconds, bytes, ratios), and counters end in `_total`. prometheus-client is
not used because scripts grep these lines (`croncord_has_leader 1`), and it writes `1.0` and
reorders labels.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Literal

Kind = Literal["counter", "gauge", "histogram"]
Labels = Mapping[str, str]


@dataclass(frozen=True)
class Sample:
    """A value with its labels. `suffix` extends the family name in a histogram."""

    value: float
    labels: Labels
    suffix: str = ""

    @cached_property
    def text(self) -> str:
        """Its line in the text format, without the family name."""
        inner = ",".join(f'{name}="{_escaped(text)}"' for name, text in self.labels.items())
        labels = f"{{{inner}}}" if inner else ""
        return f"{self.suffix}{labels} {_number(self.value)}"


@dataclass(frozen=True)
class Family:
    """All samples of one metric."""

    name: str
    kind: Kind
    about: str
    samples: Sequence[Sample]
    texts: Sequence[str] = ()
    """More samples, as their `Sample.text`, which takes a fraction of the memory."""


Measure = Callable[[], Iterable[Family]]
"""A collector, called on each request to `/metrics`."""


def gauge(name: str, about: str, value: float, labels: Labels | None = None) -> Family:
    return Family(name, "gauge", about, [Sample(value, labels or {})])


def gauges(name: str, about: str, samples: Iterable[tuple[Labels, float | None]]) -> Family:
    """Return a gauge with one sample per label set, omitting None values."""
    known = [Sample(value, labels) for labels, value in samples if value is not None]
    return Family(name, "gauge", about, known)


def counter(name: str, about: str, samples: Iterable[tuple[Labels, float]]) -> Family:
    return Family(name, "counter", about, [Sample(value, labels) for labels, value in samples])


SECONDS: Final = (0.001, 0.005, 0.02, 0.1, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 300.0, 1800.0)
"""Bucket bounds for delays."""
DURATIONS: Final = (0.1, 1.0, 5.0, 30.0, 60.0, 300.0, 900.0, 3600.0, 14400.0, 86400.0)
"""Bucket bounds for run durations."""
DISK_SECONDS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0)
"""Bucket bounds for disk sync durations."""


class Histogram:
    """A histogram for one writer thread and any number of readers."""

    def __init__(self, bounds: Sequence[float]) -> None:
        """Take the upper bounds in ascending order. The +Inf bucket is implicit."""
        self._bounds = tuple(bounds)
        self._counts = [0] * (len(self._bounds) + 1)
        self._sum = 0.0

    def observe(self, value: float) -> None:
        self._counts[bisect_left(self._bounds, value)] += 1
        self._sum += value

    def family(self, name: str, about: str) -> Family:
        return Family(name, "histogram", about, list(self._samples()))

    def _samples(self) -> Iterator[Sample]:
        counts = tuple(self._counts)
        total = self._sum
        below = 0
        for bound, count in zip((*self._bounds, float("inf")), counts, strict=True):
            below += count
            yield Sample(below, {"le": _number(bound)}, "_bucket")
        yield Sample(total, {}, "_sum")
        yield Sample(below, {}, "_count")


def exposition(families: Iterable[Family]) -> Iterator[str]:
    """Yield the lines of the Prometheus text format."""
    for family in families:
        about = family.about.replace("\\", r"\\").replace("\n", r"\n")
        yield f"# HELP {family.name} {about}"
        yield f"# TYPE {family.name} {family.kind}"
        yield from [family.name + sample.text for sample in family.samples]
        yield from [family.name + text for text in family.texts]


def _number(value: float) -> str:
    return "+Inf" if value == float("inf") else f"{float(value):.15g}"


def _escaped(text: str) -> str:
    """Escape a label value and replace lone surrogates."""
    valid = text.encode(errors="replace").decode()
    return valid.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
