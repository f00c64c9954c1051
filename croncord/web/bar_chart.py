"""Layout of a bar chart of medians and maxima, 1,000 units wide and 100 high. Pure functions."""

import math
from collections.abc import Callable, Sequence
from statistics import median, quantiles
from typing import Final, NamedTuple

WIDTH: Final = 1000
_BAR_WIDTH_MAX: Final = 30
_BAR_HEIGHT_MIN: Final = 1.5
_LARGEST: Final = 1e300
"""Keeps the arithmetic finite for any value that a script prints."""
_STEPS: Final = (1, 1.5, 2, 3, 4, 5, 6, 8, 10)


class Bar(NamedTuple):
    median: float
    maximum: float
    is_failure: bool

    @classmethod
    def of(cls, succeeded: Sequence[float], failed: Sequence[float]) -> "Bar | None":
        """Failed runs count only if none succeeded, because most of them end early."""
        values = succeeded or failed
        if not values:
            return None
        middle, maximum = (
            max(-_LARGEST, min(it, _LARGEST)) for it in (median(values), max(values))
        )
        return cls(middle, maximum, not succeeded)


class Plot(NamedTuple):
    """SVG paths, and the labels of the vertical axis with their distance from the top."""

    medians: str
    maxima: str
    failed: str
    clipped: str
    grid: list[tuple[float, str]]


def plot(
    bars: Sequence[Bar | None], words: Callable[[float], str], units: Sequence[float] = ()
) -> Plot:
    """Lay out bars that start at zero. The scale ends at a round multiple of one of the `units`."""
    low, high = _scale([it for it in bars if it], units)
    step = WIDTH / len(bars)
    width = round(min(0.8 * step, _BAR_WIDTH_MAX), 1)

    def y_of(value: float) -> float:
        return round(100 * (high - max(low, min(value, high))) / (high - low), 1)

    def shape(x: float, value: float) -> str:
        top, bottom = sorted((y_of(value), y_of(0)))
        height = max(round(bottom - top, 1), _BAR_HEIGHT_MIN)
        return f"M{x:g} {max(bottom, height):g}v-{height:g}h{width:g}v{height:g}z"

    medians = []
    maxima = []
    failed = []
    clipped = []
    for index, bar in enumerate(bars):
        if bar is None:
            continue
        x = round((index + 0.5) * step - width / 2, 1)
        if bar.is_failure:
            failed.append(shape(x, bar.median))
        else:
            medians.append(shape(x, bar.median))
        if bar.maximum > bar.median:
            maxima.append(shape(x, bar.maximum))
        if bar.maximum > high or bar.median < low:
            clipped.append(f"M{x:g} {5 if bar.maximum > high else 92}v3h{width:g}v-3z")
    # With negative values, zero is labeled unless it is too near to an end.
    middle = 0 if low < 0 < high else (low + high) / 2
    labeled = (high, middle, low) if 15 < y_of(middle) < 85 else (high, low)
    grid = [(y_of(it), words(it) if it else "0") for it in labeled]
    return Plot("".join(medians), "".join(maxima), "".join(failed), "".join(clipped), grid)


def _scale(bars: Sequence[Bar], units: Sequence[float]) -> tuple[float, float]:
    """End at twice the 95th percentile of the medians, so that an outlier cannot flatten the rest."""
    sizes = [abs(it.median) for it in bars]
    usual = quantiles(sizes, n=20, method="inclusive")[-1] if len(sizes) > 1 else 0
    limit = 2 * usual or _LARGEST
    low = -_round_up(min(-min(it.median for it in bars), limit), units)
    high = _round_up(min(max(it.maximum for it in bars), limit), units)
    return (low, high) if low < high else (0, 1)


def _round_up(value: float, units: Sequence[float]) -> float:
    if value < 1 / _LARGEST:
        return 0
    unit = max((it for it in units if it <= value), default=1)
    power = unit * 10.0 ** math.floor(math.log10(value / unit))
    return next((it * power for it in _STEPS if it * power >= value), value)
