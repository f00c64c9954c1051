import random
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.protocol.ports import LogChunk
from croncord.web.pages.runs import log_lines
from croncord.web.pages.runs.log_lines import LINE_BYTES_MAX, Line, OutputLines

HEADER = 8


def frames(parts):
    """Lay out (stream, data) as the store's frames do."""
    offset, laid = 0, []
    for stream, data in parts:
        end = offset + HEADER + len(data)
        laid.append((stream, data, offset, end))
        offset = end
    return laid


def chunks(laid, start, rng):
    """Read from an offset, with neighbours of one stream grouped as it happens."""
    group = None
    for stream, data, offset, end in laid:
        if offset < start:
            continue
        if group and group[0] == stream and rng.random() < 0.7:
            group = (stream, group[1] + data, group[2], end)
        else:
            if group:
                yield LogChunk(*group, 0)
            group = (stream, data, offset, end)
    if group:
        yield LogChunk(*group, 0)


def drain(reader, chunk, size=500):
    reader.feed(chunk)
    lines = []
    while taken := reader.take(size):
        lines += taken
    return [bare(line) for line in lines]


def bare(line):
    """Return the line's HTML without its number."""
    return line._replace(number=0).html()


def rest(reader):
    return [line.html() for line in reader.unfinished()]


def of_stream(lines, stream):
    marks = {"stderr": 'class="e"', "system": 'class="y"'}
    mark = marks.get(stream)
    return [line for line in lines if (mark in line if mark else "<span" not in line)]


parts = st.lists(
    st.tuples(
        st.sampled_from(["stdout", "stderr", "system"]), st.text("ab\n", min_size=1, max_size=9)
    ),
    min_size=1,
    max_size=20,
)


@pytest.mark.heavy
@given(parts, st.integers(0, 2**32))
def test_a_reader_that_stops_anywhere_and_resumes_loses_and_repeats_nothing(parts, seed):
    rng = random.Random(seed)
    laid = frames([(stream, data.encode()) for stream, data in parts])
    whole = []
    reader = OutputLines()
    for frame in laid:
        whole += drain(reader, LogChunk(*frame, 0))

    got, place, breaks = [], "0", 0
    while True:
        reader, broken = OutputLines(place), False
        for chunk in chunks(laid, reader.offset, rng):
            reader.feed(chunk)
            while taken := reader.take(2):
                got += [bare(line) for line in taken]
                if breaks < 20 and rng.random() < 0.2:
                    broken = True
                    break
            if broken or (breaks < 20 and rng.random() < 0.2):
                broken = True
                break
        if not broken:
            break
        breaks, place = breaks + 1, reader.place
    for stream in ("stdout", "stderr", "system"):
        assert of_stream(got, stream) == of_stream(whole, stream)


def test_streams_are_distinguished_and_escaped():
    reader = OutputLines()
    assert drain(reader, LogChunk("stdout", b"a<b\n", 0, 12, 0)) == ["a&lt;b\n"]
    assert drain(reader, LogChunk("stderr", b"oh\n", 12, 23, 0)) == ['<span class="e">oh\n</span>']
    assert drain(reader, LogChunk("system", b"[cut]\n", 23, 37, 0)) == [
        '<span class="y">[cut]\n</span>'
    ]
    assert reader.place == "37-n2"


def test_an_unfinished_line_is_shown_and_then_finished():
    reader = OutputLines()
    assert drain(reader, LogChunk("stdout", b"Proceed? ", 0, 17, 0)) == []
    assert rest(reader) == ["Proceed? \n"]
    assert reader.offset == 0
    assert drain(reader, LogChunk("stdout", b"yes\n", 17, 29, 0)) == ["Proceed? yes\n"]
    assert rest(reader) == []


def test_a_line_without_end_is_cut_so_that_it_cannot_fill_the_memory():
    reader = OutputLines()
    lines = drain(reader, LogChunk("stdout", b"x" * (3 * LINE_BYTES_MAX + 5), 0, 99_999, 0))
    assert [len(line) for line in lines] == [LINE_BYTES_MAX + 1] * 3
    assert rest(reader) == ["xxxxx\n"]


