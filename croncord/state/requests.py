"""Request deduplication, which makes repeated proposals idempotent.

A proposer repeats a possibly lost command with the same ID, so the Raft log may contain it twice.
Only the first is applied, and the second gets its outcome. Both maps are part of the replicated
state (every node evicts the same IDs at the same entry) and of every snapshot.
"""

from collections import deque
from collections.abc import Iterable

REQUESTS_KEPT = 65_536
"""Far more than can be applied between a command and its last retry."""
OUTCOMES_KEPT = 4096
OUTCOME_BYTES_KEPT = 8 * 1024 * 1024
"""Outcomes are evicted sooner than IDs. A later retry still changes nothing."""

_MARK = b"\xffk"
_STEM_BYTES = 10


def with_content(request_id: bytes, digest: bytes) -> bytes:
    """Return a variant of an ID that also identifies the request's content.

    All variants of an ID begin with the same stem, by which `AppliedRequests.variant_of` finds them.
    """
    return (_stem(request_id) + digest)[: len(request_id)]


def _stem(request_id: bytes) -> bytes:
    return (_MARK + request_id)[:_STEM_BYTES]


class AppliedRequests:
    """The newest request ids that were applied, oldest first, and the newest outcomes."""

    def __init__(
        self, request_ids: Iterable[bytes] = (), outcomes: Iterable[tuple[bytes, bytes]] = ()
    ) -> None:
        self._applied: dict[bytes, None] = dict.fromkeys(request_ids)
        self._outcomes: dict[bytes, bytes] = dict(outcomes)
        self._outcome_bytes = sum(map(len, self._outcomes.values()))
        # Finding a dict's first key is slow after many deletions from the front.
        self._applied_in_order = deque(self._applied)
        self._outcomes_in_order = deque(self._outcomes)
        self._variants = {it[:_STEM_BYTES]: it for it in self._applied if it.startswith(_MARK)}

    def note(self, request_id: bytes) -> bool:
        """Record an ID. Return False if it was already applied."""
        if request_id in self._applied:
            return False
        self._applied[request_id] = None
        self._applied_in_order.append(request_id)
        if request_id.startswith(_MARK):
            self._variants[request_id[:_STEM_BYTES]] = request_id
        if len(self._applied) > REQUESTS_KEPT:
            oldest = self._applied_in_order.popleft()
            del self._applied[oldest]
            if self._variants.get(oldest[:_STEM_BYTES]) == oldest:
                del self._variants[oldest[:_STEM_BYTES]]
        return True

    def variant_of(self, request_id: bytes) -> bytes | None:
        """Return the ID if it was applied, else its newest applied variant; see `with_content`."""
        return request_id if request_id in self._applied else self._variants.get(_stem(request_id))

    def remember(self, request_id: bytes, outcome: bytes) -> None:
        """Store the outcome of the request that was just recorded, evicting the oldest ones."""
        self._outcomes[request_id] = outcome
        self._outcomes_in_order.append(request_id)
        self._outcome_bytes += len(outcome)
        while len(self._outcomes) > OUTCOMES_KEPT or self._outcome_bytes > OUTCOME_BYTES_KEPT:
            oldest = self._outcomes_in_order.popleft()
            self._outcome_bytes -= len(self._outcomes.pop(oldest))

    def outcome(self, request_id: bytes) -> bytes | None:
        """Return a request's outcome, or None if it is no longer stored."""
        return self._outcomes.get(request_id)

    def copy(self) -> list[bytes]:
        """Return all ids, oldest first."""
        return list(self._applied)

    def copy_outcomes(self) -> list[tuple[bytes, bytes]]:
        """Return ids and outcomes, oldest first."""
        return list(self._outcomes.items())

    def is_new(self, request_id: bytes) -> bool:
        """Check that an ID is not among the recorded ones."""
        return request_id not in self._applied
