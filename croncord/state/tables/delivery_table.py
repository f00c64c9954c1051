# Replicated state: CONTRIBUTING.md says how to change it.
"""A table of deliveries, indexed by channel and by subject."""

from collections.abc import Hashable, ValuesView
from typing import NamedTuple, TypeVar

from croncord.domain.notifications.incidents import incident_key, is_routine
from croncord.domain.notifications.model import Delivery
from croncord.state.tables.table import Table

K = TypeVar("K", bound=Hashable)


class Lane(NamedTuple):
    """A channel's routine deliveries, or its others."""

    channel: str
    is_routine: bool


class DeliveryTable(Table[Delivery]):
    """Oldest first. A replaced entry must keep its channel, its event and its subject."""

    def __init__(self) -> None:
        super().__init__(Delivery)
        self._lanes: dict[Lane, dict[str, Delivery]] = {}
        self._subjects: dict[tuple[str, str], dict[str, Delivery]] = {}
        self.routine_count = 0

    def __setitem__(self, key: str, value: Delivery) -> None:
        lane = _lane_of(value)
        self.routine_count += lane.is_routine and key not in self
        super().__setitem__(key, value)
        self._lanes.setdefault(lane, {})[key] = self[key]
        if subject := _subject_of(value):
            self._subjects.setdefault(subject, {})[key] = self[key]

    def __delitem__(self, key: str) -> None:
        lane = _lane_of(self[key])
        subject = _subject_of(self[key])
        super().__delitem__(key)
        self.routine_count -= lane.is_routine
        _remove(self._lanes, lane, key)
        if subject:
            _remove(self._subjects, subject, key)

    def channels(self) -> list[str]:
        return sorted({it.channel for it in self._lanes})

    def alerts(self, channel: str) -> ValuesView[Delivery]:
        """Return the channel's deliveries that are not routine."""
        return self._lanes.get(Lane(channel, is_routine=False), {}).values()

    def routine(self, channel: str) -> ValuesView[Delivery]:
        return self._lanes.get(Lane(channel, is_routine=True), {}).values()

    def about(self, channel: str, subject: str) -> ValuesView[Delivery]:
        """Return the deliveries with this `incident_key` whose order matters."""
        return self._subjects.get((channel, subject), {}).values()

    def least_important(self, *, spared: int = 0) -> Delivery:
        """Return the oldest delivery of the longest routine lane, or else of the longest lane.

        A routine lane of up to `spared` deliveries counts like one of alerts.
        """

        def rank(lane: Lane) -> tuple[bool, int, Lane]:
            length = len(self._lanes[lane])
            return lane.is_routine and length > spared, length, lane

        return next(iter(self._lanes[max(self._lanes, key=rank)].values()))


def _lane_of(delivery: Delivery) -> Lane:
    return Lane(delivery.channel, is_routine(delivery.notice))


def _subject_of(delivery: Delivery) -> tuple[str, str] | None:
    if is_routine(delivery.notice) and delivery.notice.kind != "success":
        return None
    return delivery.channel, incident_key(delivery.notice)


def _remove(index: dict[K, dict[str, Delivery]], group: K, key: str) -> None:
    del index[group][key]
    if not index[group]:
        del index[group]
