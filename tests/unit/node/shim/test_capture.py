"""The capture stores what was printed, within its limit, and no failure in it escapes."""

import contextlib
import os
import random
import resource
import signal

import pytest

from croncord.node.shim import rundir
from croncord.node.shim.log_capture import Capture
from croncord.node.shim.log_search import LogSearch
from croncord.node.shim.output_record import OutputRecorder
from croncord.node.shim.secret_masking import Mask
from croncord.node.shim.spool_writer import SpoolWriter
from croncord.node.shim.tail import Tail
from croncord.protocol.log_frames import (
    END,
    PAYLOAD_BYTES_MAX,
    STDERR,
    STDOUT,
    decode_frames,
    encode_frame,
    gap_bytes,
)
from croncord.text.cuts import without_sequences
from tests.plugins.selection import sweep
from tests.support import printed_output as printed
from tests.support.log_samples import text_of

DISK = b"node n1 could not write to its disk"
TEXTS = {"failure": ["Fatal error"], "warning": ["vanished"]}


@pytest.fixture
def spool(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    descriptor = os.open(tmp_path / "spool", os.O_CREAT | os.O_RDWR | os.O_APPEND)
    yield descriptor
    os.close(descriptor)


def order(limit=1000, on_limit="truncate", **fields):
    return {
        "log_bytes": limit,
        "on_limit": on_limit,
        "environment": {"CRONCORD_NODE": "n1"},
    } | fields


def frames_of(spool):
    frames, consumed = decode_frames(os.pread(spool, os.fstat(spool).st_size, 0))
    assert consumed == os.fstat(spool).st_size
    return frames


def output(frames, stream):
    return b"".join(frame.payload for frame in frames if frame.stream == stream)


def end(capture):
    fields = capture.finish()
    capture.end(b"{}")
    return fields


@contextlib.contextmanager
def file_size_limit(size):
    old = resource.getrlimit(resource.RLIMIT_FSIZE)
    was = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, old[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, old)
        signal.signal(signal.SIGXFSZ, was)


MASKS = {
    "none": ((), {}),
    "password": ((printed.PASSWORD,), {}),
    "token": ((printed.TOKEN,), {}),
    "key": ((printed.KEY,), {}),
    "host": ((), printed.HOST_VARIABLES),
    "all": ((printed.PASSWORD, printed.TOKEN, printed.KEY), printed.HOST_VARIABLES),
}


def reads(rng, data):
    """Split data as a pipe might, often into reads of the full size."""
    sizes = rng.choice([[PAYLOAD_BYTES_MAX + 1], [4096], [1, 2, 7, 300, 5000, PAYLOAD_BYTES_MAX]])
    at = 0
    while at < len(data):
        yield data[at : (at := at + rng.choice(sizes))]


@pytest.mark.heavy
@pytest.mark.parametrize("on_limit", ["truncate", "kill"])
@pytest.mark.parametrize("mask", MASKS)
@pytest.mark.parametrize("block", sweep(range(10), in_gate=1))
def test_any_output_in_any_reads_gives_the_reference_log(spool, mask, on_limit, block):
    for seed in range(10 * block, 10 * block + 10):
        os.ftruncate(spool, 0)
        check_against_reference(spool, random.Random(f"{mask}{on_limit}{seed}"), mask, on_limit)


def check_against_reference(spool, rng, mask, on_limit):
    secrets, host = MASKS[mask]
    streams = rng.choice([[STDOUT], [STDERR], [STDOUT, STDERR]])
    said = rng.sample(["Fatal error", "vanished", "Fatal  error"], rng.randrange(3))
    size = rng.choice([0, 900, 40_000, 300_000])
    whole = {it: printed.varied(rng, size, [*secrets, *host.values()], said) for it in streams}
    total = sum(len(it.masked) for it in whole.values())
    limit = max(1024, rng.choice([1024, total // 3, total - 1, total, total * 3 // 2, 2**24]))
    texts = rng.choice([{}, TEXTS])

    capture = Capture(spool, order(limit, on_limit, log_texts=texts), secrets, host)
    pipes = {stream: list(reads(rng, it.raw))[::-1] for stream, it in whole.items()}
    while readable := [stream for stream, left in pipes.items() if left]:
        stream = rng.choice(readable)
        capture.take(stream, pipes[stream].pop())
    fields = end(capture)

    frames = frames_of(spool)
    assert frames[-1].stream == END
    assert fields.keys() <= {"found_lines"}, fields
    assert capture.is_over_limit == (total > limit)
    plain = b"\n".join(without_sequences(it.masked) for it in whole.values())
    found = {kind for kind, (text,) in texts.items() if text.encode() in plain}
    assert fields.get("found_lines", {}).keys() == found
    if len(streams) == 1:
        assert text_of(frames) == printed.stored_text(whole[streams[0]].masked, limit, on_limit)
    gaps = [at for at, frame in enumerate(frames) if frame.is_gap]
    assert len(gaps) == (total > limit)
    cut = gaps[0] if gaps else len(frames)
    for stream, (_, masked) in whole.items():
        assert masked.startswith(output(frames[:cut], stream))
        assert masked.endswith(output(frames[cut:], stream))
    stored = sum(len(it.payload) for it in frames if it.is_output)
    assert (stored + sum(map(gap_bytes, frames)), stored <= limit) == (total, True)


def test_a_full_read_after_a_possible_secret_is_stored(spool):
    capture = Capture(spool, order(2**24), [printed.PASSWORD])
    for data in (b"rows", b"1" * PAYLOAD_BYTES_MAX):
        capture.take(STDOUT, data)
    capture.note(b"n" * (PAYLOAD_BYTES_MAX + 1))
    assert end(capture) == {}
    assert text_of(frames_of(spool)) == b"rows" + b"1" * PAYLOAD_BYTES_MAX


def test_both_streams_are_cut_between_their_lines(spool):
    capture = Capture(spool, order(1024))
    for number in range(500):  # each read ends within a line
        for stream in (STDOUT, STDERR):
            capture.take(stream, b"EUR\npay %d " % number if number else b"pay 0 ")
            if number % 3 == stream:
                capture.take(stream, b"EUR\npay ")
    end(capture)
    frames = frames_of(spool)
    (cut,) = (at for at, frame in enumerate(frames) if frame.is_gap)
    assert all(output(frames[cut:], it).startswith(b"pay ") for it in (STDOUT, STDERR))


def test_what_the_disk_rejects_is_marked_where_it_is_missing(spool):
    capture = Capture(spool, order())
    with file_size_limit(20):
        for stream, data in ((STDOUT, b"before"), (STDOUT, b"x" * 50), (STDERR, b"y" * 7)):
            capture.take(stream, data)
    assert os.fstat(spool).st_size == 8 + len("before"), "a half-written frame is taken back"
    capture.take(STDOUT, b"after")
    end(capture)
    marker = b"[57 bytes of output are left out here: %b]\n" % DISK
    assert text_of(frames_of(spool)) == b"before\n" + marker + b"after"


def test_a_full_disk_gives_one_marker_and_the_log_goes_on_with_a_whole_line(spool):
    capture = Capture(spool, order(2**20))
    with file_size_limit(500):
        for _ in range(5):
            capture.take(STDOUT, b"line\n" * 200 + b"half")
    capture.take(STDOUT, b" a line\nnext\n")
    end(capture)
    marker = b"[5028 bytes of output are left out here: %b]\n" % DISK
    assert text_of(frames_of(spool)) == marker + b"next\n"


def test_a_marker_that_the_disk_rejects_is_left_to_the_daemon(spool):
    capture = Capture(spool, order())
    with file_size_limit(40):
        capture.take(STDOUT, b"x" * 50)
        fields = end(capture)
    assert (
        fields["unwritten_marker"].encode()
        == b"[50 bytes of output are left out here: %b]\n" % DISK
    )
    assert frames_of(spool) == []


def test_a_full_disk_leaves_no_unmarked_hole_in_the_tail(spool):
    capture = Capture(spool, order(1024))
    capture.take(STDOUT, b"head\n" * 103 + b"lost\n")
    with file_size_limit(1):
        capture.take(STDOUT, b"rejected\nhalf of a")
    capture.take(STDOUT, b" line\nlast\n")
    end(capture)
    marker = b"[29 bytes of output are left out here: %b]\n" % DISK
    assert text_of(frames_of(spool)) == b"head\n" * 103 + marker + b"last\n"


def test_a_tail_needs_no_more_room_than_twice_its_size_and_a_piece(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tail = Tail(1000)
    for number in range(500):
        tail.push(STDOUT, b"%03d" % number * 20, 0, is_mid_line=True)
    assert sum(os.fstat(it).st_size for it in tail._files) < 2 * 1200
    dropped, frames = tail.cut(100)
    assert (dropped, output(frames, STDOUT)[-3:]) == (500 * 60 - 1000, b"499")
    assert list(tmp_path.iterdir()) == []


def test_a_directory_that_is_gone_costs_the_tail_and_nothing_else(tmp_path, monkeypatch, spool):
    place = tmp_path / "place"
    place.mkdir()
    monkeypatch.chdir(place)
    place.rmdir()
    capture = Capture(spool, order(8))
    capture.take(STDOUT, b"abc\nefghij")
    end(capture)
    assert text_of(frames_of(spool)) == b"abc\n[6 bytes of output are left out here: %b]\n" % DISK


def test_held_back_output_is_previewed(spool, monkeypatch):
    now = 50.0
    monkeypatch.setattr("time.monotonic", lambda: now)
    capture = Capture(spool, order(24))
    for number in range(100):
        capture.take(STDOUT, b"%03d\n" % number)
        now += 0.1
        capture.glimpse()
    previews = [frame.payload for frame in frames_of(spool) if frame.is_preview]
    assert (len(previews), previews[-1][-5:]) == (10, b"\n092\n")


def test_commands_survive_a_log_limit_that_is_reached_after_an_early_takeover(spool):
    size = os.write(spool, encode_frame(STDOUT, b"::item a\n", 0))
    capture = Capture(spool, order(200))
    capture.go_on(
        {"capture_started": 0, "spool_size": size, "room": 91, "missing": 0, "open_lines": 0}
    )
    capture.take(STDOUT, b"::item b\n")
    capture.take(STDOUT, b"x" * 200 + b"\n::item c\n::warning late\n" + b"y\n" * 200)
    end(capture)
    record = rundir.read_json(".", rundir.OUTPUTS)
    assert (record["items"], record["warnings"]) == (["a", "b", "c"], ["late"])


def fail(*_arguments, **_options):
    raise ValueError(printed.PASSWORD)


def capture_with_failure(spool, monkeypatch, kind, method):
    capture = Capture(spool, order(log_texts=TEXTS), [printed.PASSWORD])
    capture.take(STDOUT, b"::output a=1\nbefore s3cr")
    with monkeypatch.context() as patch:
        patch.setattr(kind, method, fail)
        capture.take(STDOUT, b"3t-Pa55word\n")
    capture.take(STDOUT, printed.PASSWORD.encode() + b" after\n")
    fields = end(capture)
    assert printed.PASSWORD[:4] not in f"{frames_of(spool)}{fields}{capture.notes}"
    assert frames_of(spool)[-1].stream == END
    return fields, text_of(frames_of(spool)).decode()


@pytest.mark.parametrize(("kind", "method"), [(Mask, "feed"), (SpoolWriter, "write")])
def test_a_failure_to_mask_or_store_ends_the_log_with_its_cause(spool, monkeypatch, kind, method):
    fields, text = capture_with_failure(spool, monkeypatch, kind, method)
    cause = fields["log_gap"]
    assert cause.startswith("capturing the log failed on node n1 (ValueError in test_capture.py")
    assert text == f"::output a=1\nbefore \n[output is missing here: {cause}]\n"


@pytest.mark.parametrize(
    ("kind", "method", "field"),
    [(LogSearch, "feed", "search_error"), (OutputRecorder, "feed_raw", "outputs_error")],
)
def test_a_failure_to_search_or_read_outputs_keeps_the_log(spool, monkeypatch, kind, method, field):
    fields, text = capture_with_failure(spool, monkeypatch, kind, method)
    assert "failed on node n1" in fields[field]
    assert text == "::output a=1\nbefore ***\n*** after\n"


def test_without_its_masks_nothing_is_stored_but_the_limit_still_counts(spool, monkeypatch):
    monkeypatch.setattr(Mask, "__init__", fail)
    capture = Capture(spool, order(on_limit="kill"), [printed.PASSWORD])
    capture.take(STDOUT, printed.PASSWORD.encode() * 100)
    assert capture.is_over_limit
    assert end(capture)["log_gap"]
    assert text_of(frames_of(spool)).startswith(b"[output is missing here")
