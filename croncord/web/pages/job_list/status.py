"""What a row of the job list says about a job's state. Pure functions."""

import re
from datetime import date
from typing import Final, Literal, NamedTuple

from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.domain.runs.status_style import look
from croncord.operations.jobs import JobAnswer
from croncord.service.jobs.attention import OVERRIDING_STATES
from croncord.web.format import count, day_in_sentence, extent, job_state

_WITH_ZONE: Final = re.compile(r"(.+) \((?:\S+/)?([^\s/]+)\)")


class Status(NamedTuple):
    """A job's icon, and its text in the column Last run."""

    icon: str
    tone: str
    word: str
    """The name of the icon."""
    text: str
    """Empty for a success, which shows only its time."""
    at: str | None = None
    clock: Literal["ago", "elapsed", "overdue"] = "ago"
    """How `at` follows the text: `3 h ago`, `for 2 min 5 s` or `by 2 h`."""


def status_of(job: JobAnswer, *, started_at: str | None, late_since: str | None) -> Status:
    """Return the most important fact about a job. `notes_of` has the others."""
    if job.problems and (job.state == "paused" or job.state not in OVERRIDING_STATES):
        return _problem(job, late_since)
    state = job_state(job)
    style = look(state)
    status = Status(style.icon, style.tone, style.word, style.word)
    if state == "running":
        return status._replace(at=started_at, clock="elapsed")
    if state == "paused":
        return status._replace(tone="mute")
    if state == "not_run" and job.heartbeat:
        return status._replace(word="No ping yet", text="No ping yet")
    if job.last_run and job.last_run.state == job.state:
        status = status._replace(at=job.last_run.finished_at)
    if state != "succeeded":
        return status
    if job.open_failures:
        return Status("warning", "warn", "Succeeded after a failure", "", status.at)
    return status._replace(text="")


def _problem(job: JobAnswer, late_since: str | None) -> Status:
    kind = job.problems[0].kind
    label = job.problems[0].label
    return Status(
        "warning", "warn", label, label, late_since if kind == "late" else None, "overdue"
    )


def notes_of(job: JobAnswer, status: Status) -> list[str]:
    """Return what the status leaves out, besides a pause, a mute and open failures."""
    notes = [it.label for it in job.problems if it.label != status.word]
    if job.state == "paused" and status.word != "Paused" and not _is_auto_paused(job):
        notes.append("Paused")
    if job.last_run and job.state == job.last_run.state != "succeeded":
        notes += filter(None, [extent(job.state, job.last_run.summary)])
    return notes


def _is_auto_paused(job: JobAnswer) -> bool:
    return any(it.kind == "auto_pause" for it in job.problems)


def until(end: str | None, zone: str, today: date) -> str:
    """Return the end of a pause or mute, to follow its word: ` until 18:00`."""
    return f" until {day_in_sentence(end, zone, today).removeprefix('today ')}" if end else ""


def age(relative: str) -> str:
    """Turn `2 h ago` into `2 h`. A kept template can read the clock only through `relative`."""
    return relative.removesuffix(" ago") if relative.endswith(" ago") else "0 s"


def open_failures(job: JobAnswer) -> str:
    """Return the open failures that the job's state does not imply; empty if there are none."""
    implied = 1 if job.state in UNSUCCESSFUL_STATES else 0
    if job.open_failures <= implied:
        return ""
    is_earlier = job.last_run and job.last_run.state == "succeeded"
    return f"{count(job.open_failures, 'earlier failure' if is_earlier else 'failure')} open"


def split_zone(description: str) -> tuple[str, str]:
    """Return a schedule's times and the city of its zone, which stays visible in a narrow column."""
    found = _WITH_ZONE.fullmatch(description)
    return (found[1], found[2].replace("_", " ")) if found else (description, "")
