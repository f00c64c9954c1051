import io
import os
import sys

from hypothesis import given
from hypothesis import strategies as st

from croncord.cli import format as fmt
from croncord.cli import output
from croncord.cli.output import Column, print_table
from croncord.cli.progress import Steps
from croncord.client.sse import Event, read_events

COLUMNS = [
    Column("NAME", lambda r: r["name"]),
    Column("SIZE", lambda r: r["size"], align="right"),
    Column("NOTE", lambda r: r["note"], colour=output.state_colour),
]


class Terminal(io.StringIO):
    def isatty(self):
        return True


def become_terminal(monkeypatch):
    """Let standard output be a terminal of 40 columns."""
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "40")
    stream = Terminal()
    monkeypatch.setattr(sys, "stdout", stream)
    return stream


def row(name="a", size="1", note="x"):
    return {"name": name, "size": size, "note": note}


def test_columns_are_aligned_and_nothing_is_cut_or_coloured_in_a_pipe(capsys):
    print_table(COLUMNS, [row("a" * 100, "5", "failed"), row("日本", "1234")], "")
    heading, first, second = capsys.readouterr().out.splitlines()
    assert heading == "NAME" + " " * 98 + "SIZE  NOTE"
    assert first == "a" * 100 + "     5  failed"
    assert second == "日本" + " " * 98 + "1234  x"


def shown_on_terminal(monkeypatch, columns, *rows):
    terminal = become_terminal(monkeypatch)
    monkeypatch.setenv("NO_COLOR", "1")
    print_table(columns, rows, "")
    return terminal.getvalue().splitlines()


def test_name_and_state_stay_whole_and_hidden_columns_are_named(capsys, monkeypatch):
    lines = shown_on_terminal(monkeypatch, COLUMNS, row("a" * 100, "5", "failed"))
    assert [line.split() for line in lines] == [["NAME", "NOTE"], ["a" * 100, "failed"]]
    assert capsys.readouterr().err.startswith("Hidden: SIZE.\nTo see all columns")


def test_blank_columns_are_hidden_first_and_then_those_of_low_priority(capsys, monkeypatch):
    columns = [
        Column("A", str),
        Column("BLANK", lambda _: "-"),
        Column("LOW", str, priority="low"),
        Column("B", str),
        Column("C", str),
        Column("HIGH", str, priority="high"),
    ]
    heading, line = shown_on_terminal(monkeypatch, columns, "x" * 12)
    assert (heading.split(), fmt.width(line)) == (["A", "B", "HIGH"], 40)
    assert capsys.readouterr().err.startswith("Hidden: LOW, C.")


def test_prose_wraps_between_words(capsys, monkeypatch):
    columns = [Column("NAME", lambda _: "backup"), Column("DETAILS", str, wraps=True)]
    assert shown_on_terminal(monkeypatch, columns, "is waiting for the job billing-export-eu") == [
        "NAME    DETAILS",
        "backup  is waiting for the job",
        "        billing-export-eu",
    ]
    assert capsys.readouterr().err == ""


def test_colour_is_for_terminals_whose_user_wants_it(monkeypatch):
    terminal = become_terminal(monkeypatch)
    print_table(COLUMNS, [row(note="failed")], "")
    assert "\x1b[31mfailed\x1b[0m" in terminal.getvalue()
    for name, value in (("NO_COLOR", "1"), ("TERM", "dumb")):
        terminal.truncate(0)
        with monkeypatch.context() as patch:
            patch.setitem(os.environ, name, value)
            print_table(COLUMNS, [row(note="failed")], "")
        assert "\x1b" not in terminal.getvalue()


def test_an_empty_table_says_so_beside_the_data(capsys):
    print_table(COLUMNS, [], "Nothing here.")
    assert capsys.readouterr() == ("", "Nothing here.\n")


def test_progress_is_one_line_on_a_terminal_that_is_gone_in_the_end(monkeypatch):
    stream = Terminal()
    monkeypatch.setattr(sys, "stderr", stream)
    with Steps("applying", 2) as progress:
        progress.step("a\x1b[31m")
        progress.step("b")
    assert "applying 1/2: a\\x1b[31m" in stream.getvalue()
    assert stream.getvalue().endswith("\r\x1b[K")
    assert "\n" not in stream.getvalue()


def test_progress_is_hidden_without_a_terminal(capsys):
    with Steps("applying", 1) as progress:
        progress.step("a")
    assert capsys.readouterr() == ("", "")


async def in_pieces(data, size):
    for start in range(0, len(data), size):
        yield data[start : start + size]


STREAM = (
    b": ping\n\n"
    b'event: output\nid: 15\ndata: {"text":"a"}\n\n'
    b": ping\n\n"
    b"data: two\ndata: lines\n\n"
    b"event: end\nid: 20\ndata:x\n\n"
    b"data: never finished"
)


@given(st.integers(1, len(STREAM)))
async def test_events_are_read_however_the_bytes_are_cut(size):
    assert [event async for event in read_events(in_pieces(STREAM, size))] == [
        Event("output", '{"text":"a"}', "15"),
        Event("message", "two\nlines", ""),
        Event("end", "x", "20"),
    ]
