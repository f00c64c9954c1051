"""What a script may tell about itself, and that everything else is only output."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.domain.runs.annotations import NAMES_MAX, MessageReader
from croncord.domain.runs.record import Messages
from croncord.text.script_outputs import LINE_BYTES_MAX, NOTICES_MAX, REJECTED_MAX, UNNAMED


def told(*pieces: bytes, stream=1) -> Messages:
    reader = MessageReader()
    for piece in pieces:
        reader.feed(stream, piece)
    return reader.end()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (b"::progress 40\n", Messages(progress=40)),
        (b"::progress 12.5%\r\n", Messages(progress=12.5)),
        (b"::progress 10\n::progress 90", Messages(progress=90)),
        (b"::metric rows=1200\n", Messages(metrics={"rows": 1200})),
        (b"::metric rows=1\n::metric rows=2\n", Messages(metrics={"rows": 2})),
        (b"::notice two  words\x1b[0m\n", Messages(notices=("two  words [0m",))),
        (b"::output file=/srv/a=b\n", Messages(outputs={"file": "/srv/a=b"})),
        (b"::output empty=\n", Messages(outputs={"empty": ""})),
        ("::notice grüß\n".encode(), Messages(notices=("grüß",))),
        (b"::notice \xff\n", Messages(notices=("\ufffd",))),
    ],
)
def test_a_message_is_understood(text, expected):
    assert told(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"::\n",
        b"::progress\n",
        b"::progress 101\n",
        b"::progress nan\n",
        b"::progress -1\n",
        b"::metric rows\n",
        b"::metric rows=many\n",
        b"::metric =1\n",
        b"::metric rows=inf\n",
        b"::notice\n",
        b"::notice  \n",
        b"::outputs x=1\n",
        b"::error file=x::y\n",
        b"::Progress 4\n",
        b" : :progress 4\n",
        b"+ echo ::progress 4\n",
        b"x::progress 4\n",
        b":progress 4\n",
        b"::notice " + b"x" * LINE_BYTES_MAX + b"\n",
    ],
)
def test_anything_else_is_only_output(text):
    assert told(text) == Messages()


@pytest.mark.parametrize(
    ("text", "name", "cause"),
    [
        (b"x", "x", "no '='"),
        (b"dump-file=c", "dump-file", "letters, digits and underscores"),
        (b"1x=c", "1x", "no leading digit"),
        (b"=c", UNNAMED, "a name has"),
        (b"a\x1bb=c", "a b", "a name has"),
        (b"n" * 9000 + b"=c", "n" * 80, "no '='"),
        (b"x=a\0b", "x", "zero byte"),
        (b"x=a\xffb", "x", "invalid UTF-8"),
        (b"x=" + b"y" * 1025, "x", "longer than 1024 characters"),
        (b"x=" + b"y" * 200_000, "x", "longer than 1024 characters"),
        (("x=" + "\U0001f600" * 1023).encode(), "x", "longer than 4096 bytes"),
    ],
    ids=range(11),
)
def test_a_rejected_output_is_named_with_its_cause(text, name, cause):
    line = b"::output " + text + b"\n"
    for pieces in ([line], [line[at : at + 1000] for at in range(0, len(line), 1000)]):
        found = told(*pieces)
        assert (found.outputs, list(found.rejected_outputs)) == ({}, [name])
        assert cause in found.rejected_outputs[name]


def test_the_last_line_for_an_output_counts_even_if_it_is_rejected():
    valid, invalid = b"::output x=1\n", b"::output x=" + b"y" * 2000 + b"\n"
    assert told(invalid, valid) == Messages(outputs={"x": "1"})
    assert told(valid, invalid).outputs == {}


@pytest.mark.parametrize(
    "indent", ["", " ", "\t  ", "\ufeff", "\r", " " * 2 * LINE_BYTES_MAX], ids=range(6)
)
@pytest.mark.parametrize(("space", "end"), [(" ", "\n"), ("\t", " \r\n")])
def test_commands_can_be_indented_and_end_with_crlf(indent, space, end):
    commands = {"item": "a", "output": "x=1", "warning": "w", "progress": "4"}
    text = "".join(f"{indent}::{word}{space}{it}{end}" for word, it in commands.items()).encode()
    expected = Messages(items=("a",), outputs={"x": "1"}, warnings=("w",), progress=4)
    assert told(text) == told(*(text[at : at + 1] for at in range(len(text)))) == expected


@pytest.mark.parametrize(
    ("text", "items", "error"),
    [
        ("::item \ufeffnorth\r\n::item south\r\n", ("north", "south"), ""),
        ("::item north\n::item south\n::item \n::item\r\n", ("north", "south"), ""),
        ("::item north\n::item \n::item south\n", (), "item 2 is empty"),
        ("::item \n", (), "item 1 is empty"),
        ("::item \ufeff\r\n", (), "item 1 is empty"),
        ("::item::north\n", (), "item 1 must be written as `::item VALUE`"),
        ("::item north\n::item=south\n", (), "item 2 must be written as `::item VALUE`"),
        ("::ITEM north\n", (), "item 1 must be written as `::item VALUE`"),
    ],
)
def test_item_lines_give_the_intended_list_or_an_error(text, items, error):
    assert told(text.encode()) == Messages(items=items, items_error=error)


def test_output_from_a_file_loses_its_byte_order_mark():
    assert told("::output x=\ufeff7\r\n".encode()).outputs == {"x": "7"}


def test_overlong_warning_is_cut():
    assert told(b"::warning " + b"x" * 2 * LINE_BYTES_MAX).warnings == ("x" * 500,)


def test_two_streams_do_not_mix():
    reader = MessageReader()
    reader.feed(1, b"::prog")
    reader.feed(2, b"::notice from stderr\n")
    reader.feed(1, b"ress 7\n")
    assert reader.end() == Messages(progress=7, notices=("from stderr",))


def test_a_run_cannot_make_its_record_large():
    lines = b"".join(
        b"::metric m%d=1\n::output o%d=x\n::notice n%d\n" % (n, n, n) for n in range(500)
    )
    found = told(lines)
    assert (len(found.metrics), len(found.outputs)) == (NAMES_MAX, NAMES_MAX)
    assert len(found.rejected_outputs) == REJECTED_MAX + 1
    assert found.rejected_outputs[UNNAMED] == "the run has more than 50 outputs"
    assert found.notices == tuple(f"n{n}" for n in range(500 - NOTICES_MAX, 500))
    assert told(lines + b"::metric m0=2\n").metrics["m0"] == 2, "known names still change"


def test_a_line_without_end_costs_no_memory():
    reader = MessageReader()
    for _ in range(100):
        reader.feed(1, b"::notice " + b"x" * 60_000)
    assert len(reader._lines._partial[1]) == LINE_BYTES_MAX + 1
    reader.feed(1, b"\n::progress 3\n")
    assert reader.end() == Messages(progress=3)


LINES = st.lists(
    st.sampled_from(
        [b"::progress 5", b"::progress 6", b"::notice a", b"x", b":", b"::", b"", b"a::notice b"]
    ),
    max_size=12,
)


@pytest.mark.heavy
@given(lines=LINES, cuts=st.lists(st.integers(0, 150), max_size=8))
def test_it_does_not_matter_how_the_output_is_cut_into_pieces(lines, cuts):
    text = b"\n".join(lines)
    edges = [0, *sorted(min(cut, len(text)) for cut in cuts), len(text)]
    pieces = [text[a:b] for a, b in itertools.pairwise(edges)]
    expected = Messages()
    for line in lines:
        if line.startswith(b"::p"):
            expected = Messages(progress=float(line[-1:]), notices=expected.notices)
        elif line == b"::notice a":
            expected = Messages(progress=expected.progress, notices=(*expected.notices, "a"))
    assert told(*pieces) == expected
