"""Chooses what one channel gets next, and when. Times are monotonic."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.domain.notifications.incidents import (
    ends_incident,
    incident_key,
    is_routine,
    opens_incident,
)
from croncord.domain.notifications.model import (
    INCIDENT_TOOLS,
    PEOPLES_KINDS,
    Channel,
    Delivery,
    Smtp,
)
from croncord.domain.notifications.routing import LONGEST_DELAY_SECONDS, is_rejected, next_try
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.features.notifications.delivery.budget import Budget
from croncord.state.notifications.deliveries import CHANNEL_ERRORS
from croncord.state.notifications.incidents import wants_recovery
from croncord.state.notifications.outbox import INCIDENTS
from croncord.state.state import ClusterState

COMBINE_AFTER: Final = timedelta(minutes=1)
"""Routine deliveries are combined only once the first of them has waited this long."""
_CATCH_UP_SECONDS: Final = 300.0
"""A backlog that the channel can take in this time is not combined, so that it keeps its output."""
PATIENCE_SECONDS: Final = 4.0
"""How long an alert waits for a routine delivery that is under way. Reading its logs takes less."""
_LONGEST_DELAY: Final = timedelta(seconds=LONGEST_DELAY_SECONDS)
_THROTTLED_SECONDS: Final = 3600.0
"""A channel waits as `Retry-After` says, and then keeps the two intervals below for this long."""
_THROTTLED_APART_SECONDS: Final = 1.1
"""For a channel that has rate-limited us. Chat services allow one message per second."""
_THROTTLED_ROUTINE_APART_SECONDS: Final = 12.0
"""Half the rate of a Slack workflow, which has the same host as an incoming webhook."""
_OVERTAKEN_AFTER: Final = 3
"""Failed attempts before a probe may be about the same subject."""
_IN_ORDER_MAX: Final = 5
"""An alert overtakes more successes of its job than these. Such a job soon has another result."""
_TESTS: Final = "job/"
"""The `incident_key` of a test."""


class Turn(NamedTuple):
    """What to send now. Several deliveries are combined into one message."""

    deliveries: tuple[Delivery, ...]
    is_urgent: bool
    is_probe: bool = False
    """It only finds out whether the channel is down, or fails for one notification."""

    @property
    def first(self) -> Delivery:
        return self.deliveries[0]


@dataclass
class _Backoff:
    """The pause after an attempt that the channel did not answer, or answered with 429 or 5xx."""

    turn: Turn
    times: int
    began_at: datetime
    until: float
    is_requested: bool
    """Whether the channel has said how long to wait."""
    has_probed: bool = False


def _is_new_test(delivery: Delivery) -> bool:
    """Whether a user waits for this attempt, which therefore ignores the channel's backoff."""
    return delivery.notice.kind == "test" and not delivery.tries


