"""The cache returns a value only for its stamp, and stays within its size."""

import asyncio

from croncord.service.cache import Cache


def test_a_value_is_computed_once_for_each_stamp():
    cache, computed = Cache(), []

    def read(stamp):
        return cache.get("key", stamp, lambda: computed.append(stamp) or stamp * 2, 10)

    assert [read(it) for it in (1, 1, 2, 2, 1)] == [2, 2, 4, 4, 2]
    assert computed == [1, 2, 1]


def test_a_new_stamp_replaces_the_entry():
    cache = Cache()
    cache.put("key", 1, "old", 1000)
    used = cache.bytes_used
    cache.put("key", 2, "new", 1000)
    assert (cache.find("key", 1), cache.find("key", 2), cache.bytes_used) == (None, "new", used)


def test_the_least_recently_used_entries_go_first():
    cache = Cache(100_000)
    for number in range(100):
        cache.get(number, (), lambda: "x" * 10_000, len)
        assert cache.find(0, ())
        assert cache.bytes_used <= 100_000
    assert [it for it in range(100) if cache.find(it, ())] == [0, *range(92, 100)]


def test_entries_that_are_unused_for_a_period_are_dropped():
    cache = Cache()
    for key in ("read", "unused"):
        cache.put(key, (), key, 1000)
    cache.drop_unused()
    assert cache.find("read", ())
    cache.put("new", (), "new", 1000)
    cache.drop_unused()
    assert [cache.find(it, ()) for it in ("read", "unused", "new")] == ["read", None, "new"]
    cache.drop_unused()
    cache.drop_unused()
    assert cache.bytes_used == 0


def test_a_very_large_value_displaces_nothing():
    cache = Cache(100_000)
    cache.put("small", (), "kept", 10)
    cache.put("large", 1, "old", 10)
    assert cache.get("large", 2, lambda: "new", 99_000) == "new"
    assert (cache.find("small", ()), cache.find("large", 1)) == ("kept", None)


async def test_a_value_with_a_lifetime_frees_its_memory_but_not_its_successor():
    cache = Cache()
    for key in ("page", "replaced"):
        cache.put(key, 1, "old", 1000, seconds=1e-9)
    cache.put("replaced", 2, "new", 0)
    while cache.find("page", 1):
        await asyncio.sleep(0)
    assert (cache.find("replaced", 2), cache.bytes_used) == ("new", 400)
