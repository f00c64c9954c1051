"""Compares a problem with what one channel has heard of it. Pure."""

import re
from collections import Counter
from datetime import datetime, timedelta
from string import punctuation
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.late_results import RESULTS_MAX
from croncord.domain.notifications.model import ChangeStatus, LateFailures, ProblemChange
from croncord.domain.notifications.problem_text import OUTAGE
from croncord.domain.notifications.text import GIVEN_UP_SUMMARY
from croncord.features.notifications.problems.findings import (
    DELETED,
    NODES,
    Finding,
    in_past_tense,
    is_node_alert,
)
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.problem import Problem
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
"""Beyond these, a relapse with another error is no new problem, and a similar error is no news."""
_CAUSES_KEPT: Final = 10
_WORD: Final = re.compile(r"[!-~]+|[^\s!-~]+")
"""Chinese has no space between a word and an address."""


def has_passed(interval: timedelta, since: datetime, now: datetime) -> bool:
    """Whether the interval is over, or the clock was set back by as much."""
    return abs(now - since) >= interval


def is_unannounced(row: Reported) -> bool:
    return row.waits_since is not None and row.problem.status in ("new", "unstable")


def awaits_end(row: Reported) -> bool:
    return row.heard in ("open", "unstable")


def has_unheard_cause(row: Reported) -> bool:
    return _is_last_unheard(row.causes) or _has_other_error(row.problem)


def _is_last_unheard(causes: tuple[str, ...]) -> bool:
    """Whether it is listed twice, which marks a cause that was not sent yet."""
    return len(causes) > 1 and causes[-1] == causes[-2]


def _heard_causes(causes: tuple[str, ...]) -> tuple[str, ...]:
    return causes[:-2] if _is_last_unheard(causes) else causes


