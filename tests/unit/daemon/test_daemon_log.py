"""What the daemon says reaches systemd's journal with its priority."""

import io
import json
import logging
import os

import pytest

from croncord.daemon import daemon_log
from croncord.daemon.daemon_log import SIMILAR_MAX, WINDOWS_MAX, LimitedHandler


def connect_journal(monkeypatch):
    """Not a fixture, because `capfd` replaces its file between the setup and the test."""
    found = os.fstat(2)
    monkeypatch.setenv("JOURNAL_STREAM", f"{found.st_dev}:{found.st_ino}")


@pytest.fixture
def said(capfd):
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level

    def echo(form):
        daemon_log.configure_log("debug", form)
        root.debug("one")
        root.warning("two")
        root.error("three", exc_info=ValueError("gone"))
        return capfd.readouterr().err.splitlines()

    yield echo
    root.handlers[:] = handlers
    root.setLevel(level)


def test_each_line_of_the_journal_has_its_priority_and_no_second_time(said, monkeypatch):
    connect_journal(monkeypatch)
    lines = said("text")
    assert lines[:2] == ["<7>DEBUG   root: one", "<4>WARNING root: two"]
    assert lines[2:] == ["<3>ERROR   root: three", "<3>ValueError: gone"]


def test_json_lines_have_it_too(said, monkeypatch):
    connect_journal(monkeypatch)
    priorities = [(line[:3], json.loads(line[3:])["level"]) for line in said("json")]
    assert priorities == [("<7>", "debug"), ("<4>", "warning"), ("<3>", "error")]


def test_elsewhere_lines_begin_with_the_time(said, monkeypatch):
    monkeypatch.setenv("JOURNAL_STREAM", "1:2")  # the journal of who started this
    assert [line[:2] for line in said("text")[:2]] == ["20", "20"]


def test_the_daemon_log_suppresses_repeated_warnings_and_reports_them_when_it_closes(said):
    said("json")
    for _ in range(5):
        logging.getLogger("worker").warning("no member responds")
    entries = [json.loads(line) for line in said("json")[:2]]
    assert [(it["logger"], it["level"], it["message"]) for it in entries] == [
        ("worker", "warning", "no member responds"),
        ("worker", "warning", "suppressed 4 repeat(s) of: no member responds"),
    ]


class LimitedLog:
    def __init__(self):
        self.now, self.stream = 0.0, io.StringIO()
        self.logger = logging.Logger("test")  # noqa: LOG001  # outside the shared hierarchy
        self.logger.addHandler(LimitedHandler(self.stream, lambda: self.now))

    @property
    def lines(self):
        return self.stream.getvalue().splitlines()


def test_alternating_warnings_are_each_written_once_a_minute():
    log = LimitedLog()
    for log.now in range(61):
        for address in "ab":
            log.logger.warning("%s is down", address)
    assert log.lines == [
        "a is down",
        "b is down",
        "suppressed 59 repeat(s) of: a is down",
        "suppressed 59 repeat(s) of: b is down",
        "a is down",
        "b is down",
    ]


def test_lower_levels_and_errors_with_other_causes_are_not_suppressed():
    log = LimitedLog()
    for cause in ("one", "two"):
        log.logger.info("started")
        log.logger.error("failed", exc_info=ValueError(cause))
    assert log.lines[3:] == ["started", "failed", "ValueError: two"]


def test_a_flood_of_different_warnings_is_limited_in_lines_and_in_memory():
    log = LimitedLog()
    for port in range(3 * SIMILAR_MAX):
        log.logger.warning("refused port %d", port)
    log.now = 60
    log.logger.info("later")
    assert log.lines[SIMILAR_MAX:] == ["suppressed 200 message(s) like: refused port 0", "later"]
    for port in range(3 * WINDOWS_MAX):
        log.logger.warning("refused port %d", port)
    assert len(log.logger.handlers[0]._windows) <= WINDOWS_MAX + 2


def test_every_different_denied_request_is_logged():
    log = LimitedLog()
    for number in range(2 * SIMILAR_MAX):
        log.logger.warning("denied: /jobs/%d", number, extra={"address": "10.0.0.1"})
    assert len(log.lines) == 2 * SIMILAR_MAX
