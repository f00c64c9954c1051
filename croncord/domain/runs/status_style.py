"""The label and colors of each status in `croncord.domain.runs.status`, for CLI, pages and charts."""

from types import MappingProxyType
from typing import Final, NamedTuple


class Style(NamedTuple):
    """One row of the table."""

    word: str
    icon: str
    tone: str
    """The CSS class without `t-`."""
    terminal: str
    """The color in the CLI; empty for none."""
    shape: str
    """In a strip of runs; see `croncord.web.charts`."""


# fmt: off
STYLES: Final = MappingProxyType({
    # By `Status.shown`. In a chart, a cell with several runs gets the first style that applies.
    "failed":        Style("Failed",        "failed",    "bad",  "red",    "notched"),
    "timed_out":     Style("Timed out",     "timed-out", "bad",  "red",    "split"),
    "lost":          Style("Lost",          "lost",      "lost", "red",    "dots"),
    "killed":        Style("Killed",        "killed",    "warn", "yellow", "square"),
    "missed":        Style("Missed",        "missed",    "warn", "red",    "hollow_tall"),
    "incomplete":    Style("Incomplete",    "missed",    "warn", "",       "line"),
    "running":       Style("Running",       "running",   "run",  "blue",   "frame"),
    "pending":       Style("Queued",        "pending",   "run",  "",       "line"),
    "unreported":    Style("No report yet", "waiting",   "mute", "",       "line"),
    "warning":       Style("Warning",       "warning",   "warn", "yellow", "pointed"),
    "skipped":       Style("Skipped",       "skipped",   "mute", "yellow", "hollow"),
    "succeeded":     Style("Succeeded",     "succeeded", "ok",   "green",  "bar"),
    "nothing_to_do": Style("Nothing to do", "succeeded", "mute", "",       "low"),
    "not_needed":    Style("Not needed",    "info",      "mute", "",       "hollow"),
    # Jobs, approvals and nodes.
    "waiting":       Style("Waiting",       "waiting",   "mute", "",       "line"),
    "not_run":       Style("Not run yet",   "waiting",   "mute", "",       "line"),
    "paused":        Style("Paused",        "paused",    "warn", "yellow", "line"),
    "rejected":      Style("Rejected",      "info",      "mute", "red",    "line"),
    "up":            Style("Up",            "up",        "ok",   "green",  "line"),
    "down":          Style("Down",          "failed",    "bad",  "red",    "line"),
    "draining":      Style("Draining",      "draining",  "warn", "yellow", "line"),
    "joining":       Style("Joining",       "waiting",   "run",  "",       "line"),
    "left":          Style("Left",          "skipped",   "mute", "",       "line"),
})
# fmt: on
WORST_FIRST: Final = tuple(STYLES)


def look(state: str) -> Style:
    """Return a state's style. An unknown state is labeled with its name."""
    return STYLES.get(state) or Style(
        state.replace("_", " ").capitalize(), "info", "mute", "", "line"
    )
