"""Compares a problem with what one channel has heard of it. Pure."""

from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.model import ChangeStatus, ProblemChange
from croncord.domain.notifications.problem_text import OUTAGE
from croncord.domain.notifications.text import GIVEN_UP_SUMMARY
from croncord.features.notifications.problems.findings import DELETED, NODES, Finding
from croncord.service.problems.kinds import KINDS
from croncord.state.notifications.reports import Reported

STABLE_AFTER: Final = timedelta(minutes=90)
"""A problem that returns within this time is unstable. It covers the next run of an hourly job."""
LASTING_AFTER: Final = timedelta(minutes=15)
LASTING_FAILURES: Final = 2
"""A relapse that reaches both of these is an ordinary problem again."""
BRIEF: Final = timedelta(minutes=6)
RELAPSE_WAIT: Final = timedelta(minutes=15)
"""A brief failure that ends by itself often returns, so its recovery waits this long."""
_NEW_CAUSES_MAX: Final = 3
"""Beyond these, a relapse with another error no longer counts as a new problem."""
_CAUSES_KEPT: Final = 10


def has_passed(interval: timedelta, since: datetime, now: datetime) -> bool:
    """Whether the interval is over, or the clock was set back by as much."""
    return abs(now - since) >= interval


def is_unannounced(row: Reported) -> bool:
    return row.waits_since is not None and row.problem.status in ("new", "unstable")


def awaits_end(row: Reported) -> bool:
    return row.heard in ("open", "unstable")


def new_row(found: Finding, now: datetime, status: ChangeStatus = "new") -> Reported:
    return Reported(
        problem=_change(found, status, found.since or now),
        waits_since=now,
        group=found.group,
        causes=(found.problem.cause,),
        worsened_at=found.problem.worsened_at,
        wants_end=found.wants_end,
    )


def _change(found: Finding, status: ChangeStatus, since: datetime) -> ProblemChange:
    it = found.problem
    return ProblemChange(
        status=status,
        key=it.key,
        job_id=it.job_id,
        name=it.name,
        summary=it.summary,
        detail=it.detail,
        since=since,
    )


def while_open(row: Reported | None, found: Finding, now: datetime) -> Reported:
    """Return the row for an open problem that the channel should hear of."""
    if row is None:
        return new_row(found, now)
    causes = tuple(dict.fromkeys((*row.causes, found.problem.cause)))[-_CAUSES_KEPT:]
    if status := _starts_anew(row, found):
        heard = "open" if awaits_end(row) else row.heard
        fresh = new_row(found, now, status)
        return replace(fresh, heard=heard, causes=causes, delivery=row.delivery)
    problem, status, waits_since = found.problem, row.problem.status, row.waits_since
    if status == "ended":  # it is back before the channel has heard of its end
        status, waits_since = "open", None
    if waits_since is None and _has_changed(row, found):
        status, waits_since = "changed", now
    if waits_since is None and row.heard == "unstable" and _is_lasting(found, now):
        row, status, waits_since = replace(row, heard="open"), "open", now
    # A late job stays with the cause that it was announced with.
    keeps_group = found.group == problem.key or not (problem.cause or is_unannounced(row))
    return replace(
        row,
        problem=_change(found, status, min(row.problem.since, found.since or now)),
        waits_since=waits_since,
        group=row.group if keeps_group else found.group,
        causes=causes,
        worsened_at=problem.worsened_at,
        is_quiet=False,
        wants_end=row.wants_end or found.wants_end,
    )