def read(parts, reader=None):
    """Return the text of the complete lines in (stream, data) parts."""
    reader, lines = reader or OutputLines(), []
    for frame in frames(parts):
        if frame[2] >= reader.offset:
            reader.feed(chunk_of(*frame))
            lines += reader.take(10**6)
    return [line.text for line in lines]


def in_pieces(data, size):
    return [("stdout", data[at : at + size]) for at in range(0, len(data), size)]


BARS = {
    "tqdm": lambda n: f"\r{n:6}|{'█' * (n % 30):30}|",
    "rsync": lambda n: f"{n:6} 1.2MB/s\r",
    "erased": lambda n: f"\x1b[2K\x1b[1G\x1b[32m{n:6}\x1b[0m {'━' * (30 - n % 30)}",
    "backspace": lambda n: "\b" * 6 + f"{n:6}",
}


@pytest.mark.full
@pytest.mark.parametrize("updates", [3000, pytest.param(100_000, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("bar", BARS.values(), ids=BARS)
def test_progress_bar_is_one_row(bar, updates):
    data = "".join(map(bar, range(updates + 1))).encode()
    reader = OutputLines()
    assert read(in_pieces(data, 1001), reader) == []
    (row,) = reader.unfinished()
    assert len(row.data) < LINE_BYTES_MAX
    last = Line(0, "stdout", bar(updates).encode()).text
    assert row.text == last
    assert read(in_pieces(data + b"\nend\n", 65_000)) == [last, "end"]


def test_progress_bar_is_one_row_however_much_the_other_stream_prints():
    parts = [("stderr", b"\r10%"), *[("stdout", b"x\n")] * 5000, ("stderr", b"\r99%\n")]
    assert read(parts) == ["x"] * 5000 + ["99%"]


def test_resumed_reader_does_not_show_earlier_states_of_a_progress_bar():
    laid = frames([("stderr", b"\r%d%%" % n) for n in range(10, 15)])
    first = OutputLines()
    for frame in laid[:3]:
        drain(first, LogChunk(*frame, 0))
    again, shown = OutputLines(first.place), []
    for frame in laid:
        drain(again, LogChunk(*frame, 0))
        if not again.is_repeating:
            shown += [line.text for line in again.unfinished()]
    assert shown == ["12%", "13%", "14%"]


@pytest.mark.parametrize("unit", ["█", "🙂", "\x1b[31m█\x1b[0m", "\x1b]8;;http://x\x1b\\█"])
def test_long_line_is_split_between_characters_and_escape_sequences(unit):
    for indent in range(len(unit.encode())):
        data = b" " * indent + unit.encode() * (LINE_BYTES_MAX // len(unit.encode()) + 5)
        rows = read(in_pieces(data + b"\n", 4095))
        assert len(rows) == 2
        assert "".join(rows) == Line(0, "stdout", data).text


def test_unfinished_line_shows_no_part_of_a_character_or_escape_sequence():
    data = "█\x1b[38;5;9m🙂".encode()
    for size in range(1, len(data)):
        reader = OutputLines()
        read([("stdout", data[:size])], reader)
        assert reader.unfinished()[0].text in {"", "█"}


def chunk_of(stream, data, offset, end):
    if stream in ("gap", "preview"):
        return LogChunk("system", data, offset, end, 0, stream == "gap", stream == "preview")
    return LogChunk(stream, data, offset, end, 0)


def test_a_gap_ends_the_open_lines_and_drops_the_characters_that_it_cuts():
    block = "█".encode()
    parts = [("stdout", b"a" + block[:1]), ("stderr", b"e"), ("gap", b"\n[9]\n")]
    parts += [("stdout", block[2:] + b"b\n"), ("stderr", b"f\n")]
    assert read(parts) == ["a", "e", "[9]", "b", "f"]


@pytest.mark.parametrize("seed", range(40))
def test_rows_and_numbers_do_not_depend_on_resuming_or_skipping(seed, monkeypatch):
    monkeypatch.setattr(log_lines, "LINE_BYTES_MAX", 8)
    rng, parts = random.Random(seed), []
    for kind in rng.choices(
        ["stdout", "stderr", "gap", "preview", "system"], [8, 3, 1, 1, 1], k=40
    ):
        printed = "".join(rng.choices("abc\n", k=rng.randrange(1, 20))).encode()
        parts.append((kind, printed if kind.startswith("std") else b"[x]\n"))
    laid = [chunk_of(*it) for it in frames(parts)]

    def rows(reader, *, skips=False):
        for chunk in (it for it in laid if it.offset >= start):
            reader.feed(chunk)
            if skips:
                reader.skip(lambda _: True)
            while taken := reader.take(1):
                yield taken[0]

    def shown(line):
        return line.number, line.shows_number, line.stream, line.data

    start, whole, skipping = 0, OutputLines(), OutputLines()
    expected = list(rows(whole))
    assert {(*shown(it), it.row) for it in rows(skipping, skips=True)} <= {
        (*shown(it), it.row) for it in expected
    }
    assert (skipping.place, skipping.rows) == (whole.place, whole.rows)
    place = "0"
    for line in expected:
        reader = OutputLines(place)
        start = reader.offset
        assert shown(next(rows(reader))) == shown(line)
        place = reader.place


@pytest.mark.full
@pytest.mark.heavy
@given(
    st.lists(st.sampled_from(["abcdefghi", "█", "\r", "\b", "\x1b[1m", "\n"]), min_size=30),
    st.integers(1, 9),
    st.integers(0, 2**32),
)
def test_rows_do_not_depend_on_chunks_or_on_resuming(units, size, seed):
    data, rng = "".join(units).encode() + b"\n", random.Random(seed)
    laid, rows, place = frames(in_pieces(data, size)), [], "0"
    with mock.patch.object(log_lines, "LINE_BYTES_MAX", 40):
        expected = read([("stdout", data)])
        for _ in expected:
            reader = OutputLines(place)
            for chunk in chunks(laid, reader.offset, rng):
                reader.feed(chunk)
                if taken := reader.take(1):
                    rows.append(taken[0].text)
                    break
            place = reader.place
    assert rows == expected


@pytest.mark.parametrize("place", ["", "x", "-1", "5;drop", "12-z4", "9" * 40])
def test_a_missing_position_means_the_beginning(place):
    assert OutputLines(place).offset == 0


def test_line_numbers_continue_at_a_position_and_are_not_guessed_in_the_middle():
    reader = OutputLines()
    reader.feed(LogChunk("stdout", b"one\ntwo\nthree\n", 0, 22, 0))
    assert [line.number for line in reader.take(2)] == [1, 2]
    again = OutputLines(reader.place)
    again.feed(LogChunk("stdout", b"one\ntwo\nthree\n", 0, 22, 0))
    assert [(line.number, line.text) for line in again.take(9)] == [(3, "three")]
    middle = OutputLines("22")
    middle.feed(LogChunk("stdout", b"four\n", 22, 35, 0))
    (line,) = middle.take(9)
    assert (line.number, line.html()) == (0, "four\n")


@pytest.mark.parametrize(
    ("text", "progress"),
    [
        ("::progress 40", 40),
        ("::progress 99.5%", 99),
        ("40%", 40),
        ("  7 % ", 7),
        ("\x1b[32m55%\x1b[0m", 55),
        ("10%\r20%\r30%", 30),
        ("250%", 100),
        ("40% of the disk", None),
        ("progress 40", None),
        ("::progress", None),
        ("%", None),
        ("٤٠%", None),
    ],
)
def test_a_line_that_is_only_a_percentage_is_progress(text, progress):
    assert Line(1, "stdout", text.encode()).progress == progress


def test_lines_of_the_same_moment_show_their_time_once():
    reader = OutputLines()
    told = []
    for data, after, milliseconds in ((b"one\ntwo\nthr", 0, 1240), (b"ee\n", 11, 3_723_400)):
        reader.feed(LogChunk("stdout", data, after, after + len(data), milliseconds))
        told += reader.take(500)
    assert [line.after for line in told] == ["0:01.2", "", "1:02:03.4"]
    assert "data-after=0:01.2" in told[0].html()
    assert "data-after" not in told[1].html()
