"""Slowing down who guesses."""

from datetime import UTC, datetime

import pytest

from croncord.service.auth.throttle import (
    KEYS_MAX,
    Throttle,
    Throttled,
    known_browser_cookie,
    sign_in_throttle_key,
)
from tests.support.manual_clock import ManualClock


@pytest.fixture
def clock():
    return ManualClock(datetime(2026, 11, 24, tzinfo=UTC))


async def test_the_wait_doubles_up_to_five_minutes(clock):
    throttle = Throttle(clock)
    waits = []
    for _ in range(20):
        throttle.attempt("a")
        try:
            throttle.attempt("a")
        except Throttled as refused:
            waits.append(refused.retry_after_seconds)
            await clock.advance(refused.retry_after_seconds)
    assert waits[:4] == [1, 2, 4, 8]
    assert max(waits) == 300


def test_success_forgets_the_failures(clock):
    throttle = Throttle(clock)
    for _ in range(50):
        throttle.attempt("a")
        throttle.succeeded("a")


def test_parallel_attempts_are_counted_before_they_are_checked(clock):
    throttle = Throttle(clock)
    refused = 0
    for _ in range(20):
        try:
            throttle.attempt("a")
        except Throttled:
            refused += 1
    assert refused == 15


def test_a_million_keys_do_not_fill_the_memory(clock):
    throttle = Throttle(clock)
    for n in range(KEYS_MAX + 100):
        throttle.attempt(f"address:{n}")
    assert len(throttle._failures) == KEYS_MAX


def test_failures_count_per_name_and_ip_address_and_per_known_browser():
    key = b"session key"
    mark = known_browser_cookie("ada", key)
    same = [
        sign_in_throttle_key("ada", "2001:db8::1", browser, key)
        for browser in (
            "",
            "x",
            "x.y",
            "\udcff.\udcff",
            mark[:-1],
            mark + "é",
            known_browser_cookie("bob", key),
        )
    ]
    assert set(same) == {sign_in_throttle_key("ada", "2001:db8::ffff:2", "", key)}
    others = {
        sign_in_throttle_key("ada", "2001:db8:0:1::1", "", key).key,
        sign_in_throttle_key("ada", "192.0.2.1", "", key).key,
        sign_in_throttle_key("ada", "192.0.2.2", "", key).key,
        sign_in_throttle_key("ada", "::ffff:192.0.2.1", "", key).key,
        sign_in_throttle_key("ada", "::ffff:192.0.2.2", "", key).key,
        sign_in_throttle_key("bob", "192.0.2.1", "", key).key,
        sign_in_throttle_key("ada", "192.0.2.1", mark, key).key,
        sign_in_throttle_key("ada", "192.0.2.1", known_browser_cookie("ada", key), key).key,
    }
    assert len({same[0].key, *others}) == 9
    assert sign_in_throttle_key("ada", "192.0.2.1", mark, key) == sign_in_throttle_key(
        "ada", "192.0.2.2", mark, key
    )
