"""Alerts that a job asks for but does not send, and alerts that reach no channel. Pure."""

from collections.abc import Sequence

from croncord.domain.health import named
from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import JobKind
from croncord.text.format import count


def missing_events(spec: JobSpec, default_events: Sequence[str]) -> list[JobKind]:
    """Return the events that a job's failures, thresholds or pings need, but that it does not send."""
    if spec.notify.muted:
        return []
    needed: list[JobKind] = ["failure"]
    if spec.late_after_seconds is not None:  # a missed ping sends `late`, never `missed`
        needed.append("late")
    if spec.notify.too_long_seconds or spec.must_end_by:
        needed.append("too_long")
    return [it for it in needed if it not in (spec.notify.on or default_events)]


def no_default_channel_text(names: Sequence[str], total: int) -> str:
    """Say what reaches no channel without a default one. `names` are of the first of `total` jobs."""
    text = "there is no default channel, so node and cluster alerts reach no channel"
    if not total:
        return text
    return f"{text}, nor do the alerts of {count(total, 'job')}: {named(names, total)}"
