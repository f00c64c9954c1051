"""Judges the four promises from what scripts did, what receivers got, and what users saw.

There is one module for each. None imports the product. A comment that begins with "Exception" marks
each exception of docs/reference/guarantees.md that the simulation reaches.
"""

import math

from tests.simulation.promises.checker import listed, notified, once, rights
from tests.simulation.promises.facts import MINUTE


class Checker:
    def __init__(self, history):
        self._history = history
        self._lateness = listed.Lateness(history)
        self._deadlines = {}
        """Of each violation that may still be mended in time."""

    def deadline(self):
        return min(self._deadlines.values(), default=math.inf)

    def after_look(self, now, look):
        history = self._history
        # Exception: nothing is listed or sent without a quorum. The time counts from its return.
        if look is None:
            self._deadlines = {}
            return []
        owed = list(listed.owed_work(history, look, now))
        wrong = [*listed.wrong_failures(history, look, owed), *self._lateness.unlisted(look, now)]
        limits = dict.fromkeys(wrong, 10 * MINUTE) | dict(
            notified.unheard(history, look, owed, now)
        )
        self._deadlines = {it: self._deadlines.get(it, now + limit) for it, limit in limits.items()}
        return [it for it, deadline in self._deadlines.items() if deadline <= now]

    def after_request(self, exchange):
        return rights.exceeded_by_account(self._history, exchange)

    def at_end(self, now, records):
        yield from once.violations(self._history, {it.run_id: it for it in records}, now)
        yield from rights.exceeded_by_workers(self._history)