class ChannelQueue:
    """The leader's memory of one channel. The deliveries themselves are in the state."""

    def __init__(self, channel: Channel, smtp: Smtp, clock: Clock, *, since: float) -> None:
        """`since`: when this leader began. The previous one may have sent until then."""
        self._channel = channel
        self._smtp = smtp
        self._clock = clock
        self._under_way: dict[bool, tuple[Turn, float]] = {}
        """By `is_urgent`, with its start."""
        self._ended_at = since
        self._throttled_until = -math.inf
        self._backoff: _Backoff | None = None
        self._probed: set[str] = set()
        self._singled_out: set[str] = set()
        """Deliveries after whose failure the channel has accepted another."""
        self._released: set[str] = set()
        """Deliveries that do not wait for their `next_at`."""
        self._resolved: set[str] = set()
        """The subjects about which an incident tool has last received an end."""

    def follow(self, state: ClusterState) -> None:
        """Retry everything if the channel or its SMTP server was saved since the last call."""
        channel = state.channels[self._channel.name]
        smtp = state.notify_rule.smtp
        if channel != self._channel or (channel.kind == "email" and smtp != self._smtp):
            self._channel = channel
            self._smtp = smtp
            self._resolved.clear()
            self._retry_all(state)

    def _retry_all(self, state: ClusterState) -> None:
        self._backoff = None
        self._released = {it.id for it in self._all(state) if it.tries and not it.unconfirmed}

    def _all(self, state: ClusterState) -> Iterator[Delivery]:
        name = self._channel.name
        return chain(state.deliveries.alerts(name), state.deliveries.routine(name))

    def is_busy_for(self, delivery: Delivery) -> bool:
        """Whether a new delivery certainly has to wait for something that wakes the notifier."""
        backoff = self._backoff
        if backoff and (backoff.is_requested or backoff.has_probed) and self._is_held(delivery):
            return True
        return True in self._under_way or (is_routine(delivery.notice) and bool(self._under_way))

    def needless(self, state: ClusterState, most: int) -> list[Delivery]:
        """Return the first routine deliveries that would change nothing in an incident tool."""
        if self._channel.kind not in INCIDENT_TOOLS or self._under_way:
            return []
        routine = islice(state.deliveries.routine(self._channel.name), most)
        return [*takewhile(lambda it: not self._may_resolve(state, it), routine)]

    def _may_resolve(self, state: ClusterState, delivery: Delivery) -> bool:
        notification = delivery.notice
        name = self._channel.name
        if not ends_incident(notification):
            return False
        if name in CHANNEL_ERRORS.of(state):  # finishing it would count as a sign of life
            return True
        subject = incident_key(notification)
        follows_alert = not is_routine(next(iter(state.deliveries.about(name, subject))).notice)
        if follows_alert or f"{name}/{subject}" in INCIDENTS.of(state):
            return True
        # The incident of a job without recoveries is not recorded, and can outlast its alert.
        job = state.jobs.get(notification.job_id)
        is_recorded = wants_recovery(state, job)
        return not is_recorded and subject not in self._resolved

    def next_turn(self, state: ClusterState, budget: Budget) -> Turn | float:
        """Return what to send now, or else the seconds after which to ask again."""
        if True in self._under_way:
            return math.inf
        turn = self._choose(state)
        if turn is None:
            return self._idle_seconds(state)
        seconds = self._ready_at(turn, budget) - self._clock.monotonic()
        if seconds > 0:
            return min(seconds, self._idle_seconds(state)) if self._backoff else seconds
        return turn if turn.is_urgent else self._combined(state, turn, budget)

    def _choose(self, state: ClusterState) -> Turn | None:
        name = self._channel.name
        queue = state.deliveries
        if test := next(filter(_is_new_test, queue.about(name, _TESTS)), None):
            return Turn((test,), is_urgent=True)
        if alert := self._first_due(queue.alerts(name)):
            return Turn((self._earlier_success(state, alert) or alert,), is_urgent=True)
        if self._under_way:
            return None
        if routine := self._first_due(queue.routine(name)):
            return Turn((routine,), is_urgent=False)
        return self._probe(state)

    def _is_held(self, delivery: Delivery) -> bool:
        """Whether the backoff applies. That of a routine delivery holds no alert, unless requested."""
        backoff = self._backoff
        if backoff is None or backoff.until <= self._clock.monotonic():
            return False
        holds_alerts = backoff.is_requested or not is_routine(backoff.turn.first.notice)
        return holds_alerts or is_routine(delivery.notice)

    def _due(self, deliveries: Iterable[Delivery]) -> Iterator[Delivery]:
        now = self._clock.now()
        too_late = now + _LONGEST_DELAY  # scheduled by a clock that has since been set back
        return (
            it for it in deliveries if not now < it.next_at <= too_late or it.id in self._released
        )

    def _is_retry(self, delivery: Delivery) -> bool:
        return is_rejected(delivery) and delivery.id not in self._released

    def _first_due(self, lane: Iterable[Delivery]) -> Delivery | None:
        """Prefer the deliveries that the channel has not rejected."""
        retry = None
        for it in self._due(lane):
            if self._is_held(it):
                return None
            if not self._is_retry(it):
                return it
            retry = retry or it
        return retry

    def _earlier_success(self, state: ClusterState, alert: Delivery) -> Delivery | None:
        """Return what a program should get first, or it would see a success after a later failure."""
        if self._channel.kind in PEOPLES_KINDS | INCIDENT_TOOLS:
            return None
        about = state.deliveries.about(alert.channel, incident_key(alert.notice))
        earlier = self._due(takewhile(lambda it: it.id != alert.id, about))
        successes = (it for it in earlier if is_routine(it.notice) and not self._is_retry(it))
        first = [*islice(successes, _IN_ORDER_MAX + 1)]
        if not first or len(first) > _IN_ORDER_MAX or self._is_held(first[0]):
            return None
        return first[0]

    def _probe(self, state: ClusterState) -> Turn | None:
        backoff = self._backoff
        if backoff is None or backoff.is_requested or backoff.has_probed:
            return None
        others = [
            it for it in self._due(self._all(state)) if self._may_overtake(state, it, backoff)
        ]
        if all(it.id in self._probed for it in others):
            self._probed.clear()
        probe = next((it for it in others if it.id not in self._probed), None)
        if probe is None:
            return None
        return Turn((probe,), is_urgent=not is_routine(probe.notice), is_probe=True)

    def _may_overtake(self, state: ClusterState, delivery: Delivery, backoff: _Backoff) -> bool:
        failed = backoff.turn.first
        subject = incident_key(delivery.notice)
        if delivery.id == failed.id or is_rejected(delivery):
            return False
        if subject == incident_key(failed.notice):
            # Only right after an attempt. Later, the end of an outage would swap the two.
            return backoff.times >= _OVERTAKEN_AFTER and delivery.created_at < backoff.began_at
        first = next(iter(state.deliveries.about(delivery.channel, subject)), delivery)
        return first.id == delivery.id

    def _idle_seconds(self, state: ClusterState) -> float:
        if self._backoff and (seconds := self._backoff.until - self._clock.monotonic()) > 0:
            return seconds
        now = self._clock.now()
        times = [it.next_at for it in self._all(state) if it.next_at > now]
        return (min(times) - now).total_seconds() if times else math.inf

    def _apart_seconds(self, turn: Turn) -> float:
        usual = KINDS[self._channel.kind].apart_seconds
        if self._throttled_until <= self._clock.monotonic():
            return usual
        is_combinable = not turn.is_urgent and self._channel.kind in PEOPLES_KINDS
        return max(
            usual, _THROTTLED_ROUTINE_APART_SECONDS if is_combinable else _THROTTLED_APART_SECONDS
        )

    def _ready_at(self, turn: Turn, budget: Budget) -> float:
        spaced = self._ended_at + self._apart_seconds(turn)
        if not turn.is_urgent:
            return max(spaced, budget.routine_at())
        allowed = budget.retry_at() if self._is_retry(turn.first) else budget.alert_at()
        if False not in self._under_way:
            return max(spaced, allowed)
        routine, began = self._under_way[False]
        if self._could_swap(routine.first, turn.first):
            return math.inf
        return max(spaced, allowed, began + PATIENCE_SECONDS)

    def _could_swap(self, routine: Delivery, urgent: Delivery) -> bool:
        """Whether a success could arrive after an alert of its job, and would seem to end it."""
        is_same_job = routine.notice.job_id == urgent.notice.job_id
        is_for_people = self._channel.kind in PEOPLES_KINDS
        return routine.notice.kind == "success" and is_same_job and not is_for_people

    def _combined(self, state: ClusterState, turn: Turn, budget: Budget) -> Turn:
        """Add all routine deliveries if the first is late, and they would not be sent soon either."""
        has_waited = self._clock.now() - turn.first.created_at >= COMBINE_AFTER
        if self._channel.kind not in PEOPLES_KINDS or turn.is_probe or not has_waited:
            return turn
        lane = state.deliveries.routine(self._channel.name)
        seconds = _CATCH_UP_SECONDS
        has_room = budget.routine_at(len(lane)) <= self._clock.monotonic() + seconds
        if has_room and len(lane) * self._apart_seconds(turn) <= seconds:
            return turn
        if not _is_unsent(turn.first):
            return turn
        others = (it for it in lane if it.id != turn.first.id and _is_unsent(it))
        return turn._replace(deliveries=(turn.first, *others))

    def begin(self, turn: Turn, budget: Budget) -> None:
        now = self._clock.monotonic()
        self._under_way[turn.is_urgent] = turn, now
        budget.begin(now, is_routine=not turn.is_urgent)
        if self._backoff and (turn.is_probe or _is_new_test(turn.first)):
            self._backoff.has_probed = True
            self._probed.add(turn.first.id)
        if opens_incident(turn.first.notice):
            self._resolved.discard(incident_key(turn.first.notice))

    def end(self, turn: Turn, budget: Budget) -> None:
        del self._under_way[turn.is_urgent]
        self._ended_at = self._clock.monotonic()
        budget.end(self._ended_at)
        self._released.discard(turn.first.id)

    def note_success(self, state: ClusterState, turn: Turn) -> None:
        notification = turn.first.notice
        backoff = self._backoff
        if self._channel.kind in INCIDENT_TOOLS and ends_incident(notification):
            self._resolved.add(incident_key(notification))
        if backoff and not backoff.is_requested:
            self._singled_out.add(backoff.turn.first.id)
        self._singled_out.discard(turn.first.id)
        self._probed.clear()
        if notification.kind == "test":
            self._retry_all(state)
        elif backoff and not (backoff.is_requested and backoff.until > self._clock.monotonic()):
            self._backoff = None

    def note_failure(self, turn: Turn, failure: DeliveryError) -> bool:
        """Back off if the whole channel may be affected. Return whether only this delivery is."""
        delivery = turn.first
        wait_seconds = failure.wait_seconds
        is_singled_out = delivery.id in self._singled_out or is_rejected(delivery)
        self._singled_out.discard(delivery.id)
        if failure.reached or (is_singled_out and wait_seconds is None):
            if self._backoff and self._backoff.turn.first.id == delivery.id:
                self._backoff = None
            return True
        if not self._keeps_backoff(turn):
            self._back_off(turn, wait_seconds)
        return False

    def _keeps_backoff(self, turn: Turn) -> bool:
        """Whether it is a test, probe or routine delivery, which must not postpone an alert's retry."""
        if self._backoff is None:
            return False
        is_beside_alert = not turn.is_urgent and self._backoff.turn.is_urgent
        is_extra = turn.is_probe or _is_new_test(turn.first)
        return is_extra or (is_beside_alert and self._is_held(turn.first))

    def _back_off(self, turn: Turn, requested_seconds: float | None) -> None:
        now = self._clock.now()
        ticks = self._clock.monotonic()
        last = self._backoff
        times = last.times + 1 if last and last.turn.is_urgent == turn.is_urgent else 1
        seconds = requested_seconds
        if seconds is None:
            seconds = (next_try(now, times, reached=False) - now).total_seconds()
        else:
            self._throttled_until = ticks + _THROTTLED_SECONDS
        seconds = min(max(seconds, _THROTTLED_APART_SECONDS), LONGEST_DELAY_SECONDS)
        self._backoff = _Backoff(turn, times, now, ticks + seconds, requested_seconds is not None)


def _is_unsent(delivery: Delivery) -> bool:
    """Whether no recipient may have this email yet."""
    return not (delivery.left or delivery.sent_by or delivery.unconfirmed)
