"""The packed entries of an autonomous job."""

import random
import tracemalloc
from datetime import UTC, datetime, timedelta

import pytest

from croncord.domain.delegation import Entry
from croncord.node.autonomous.entries import Entries

START = datetime(2026, 11, 24, 0, 0, 0, 1000, UTC)


def entry(minute, action="started", version=1):
    time = START + timedelta(minutes=minute)
    at = time + timedelta(milliseconds=minute % 7)
    return Entry(time=time, at=at, action=action, job_version=version, business_date=time.date())


def test_entries_behave_like_a_sorted_list():
    rng, packed, plain = random.Random(1), Entries(), {}
    for _ in range(200):
        new = entry(rng.randrange(20), rng.choice(("started", "late")), rng.choice((1, 2)))
        assert packed.has(new.time) == (new.time in plain)
        if new.time in plain:
            packed.remove(plain.pop(new.time))
        else:
            packed.add(plain.setdefault(new.time, new))
        ordered = [plain[it] for it in sorted(plain)]
        later = [it for it in ordered if it.time > new.time]
        assert [*packed] == [*packed.until(new.time), *later] == ordered
        assert [*packed.after(new.time)] == later
        assert packed.oldest_version(new.time, 3) == min([3, *(it.job_version for it in later)])
        starts = (it.time for it in later if it.has_started)
        assert packed.newest_start(new.time) == max(starts, default=None)


@pytest.mark.heavy
def test_three_days_of_entries_take_few_bytes_each():
    packed = Entries()
    tracemalloc.start()
    try:
        for minute in range(4320):
            packed.add(entry(minute))
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < 50 * len(packed)
