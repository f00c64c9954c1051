"""The job form's sentence about alerts: who is notified of what once it is saved. No I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from croncord.domain.notifications.inherited import CHANNELS, EVENTS
from croncord.text.format import series
from croncord.web.format import duration
from croncord.web.pages.jobs.form import Typed

_CHANNELS_NAMED: Final = 3


def alert_sentence(
    typed: Typed,
    inherited: Mapping[str, Sequence[str]],
    existing: Collection[str],
    *,
    is_muted: bool,
) -> str:
    """Describe the alerts of a settled form. `is_muted` is about a mute outside the definition."""
    if not existing:
        return "No alerts are sent, because no channel exists yet."
    if typed.ticked("notify.muted"):
        return "No alerts are sent, because the job is muted."
    if any(it.field in inherited for it in typed.problems):
        return "Select at least one channel and one event."
    channels = [it for it in typed.chosen(CHANNELS) or inherited[CHANNELS] if it in existing]
    if not channels:
        return "No alerts are sent, because no channel is selected."
    events = typed.chosen(EVENTS) or inherited[EVENTS]
    sentences = []
    if conditions := _conditions(typed, events):
        sentences.append(f"{_subject(channels)} notified {conditions}.")
    if "failure" not in events:
        sentences.append("A failure sends no alert.")
    if is_muted:
        sentences.append("The job is muted at the moment.")
    return " ".join(sentences)


def _subject(channels: Sequence[str]) -> str:
    if len(channels) == 1:
        return f"{channels[0]} is"
    if len(channels) > _CHANNELS_NAMED:
        return f"{len(channels)} channels are"
    return f"{series(channels)} are"


def _conditions(typed: Typed, events: Sequence[str]) -> str:
    conditions = []
    if outcomes := [*_outcomes(typed, events)]:
        conditions.append(f"if a run {series(outcomes, 'or')}")
    if "late" in events and (lateness := _lateness(typed)):
        conditions.append(lateness)
    return ", or ".join(conditions)


def _outcomes(typed: Typed, events: Sequence[str]) -> Iterator[str]:
    streak = typed.get("notify.after_failures")
    limit = typed.get("notify.too_long_seconds")
    deadline = typed.get("must_end_by")
    is_started_here = not typed.ticked("heartbeat")
    fails = "fails" if streak in ("", "1") else f"fails {streak} times in a row"
    for event, applies, words in (
        ("failure", True, fails),
        ("lost", is_started_here, "is lost"),
        ("missed", is_started_here, "cannot start"),
        ("too_long", bool(limit), f"takes longer than {_period(limit)}"),
        ("too_long", bool(deadline), "misses its deadline"),
        ("warning", True, "has a warning"),
        ("output", True, "prints output"),
        ("success", True, "succeeds"),
    ):
        if applies and event in events:
            yield words


def _lateness(typed: Typed) -> str:
    period = typed.get("expect_within_seconds")
    if typed.ticked("heartbeat"):
        return "if a ping is late" if period or typed.get("schedule") not in ("", "@manual") else ""
    return f"if no run succeeds for {_period(period)}" if period else ""


def _period(text: str) -> str:
    """Format a stored duration, which is in seconds. A typed one has its unit."""
    return duration(int(text)) if text.isdecimal() and len(text) < 10 else text
