# Replicated state: CONTRIBUTING.md says how to change it.
"""Collects the distinct outputs and errors of the runs that share one late notification."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import asdict, replace

from croncord.domain.model import Value
from croncord.domain.notifications.model import LateResult, Notification
from croncord.domain.runs.error_pattern import cause_digest, error_pattern
from croncord.domain.runs.record import Run

KINDS_WITH_LOGS: Final = ("failure", "lost", "warning", "output")
RESULTS_MAX: Final = 100
CHARACTERS_MAX: Final = 20_000
"""Limits for the stored results of one job and event."""
_EVENT_FIELDS: Final = frozenset(Notification.__struct_fields__)


class HeldResult(Value, frozen=True, kw_only=True):
    result: LateResult
    digest: str
    """Equal for runs that have printed the same and ended in the same way."""
    pattern: str
    """Also equal if they differ only in times and numbers."""


def with_result(
    known: Sequence[HeldResult], run: Run, notification: Notification
) -> tuple[HeldResult, ...]:
    """Add a run. The first result of each pattern is listed before the variants of any.

    Limits cut the end, so a thousand temperatures do not displace one "md0 is degraded".
    """
    new = _held(run, notification)
    for index, it in enumerate(known):
        if it.digest == new.digest:
            return (*known[:index], _repeated(it, new), *known[index + 1 :])
    patterns = {it.pattern for it in known}
    index = len(known) if new.pattern in patterns else len(patterns)
    return _within_limits([*known[:index], new, *known[index:]])


def _held(run: Run, notification: Notification) -> HeldResult:
    result = LateResult(
        run_id=run.id,
        attempt=run.attempt,
        first_time=run.nominal_time,
        last_time=run.nominal_time,
        node=notification.node,
        state=notification.state,
        reason=notification.reason,
        exit_code=run.exit_code,
        signal=run.signal,
        detail=notification.detail,
        excerpt=notification.excerpt,
        error=notification.error,
    )
    ending = result.node, result.state, result.reason, result.exit_code, result.signal
    texts = result.detail, result.excerpt, result.error
    # The excerpt is only the end of the logs. Their digest and length reveal other differences.
    gist = result.error or f"{result.detail} {result.excerpt}"
    lines = 0 if result.error else run.log.lines
    return HeldResult(
        result=result,
        digest=cause_digest(*ending, *texts, run.log.sha256),
        pattern=cause_digest(*ending, error_pattern(gist, run), lines),
    )


def _repeated(known: HeldResult, new: HeldResult) -> HeldResult:
    old = known.result
    last = new.result
    times = old.first_time, old.last_time, last.last_time  # results can arrive out of order
    result = replace(last, first_time=min(times), last_time=max(times), runs=old.runs + 1)
    return replace(known, result=result)


def _within_limits(held: list[HeldResult]) -> tuple[HeldResult, ...]:
    characters = sum(map(_characters, held))
    while len(held) > RESULTS_MAX or characters > CHARACTERS_MAX:
        characters -= _characters(held.pop())
    return tuple(held)


def _characters(held: HeldResult) -> int:
    return len(held.result.detail) + len(held.result.excerpt) + len(held.result.error)


def with_other_results(notification: Notification, held: Sequence[HeldResult]) -> Notification:
    """Complete the notification about the last run of a backlog."""
    own = [it.result for it in held if it.result.run_id == notification.run_id]
    others = tuple(it.result for it in held if it.result not in own)
    return replace(notification, other_results=others, repeats=sum(it.runs - 1 for it in own))


def is_late_failure(notification: Notification) -> bool:
    return notification.is_late_report and notification.kind == "failure"


def omitted_runs(notification: Notification) -> int:
    """Return how many of a late notification's runs have a result that it lacks."""
    others = sum(it.runs for it in notification.other_results)
    return notification.more - notification.repeats - others


def as_notification(notification: Notification, result: LateResult) -> Notification:
    """Return the event that one of the other results would have had."""
    fields = {name: it for name, it in asdict(result).items() if name in _EVENT_FIELDS}
    return replace(notification, other_results=(), problems=(), work="", **fields)
