"""Raft connections to host names whose DNS answers are stale, partly dead or missing."""

import itertools
import socket
import threading

import pytest

from croncord.raft.wire.resolve import Resolver
from tests.support.raft_endpoints import End, turn_until
from tests.support.waiting import wait_until

LIVE, DEAD = "127.0.0.1", "127.0.0.2"


@pytest.fixture
def dns(monkeypatch):
    """Host names, each with a function that returns its current addresses."""
    zone = {}

    def look_up(host, port, **_options):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in zone[host]()]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return zone


@pytest.mark.parametrize(
    ("first", "later"),
    [([DEAD], [LIVE]), ([DEAD, LIVE], [DEAD, LIVE])],
    ids=["stale answer", "dead first address"],
)
def test_a_node_is_reached_by_name(dns, first, later):
    answers = itertools.chain([first], itertools.repeat(later))
    dns["a.test"] = lambda: next(answers)
    a, b = End("a"), End("b")
    try:
        b.knows_address("a", f"a.test:{a.port}")
        assert turn_until(lambda: b.connected == {"a"}, a, b)
    finally:
        a.transport.destroy()
        b.transport.destroy()


def test_known_addresses_stay_in_use_while_dns_is_down(dns, monkeypatch):
    monkeypatch.setattr("croncord.raft.wire.resolve.DNS_CACHE_SECONDS", 0)
    resolver, failures = Resolver(), []
    dns["a.test"] = lambda: [LIVE]
    wait_until(lambda: resolver.resolve("a.test:1"))

    def fail():
        failures.append(1)
        raise socket.gaierror

    dns["a.test"] = fail
    while len(failures) < 3:
        assert resolver.resolve("a.test:1") == (socket.AF_INET, (LIVE, 1))


def test_a_lookup_that_hangs_delays_no_other_name(dns):
    released = threading.Event()
    dns.update({"slow.test": lambda: released.wait() and [], "a.test": lambda: [LIVE]})
    resolver = Resolver()
    try:
        assert resolver.resolve("slow.test:1") is None
        wait_until(lambda: resolver.resolve("a.test:1"))
    finally:
        released.set()
