"""The error of a failed run, and its cause, by which runs are grouped. In doubt, causes differ."""

from typing import NamedTuple

from croncord.domain.notifications.model import Notification
from croncord.domain.runs.error_pattern import (
    DIAGNOSED_STATES,
    cause_digest,
    error_pattern,
    failure_digest,
)
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.text.ansi import readable
from croncord.text.error_line import LogLine, choose_error, names_a_cause, shortened


class Cause(NamedTuple):
    id: str
    """Equal for runs that failed in the same way."""
    message: str
    """See `error_of`."""


def error_of(run: Run | Notification) -> str:
    """Return the one line that explains a failed or timed-out run; empty for other runs.

    The node searches the last 2,000 lines or 128 KiB of stdout and of stderr for it. After a
    timeout or an exceeded limit, and for external jobs, only the last ten lines are searched.
    """
    if run.state not in DIAGNOSED_STATES:
        return ""
    if run.error:
        return one_line(run.error)
    # An external job, or an old record, has only the detail and the last lines.
    if run.reason == Reason.START_FAILED:
        return one_line(run.detail)
    return choose_error([LogLine(it) for it in run.excerpt.split("\n")])


def one_line(error: str) -> str:
    """Return a stored error for display. That of a failed start is stored in full."""
    return shortened(readable(error).replace("\n", " "))


def cause_of(run: Run) -> Cause:
    """Compare how the run ended, and its error."""
    ending = run.state, run.reason, run.exit_code, run.signal
    if run.state not in DIAGNOSED_STATES:
        return Cause(failure_digest(run), "")
    error = error_of(run)
    image = [run.image] if _concerns_image(run) else []
    job = [] if names_a_cause(error) else [run.job_id]
    return Cause(cause_digest(*ending, *image, *job, error_pattern(error, run)), error)


def unknown_cause(job_id: str, state: RunState) -> Cause:
    """Return the cause of a failure whose run record was deleted."""
    return Cause(cause_digest(state, job_id), "")


def _concerns_image(run: Run) -> bool:
    """Whether the image is unavailable or lacks a program. Each image then needs its own fix."""
    is_named = run.reason is Reason.START_FAILED and run.image in run.detail
    return bool(run.image) and (is_named or run.exit_code in (126, 127))
