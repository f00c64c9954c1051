"""Decides which of a channel's news are due, and which of them share a message. Pure."""

from collections import defaultdict
from collections.abc import Collection, Container, Hashable, Iterable
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.notifications.problem_text import OUTAGE
from croncord.features.notifications.problems.findings import NODES, is_node_alert
from croncord.features.notifications.problems.news import (
    awaits_end,
    has_passed,
    has_unheard_cause,
    is_unannounced,
)
from croncord.service.problems.kinds import KINDS
from croncord.state.notifications.reports import Reported

OUTAGE_WAIT: Final = timedelta(seconds=15)
"""For the other jobs that have missed runs."""
NODE_ALERT_WAIT: Final = timedelta(minutes=2)
"""For the alert about a node that has just gone down."""
RECOVERIES_WAIT: Final = timedelta(hours=1)
"""For the other jobs that recover after an outage.

Their recoveries are sent with the last of them, or with the channel's next update or reminder.
After this time, a recovery causes an update itself.
"""
UPDATE_WAIT: Final = timedelta(minutes=1)
"""The least wait for an update. The message that a node is back waits this long for its jobs."""
NEWS_INTERVAL: Final = timedelta(minutes=9)
"""News arrives within ten minutes. The last one is for the leader's check and a node's return."""
REPETITION_INTERVALS: Final = (timedelta(minutes=10), timedelta(hours=1))
REMINDER_INTERVALS: Final = (timedelta(hours=2), timedelta(hours=24))
"""The first and the longest."""
SEPARATE_MAX: Final = 3
"""More causes at the same moment share one message."""
PER_MINUTE_MAX: Final = 10
"""After this many messages in a minute, further new causes wait for the rest of that minute."""
_MINUTE: Final = timedelta(minutes=1)


class Batch(NamedTuple):
    """The rows of one message."""

    rows: list[Reported]
    is_update: bool


class _Group:
    """A channel's problems with one cause.

    While the channel has not accepted a message, later news about the same problems wait. If that
    message is dropped, the channel gets their current state instead.
    """

    def __init__(self, rows: list[Reported], queued: Container[str], named: Container[str]) -> None:
        self.name = rows[0].group
        self._named = named
        known = [it for it in rows if awaits_end(it) and not (it.is_quiet or is_unannounced(it))]
        self.is_known = any(map(_has_reported_cause, known))
        """Whether the channel has been notified of the cause."""
        self.announced_at = min(filter(None, (it.announced_at for it in known)), default=None)
        self.sent_at = max(filter(None, (it.sent_at for it in rows)), default=None)
        self.has_known_node = any(_is_node(it) and it.delivery not in queued for it in known)
        self.has_open = any(it.problem.ended_at is None for it in known)
        # A message must not overtake the last one about its problem, which may have been rejected.
        self.waiting = [
            self._joined(it) for it in rows if it.waits_since and it.delivery not in queued
        ]
        self.unchanged = [
            it
            for it in known
            if not (it.waits_since or it.problem.ended_at or it.delivery in queued)
        ]

    def _joined(self, row: Reported) -> Reported:
        if row.announced_at or _is_node(row) or not self.is_known:
            return row
        return replace(row, announced_at=self.announced_at)

    def urgent(self, now: datetime, *, expects_node_alert: bool) -> list[Reported]:
        """Return the rows of a message that should be sent at once."""
        if any(self._is_urgent_node(it, now) for it in self.waiting):
            return self.waiting + _as_reminders(self.unchanged)
        began = [it.waits_since or now for it in self.waiting if is_unannounced(it)]
        if not began:
            has_ended = any(it.problem.status == "ended" for it in self.waiting)
            is_all_over = has_ended and not self.has_open
            return self.waiting if is_all_over else []
        if self.is_known:  # a further problem with the same cause waits for an update
            return []
        wait = timedelta()
        if self.name == OUTAGE:
            wait = OUTAGE_WAIT
        elif self.name == NODES and expects_node_alert:
            wait = NODE_ALERT_WAIT
        return self.waiting if has_passed(wait, min(began), now) else []

    def _is_urgent_node(self, row: Reported, now: datetime) -> bool:
        if _is_node(row) and row.problem.status == "ended":  # its jobs may be about to recover
            return has_passed(UPDATE_WAIT, row.waits_since or now, now)
        return _is_new_node(row)

    def needs_update(self, last_update: datetime | None, now: datetime) -> bool:
        if any(_is_node(it) and it.problem.status == "ended" for it in self.waiting):
            return False  # that message follows within a minute
        last = max(filter(None, (last_update, self.sent_at)), default=None)
        return any(self._is_due(it, last, now) for it in self.waiting)

    def _is_due(self, row: Reported, last: datetime | None, now: datetime) -> bool:
        """Whether a row causes an update. `last` is the last message that could have included it."""
        began = row.waits_since or now
        if self._can_wait(row, now) or not has_passed(UPDATE_WAIT, began, now):
            return False
        if last is None:
            return True
        if is_unannounced(row) or has_unheard_cause(row):
            return has_passed(NEWS_INTERVAL, min(last, began), now)
        first, longest = REPETITION_INTERVALS
        return has_passed(min(first + abs(last - (self.announced_at or last)), longest), last, now)

    def _can_wait(self, row: Reported, now: datetime) -> bool:
        """Whether a row is left to a message that something else causes."""
        if self.has_known_node and row.problem.key in self._named:
            return True
        if is_unannounced(row):
            return not self.is_known  # it is about to be urgent
        if has_unheard_cause(row):
            return False
        # Jobs recover one by one after an outage, and miss more work while their node is down.
        if row.problem.status == "ended":
            is_after_outage = self.name == OUTAGE or is_node_alert(self.name)
            return is_after_outage and not has_passed(RECOVERIES_WAIT, row.waits_since or now, now)
        return self.has_known_node and not _is_node(row)


