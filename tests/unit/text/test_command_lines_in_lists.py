"""The one line that a list shows of a run's log is never a `::` command."""

import pytest

from croncord.text.error_line import LogLine, choose_error, last_line


@pytest.mark.parametrize(
    ("log", "line"),
    [
        ("synced\n::metric records=461\n::progress 100\n", "synced"),
        ("synced\n  ::output day=monday\n::item\n::notice a\n::warning b", "synced"),
        ("::metric records=461", ""),
        ("::1 localhost", "::1 localhost"),
        ("::error no disk\n::metric free=0", "::error no disk"),
        ("wrote ::metric a=1", "wrote ::metric a=1"),
    ],
)
def test_commands_are_left_out(log, line):
    assert last_line(log) == line
    assert choose_error([LogLine(it) for it in log.split("\n")]) == line
