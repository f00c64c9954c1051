"""Output of cluster health for `cluster status` and `doctor`."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from croncord.cli import format as fmt
from croncord.cli.output import echo, paint
from croncord.domain.health import Health, HealthCheck

_MARKS: Final = {"ok": ("ok  ", "green"), "warning": ("warn", "yellow"), "bad": ("BAD ", "red")}

_SIMILAR_SHOWN: Final = 3


def print_health_summary(health: Health) -> None:
    """Print the health summary, coloured by severity."""
    echo(coloured(f"{health.title}: {health.detail}", health))


def coloured(text: str, health: Health) -> str:
    return paint(fmt.printable(text), _MARKS[health.verdict][1])


def print_checks(checks: Sequence[HealthCheck], *, advise: bool) -> None:
    """Print one line per check, with advice if `advise`. Collapse many similar checks."""
    width = max((len(check.check) for check in checks), default=0)
    totals = Counter((check.check, check.verdict) for check in checks)
    printed: Counter[tuple[str, str]] = Counter()
    for check in checks:
        kind = check.check, check.verdict
        printed[kind] += 1
        more = totals[kind] - _SIMILAR_SHOWN
        if more > 1 and printed[kind] > _SIMILAR_SHOWN:
            if printed[kind] == _SIMILAR_SHOWN + 1:
                echo(f"{'':<6}{check.check:<{width}}  and {more} more similar results")
            continue
        mark, colour = _MARKS[check.verdict]
        message = fmt.printable(check.message)
        echo(f"{paint(mark, colour)}  {check.check:<{width}}  {message}")
        if advise and check.advice:
            echo(f"{'':<{width + 6}}  -> {fmt.printable(check.advice)}")