def new_row(found: Finding, now: datetime, status: ChangeStatus = "new") -> Reported:
    cause = found.problem.cause
    return Reported(
        problem=_change(found, status, found.since or now),
        waits_since=now,
        group=found.group,
        causes=(cause, cause) if cause else ("",),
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
    causes = _with_cause(row, found.problem)
    if status := _starts_anew(row, found, causes):
        heard = "open" if awaits_end(row) else row.heard
        fresh = new_row(found, now, status)
        return replace(fresh, heard=heard, causes=causes, delivery=row.delivery)
    problem = found.problem
    status = row.problem.status
    waits_since = row.waits_since
    if status == "ended":  # it is back before the channel has heard of its end
        status = "open"
        waits_since = None
    is_other_error = _is_last_unheard(causes) and not is_unannounced(row)
    is_repetition = waits_since is None and (causes != row.causes or _has_spread(row, found))
    if is_other_error or is_repetition:
        status, waits_since = "changed", waits_since or now
    if waits_since is None and row.heard == "unstable" and _is_lasting(found, now):
        row, status, waits_since = replace(row, heard="open"), "open", now
    change = _change(found, status, min(row.problem.since, found.since or now))
    group = row.group
    if is_other_error and problem.cause != causes[-1]:  # a known error must not displace it
        change = replace(change, detail=row.problem.detail)
    elif _follows_group(row, found):
        group = found.group
    return replace(
        row,
        problem=change,
        waits_since=waits_since,
        group=group,
        causes=causes,
        worsened_at=problem.worsened_at,
        is_quiet=False,
        wants_end=row.wants_end or found.wants_end,
    )


def with_late_failures(
    before: Reported | None, row: Reported, found: Finding, now: datetime
) -> Reported:
    """Keep a backlog's failures with the row until they are sent. Another error makes them news."""
    late = _joined(before.problem.late_failures if before else None, found.late_failures)
    if late is None:
        return row
    errors = {error for error, _ in late.errors}
    if late.runs == 1 and errors == {row.problem.detail}:
        return row  # the problem says it all
    problem = replace(row.problem, late_failures=late)
    if row.waits_since is not None:
        return replace(row, problem=problem)
    if not _has_other_error(problem):
        return row
    return replace(row, problem=replace(problem, status="changed"), waits_since=now)


def _joined(unsent: LateFailures | None, new: LateFailures | None) -> LateFailures | None:
    if unsent is None or new is None or unsent.at == new.at:  # a new leader can see an alert again
        return unsent or new
    errors = Counter(dict(unsent.errors)) + Counter(dict(new.errors))
    kept = tuple(errors.items())[:RESULTS_MAX]
    return LateFailures(at=new.at, runs=unsent.runs + new.runs, errors=kept)


def _has_other_error(problem: ProblemChange) -> bool:
    """Whether a late failure had another error than the problem has now."""
    late = problem.late_failures
    return late is not None and any(it != problem.detail for it, _ in late.errors)


def _with_cause(row: Reported, problem: Problem) -> tuple[str, ...]:
    """Return the row's causes. Of those that the channel has not heard, only the newest counts."""
    cause = problem.cause
    heard = _heard_causes(row.causes)
    if not cause or cause in heard:  # empty: retention took the run record
        return row.causes
    keeps_changing = len(heard) > _NEW_CAUSES_MAX and not has_unheard_cause(row)
    if keeps_changing and _words(problem.detail) == _words(row.problem.detail):
        return (*heard[-_CAUSES_KEPT:], cause)  # it counts as repetition
    return (*heard[-_CAUSES_KEPT:], cause, cause)


def _words(error: str) -> list[str]:
    """Return an error without the parts that tend to vary, such as addresses and file names."""
    return [
        it for it in _WORD.findall(error) if not it.isascii() or it.strip(punctuation).isalpha()
    ]


def _follows_group(row: Reported, found: Finding) -> bool:
    if is_node_alert(found.problem.key):  # a stored row can have any of them in `NODES`
        return True
    if is_node_alert(row.group) and found.group == NODES:  # its node is back, or another is missing
        return _has_spread(row, found)
    # A late job stays with the cause that it was announced with.
    return found.group != found.problem.key and bool(found.problem.cause or is_unannounced(row))


def _starts_anew(row: Reported, found: Finding, causes: tuple[str, ...]) -> ChangeStatus | None:
    cause = found.problem.cause
    is_new_cause = bool(cause) and cause not in row.causes
    if row.problem.ended_at and is_new_cause and len(_heard_causes(causes)) < _NEW_CAUSES_MAX:
        return "new"
    is_held = row.heard == "open" and row.problem.ended_at and row.problem.status != "ended"
    if (row.heard == "ended" or is_held) and not is_unannounced(row):
        return "unstable" if _is_relapse(row, found) else "new"
    if row.heard == "unstable":
        return None
    # The job itself fails after an outage, or another deadline has passed.
    kind = found.problem.kind
    is_after_outage = is_external(row.group) and found.group != row.group
    is_other = is_after_outage or kind == "deadline" or KINDS[kind].has_stages
    return "new" if row.is_quiet or (is_new_cause and is_other) else None


def is_external(group: str) -> bool:
    """Whether the cause is a missing node or an outage, and not the job."""
    return group in (NODES, OUTAGE) or is_node_alert(group)


def _lacked_node(row: Reported) -> bool:
    return row.group == NODES or is_node_alert(row.group)


def _is_relapse(row: Reported, found: Finding) -> bool:
    """Whether a problem that returns shows that its subject is unstable."""
    if is_external(row.group) or is_external(found.group):
        return False
    # It never recovered if a user has ended it.
    return not row.problem.summary.startswith((DELETED, GIVEN_UP_SUMMARY))


def _has_spread(row: Reported, found: Finding) -> bool:
    if row.heard == "unstable" or row.problem.ended_at is not None:
        return False
    worsened_at = found.problem.worsened_at
    return bool(worsened_at and row.worsened_at and worsened_at > row.worsened_at)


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
    """Return the row while late reports arrive, with which a job's problems come and go.

    The `lost` events of a host that was cut off are part of its node's outage. The message about
    the end of that outage omits those that the host has reported since.
    """
    # The reports replace the silence, but not the failures of an earlier backlog.
    if row and _lacked_node(row) and not row.problem.late_failures:
        return while_quiet(row)
    return row


def after_end(
    row: Reported, ending: ProblemChange, now: datetime, *, is_unaided: bool
) -> Reported | None:
    """Return the row for a problem that has ended, or None once it can be forgotten."""
    ended_at = ending.ended_at or now
    is_stable = has_passed(STABLE_AFTER, ended_at, now)
    may_return = row.heard == "unstable" and not is_stable and ending.summary != DELETED
    was_silence = row.is_quiet and _lacked_node(row)
    if row.heard == "open" and is_unaided and not was_silence and ended_at - ending.since < BRIEF:
        may_return = not has_passed(RELAPSE_WAIT, ended_at, now)
    # Without a recovery, no other message would have its late failures.
    has_unsent = row.problem.late_failures is not None and not row.wants_end
    if is_unannounced(row) or may_return or has_unsent:
        over = replace(in_past_tense(row.problem), name=ending.name, ended_at=ending.ended_at)
        return replace(row, problem=over)
    if not awaits_end(row):
        return None if is_stable and row.waits_since is None else row
    if not row.wants_end:
        return replace(row, problem=ending, waits_since=None, heard="ended")
    return replace(row, problem=ending, waits_since=row.waits_since or now)


def after_sending(row: Reported, now: datetime) -> Reported:
    status = row.problem.status
    announced_at = min(row.announced_at or now, now)
    if status == "changed" and has_unheard_cause(row):
        announced_at = now
    causes = tuple(dict.fromkeys(row.causes))
    problem = replace(row.problem, late_failures=None)
    sent = replace(
        row,
        problem=problem,
        waits_since=None,
        sent_at=now,
        announced_at=announced_at,
        causes=causes,
    )
    if status == "unstable" or (row.heard == "unstable" and status != "ended"):
        return replace(sent, heard="unstable")
    return replace(sent, heard="open" if row.problem.ended_at is None else "ended")


def after_loss(row: Reported, now: datetime) -> Reported:
    """Return the row whose last message was dropped, so that it is sent again."""
    heard = "open" if row.heard == "ended" else row.heard
    return replace(row, heard=heard, waits_since=row.waits_since or now, delivery="")
