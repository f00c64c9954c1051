"""How the cluster is, as the commands `cluster status` and `doctor` print it."""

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
    """Return what the node that answered thinks; an older release leaves the judgement to us."""
    told = cluster.get("health")
    return judge(cluster) if told is None else msgspec.convert(told, Health)


def say_sentence(health: Health) -> None:
    """Print what matters most, coloured by how bad it is."""
    say(paint(words.printable(f"{health.title}: {health.detail}"), _MARKS[health.verdict][1]))


def say_checks(checks: Sequence[HealthCheck], *, advise: bool) -> None:
    """Print one check a line, with what to do below it where that is wanted; of many alike, the first."""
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