def _starts_anew(row: Reported, found: Finding) -> ChangeStatus | None:
    was_external, cause = row.group in (NODES, OUTAGE), found.problem.cause
    is_new_cause = bool(cause) and cause not in row.causes
    if row.problem.ended_at and is_new_cause and len(row.causes) < _NEW_CAUSES_MAX:
        return "new"
    is_held = row.heard == "open" and row.problem.ended_at and row.problem.status != "ended"
    if (row.heard == "ended" or is_held) and not is_unannounced(row):
        return "unstable" if _is_relapse(row, found) else "new"
    if row.heard == "unstable":
        return None
    # The job itself fails after an outage, or another deadline has passed.
    kind = found.problem.kind
    is_other = (
        (was_external and found.group != row.group) or kind == "deadline" or KINDS[kind].has_stages
    )
    return "new" if row.is_quiet or (is_new_cause and is_other) else None


def _is_relapse(row: Reported, found: Finding) -> bool:
    """Whether a problem that returns shows that its subject is unstable."""
    if row.group in (NODES, OUTAGE) or found.group in (NODES, OUTAGE):
        return False
    # It never recovered if a user has ended it.
    return not row.problem.summary.startswith((DELETED, GIVEN_UP_SUMMARY))


def _has_changed(row: Reported, found: Finding) -> bool:
    problem = found.problem
    if problem.cause and problem.cause not in row.causes:  # empty: retention took the run record
        return True
    if row.heard == "unstable" or row.problem.ended_at is not None:
        return False
    return bool(problem.worsened_at and row.worsened_at and problem.worsened_at > row.worsened_at)


def _is_lasting(found: Finding, now: datetime) -> bool:
    if found.problem.kind == "failure" and 0 < found.failures < LASTING_FAILURES:
        return False
    return has_passed(LASTING_AFTER, found.problem.since or now, now)


def while_quiet(row: Reported) -> Reported | None:
    """Return the row for an open problem of which the channel should hear only the end."""
    if row.heard == "nothing":
        return None
    if row.heard == "ended":  # the row must stay, because that message may still be dropped
        ended = replace(
            row.problem, status="ended", ended_at=row.problem.ended_at or row.waits_since
        )
        return replace(row, problem=ended, waits_since=None)
    still_open = replace(row.problem, status="open", ended_at=None)
    return replace(row, problem=still_open, waits_since=None, is_quiet=True)


def during_backlog(row: Reported | None) -> Reported | None:
    """Return the row while late reports arrive, with which a job's problems come and go."""
    if row and row.group == NODES:  # the reports replace the silence
        return while_quiet(row)
    return row


def after_end(
    row: Reported, ending: ProblemChange, now: datetime, *, is_unaided: bool
) -> Reported | None:
    """Return the row for a problem that has ended, or None once it can be forgotten."""
    ended_at = ending.ended_at or now
    is_stable = has_passed(STABLE_AFTER, ended_at, now)
    may_return = row.heard == "unstable" and not is_stable and ending.summary != DELETED
    was_silence = row.is_quiet and row.group == NODES
    if row.heard == "open" and is_unaided and not was_silence and ended_at - ending.since < BRIEF:
        may_return = not has_passed(RELAPSE_WAIT, ended_at, now)
    if is_unannounced(row) or may_return:
        return replace(row, problem=replace(row.problem, ended_at=ending.ended_at))
    if not awaits_end(row):
        return None if is_stable and row.waits_since is None else row
    if not row.wants_end:
        return replace(row, problem=ending, waits_since=None, heard="ended")
    return replace(row, problem=ending, waits_since=row.waits_since or now)


def after_sending(row: Reported, now: datetime) -> Reported:
    sent = replace(
        row, waits_since=None, sent_at=now, announced_at=min(row.announced_at or now, now)
    )
    status = row.problem.status
    if status == "unstable" or (row.heard == "unstable" and status != "ended"):
        return replace(sent, heard="unstable")
    return replace(sent, heard="open" if row.problem.ended_at is None else "ended")


def after_loss(row: Reported, now: datetime) -> Reported:
    """Return the row whose last message was dropped, so that it is sent again."""
    heard = "open" if row.heard == "ended" else row.heard
    return replace(row, heard=heard, waits_since=row.waits_since or now, delivery="")
