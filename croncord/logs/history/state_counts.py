"""Counts run records by interval and state from the indexes, without reading the records."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import islice, takewhile
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.domain.runs.record import Run
from croncord.logs.history.keys import PAIR, first_id, index_prefix
from croncord.logs.store import Store

_KEYS_AT_ONCE: Final = 500
_FINAL_STATES: Final = tuple(sorted({*RunState} - OPEN_STATES))


async def count_states(
    store: Store,
    unwritten: Mapping[bytes, Run | None],
    edges: Sequence[datetime],
    job_ids: Collection[str] | None,
) -> list[Counter[str]]:
    """Implement `RunHistory.count_states`.

    `unwritten` overrides the disk and must not change during the call.
    """
    bounds = [first_id(edge) for edge in edges]
    counts: list[Counter[str]] = [Counter() for _ in bounds[1:]]
    async for key, run in paced(unwritten.items()):
        is_wanted = run is not None and (job_ids is None or run.job_id in job_ids)
        if run is not None and is_wanted and bounds[0] <= key < bounds[-1]:
            counts[bisect_right(bounds, key) - 1][str(run.state)] += 1
    for table, prefix, state in _index_ranges(job_ids):
        first, end = prefix + bounds[0], prefix + bounds[-1]
        while True:
            await checkpoint()
            keys = _keys(store, table, first, end)
            for key in keys:
                if (run_id := key[len(prefix) :]) not in unwritten:
                    counts[bisect_right(bounds, run_id) - 1][state] += 1
            if len(keys) < _KEYS_AT_ONCE:
                break
            first = keys[-1] + b"\0"
    return counts


def _index_ranges(job_ids: Collection[str] | None) -> Iterator[tuple[str, bytes, str]]:
    """Yield each index and key prefix to count, with the state that it stands for."""
    for state in map(str, _FINAL_STATES):
        suffix = index_prefix(state)
        if job_ids is None:
            yield "state", suffix, state
        else:
            yield from ((PAIR, index_prefix(job_id) + suffix, state) for job_id in job_ids)


def _keys(store: Store, table: str, first: bytes, end: bytes) -> list[bytes]:
    with store.read() as reading:
        keys = (key for key, _ in reading.from_key(table, first))
        return list(islice(takewhile(end.__gt__, keys), _KEYS_AT_ONCE))
