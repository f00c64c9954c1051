"""Output of cluster health for `cluster status` and `doctor`."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from croncord.cli import format as words
from croncord.cli.output import paint, say
from croncord.domain.health import Health, HealthCheck, judge

_MARKS: Final = {"ok": ("ok  ", "green"), "warning": ("warn", "yellow"), "bad": ("BAD ", "red")}

_ALIKE: Final = 3


def health_of(cluster: Mapping[str, Any]) -> Health:
    """Return the health that the node reported, or compute it for an older release."""
    told = cluster.get("health")
    return judge(cluster) if told is None else msgspec.convert(told, Health)


def say_sentence(health: Health) -> None:
    """Print the health summary, coloured by severity."""
    say(paint(words.printable(f"{health.title}: {health.detail}"), _MARKS[health.verdict][1]))


def say_checks(checks: Sequence[HealthCheck], *, advise: bool) -> None:
    """Print one line per check, with advice if `advise`. Collapse many similar checks."""
    room = max((len(check.check) for check in checks), default=0)
    alike = Counter((check.check, check.verdict) for check in checks)
    said: Counter[tuple[str, str]] = Counter()
    for check in checks:
        kind = check.check, check.verdict
        said[kind] += 1
        more = alike[kind] - _ALIKE
        if more > 1 and said[kind] > _ALIKE:
            if said[kind] == _ALIKE + 1:
                say(f"{'':<6}{check.check:<{room}}  and {more} more similar results")
            continue
        mark, colour = _MARKS[check.verdict]
        message = words.printable(check.message)
        say(f"{paint(mark, colour)}  {check.check:<{room}}  {message}")
        if advise and check.advice:
            say(f"{'':<{room + 6}}  -> {words.printable(check.advice)}")