class _Timing(NamedTuple):
    """All that the rules above read of a row to decide whether anything is due."""

    group: str
    is_waiting: bool
    rest: Hashable


def _timing_of(row: Reported, *, is_named: bool) -> _Timing:
    it = row.problem
    problem = it.key.partition("/")[0], it.status, it.ended_at is None, has_unheard_cause(row)
    times = row.waits_since, row.announced_at, row.sent_at
    rest = problem, times, row.heard, row.is_quiet, row.delivery, row.was_in_update, is_named
    return _Timing(row.group, row.waits_since is not None, rest)


class ChannelRows:
    """A channel's rows by the keys of their problems. In an incident, most have the same timing."""

    def __init__(self) -> None:
        self.rows: dict[str, Reported] = {}
        self.named: set[str] = set()
        """The keys of the problems whose jobs are named in the alert about their node."""
        self._timings: dict[str, _Timing] = {}
        self._alike: dict[_Timing, dict[str, Reported]] = {}

    def put(self, key: str, row: Reported | None, *, is_named: bool) -> None:
        if row == self.rows.get(key) and is_named == (key in self.named):
            return
        self.named.discard(key)
        if old := self._timings.pop(key, None):
            del self._alike[old][key]
            if not self._alike[old]:
                del self._alike[old]
        if row is None:
            self.rows.pop(key, None)
            return
        self.rows[key] = row
        self._timings[key] = _timing_of(row, is_named=is_named)
        self._alike.setdefault(self._timings[key], {})[key] = row
        if is_named:
            self.named.add(key)

    def sample(self) -> list[Reported]:
        """Return a few rows for which a message is due whenever one is due for all."""
        waiting = {it.group for it in self._alike if it.is_waiting}
        # Where nothing waits, the rules treat all groups alike.
        chosen = {it if it.group in waiting else it.rest: rows for it, rows in self._alike.items()}
        return [next(iter(it.values())) for it in chosen.values()]


def due_batches(
    rows: Collection[Reported],
    queued: Container[str],
    now: datetime,
    *,
    named: Container[str],
    expects_node_alert: bool,
) -> list[Batch]:
    """Return the messages to send now.

    `queued` has the IDs of the pending deliveries, and `named` the keys of the problems whose jobs
    are named in the alert about their node.
    """
    by_name: defaultdict[str, list[Reported]] = defaultdict(list)
    for row in rows:
        by_name[row.group].append(row)
    urgent = []
    others = []
    for group in (_Group(it, queued, named) for it in by_name.values()):
        if found := group.urgent(now, expects_node_alert=expects_node_alert):
            urgent.append(found)
        else:
            others.append(group)
    batches = [] if _is_flooded(rows, now) else _urgent_batches(_with_failures(urgent, others))
    if update := _due_update(others, _last_update(rows), now):
        batches.append(update)
    return batches


def _with_failures(urgent: list[list[Reported]], others: list[_Group]) -> list[list[Reported]]:
    """Move the failure that has caused an automatic pause into the message about that pause."""
    message_of = {
        f"failure/{row.problem.job_id}": rows
        for rows in urgent
        for row in rows
        if row.problem.key.startswith("auto_pause/")
    }
    for group in others:
        for row in group.waiting:
            message_of.get(row.problem.key, []).append(row)
        group.waiting = [it for it in group.waiting if it.problem.key not in message_of]
    return urgent


def _is_flooded(rows: Iterable[Reported], now: datetime) -> bool:
    recent = {it.delivery for it in rows if it.sent_at and not has_passed(_MINUTE, it.sent_at, now)}
    return len(recent) >= PER_MINUTE_MAX


def _urgent_batches(messages: list[list[Reported]]) -> list[Batch]:
    """Give each new node alert a message of its own, because only then does it name its jobs."""
    of_nodes = [it for it in messages if any(map(_is_new_node, it))]
    others = [it for it in messages if not any(map(_is_new_node, it))]
    return [Batch(it, is_update=False) for it in (*of_nodes, *_merged(others))]


def _last_update(rows: Iterable[Reported]) -> datetime | None:
    return max((it.sent_at for it in rows if it.was_in_update and it.sent_at), default=None)


def _due_update(groups: list[_Group], last_update: datetime | None, now: datetime) -> Batch | None:
    """Return one message for all groups without urgent news. A reminder also repeats old news."""
    waiting = [row for it in groups for row in it.waiting]
    unchanged = [row for it in groups for row in it.unchanged]
    if any(_needs_reminder(it, now) for it in (*unchanged, *waiting)):
        return Batch(waiting + _as_reminders(unchanged), is_update=True)
    if any(it.needs_update(last_update, now) for it in groups):
        return Batch(waiting, is_update=True)
    return None


def _has_reported_cause(row: Reported) -> bool:
    """Whether an announced problem shows that the channel knows of its group's cause."""
    return _is_node(row) or not (row.problem.status == "ended" or has_unheard_cause(row))


def _merged(messages: list[list[Reported]]) -> list[list[Reported]]:
    """Join the messages that begin with the same job, or all if there are many."""
    by_subject: defaultdict[str, list[Reported]] = defaultdict(list)
    for rows in messages:
        by_subject[rows[0].problem.job_id or rows[0].problem.key] += rows
    if len(by_subject) > SEPARATE_MAX:
        return [[row for rows in messages for row in rows]]
    return [*by_subject.values()]


def _needs_reminder(row: Reported, now: datetime) -> bool:
    if row.sent_at is None or row.announced_at is None or row.problem.ended_at is not None:
        return False
    if KINDS[row.problem.key.partition("/")[0]].has_stages:
        return False
    first, longest = REMINDER_INTERVALS
    interval = min(max(4 * (row.sent_at - row.announced_at), first), longest)
    return has_passed(interval, row.sent_at, now)


def _as_reminders(rows: Iterable[Reported]) -> list[Reported]:
    return [replace(it, problem=replace(it.problem, status="open")) for it in rows]


def _is_new_node(row: Reported) -> bool:
    return _is_node(row) and row.problem.status == "new"


def _is_node(row: Reported) -> bool:
    return is_node_alert(row.problem.key)
