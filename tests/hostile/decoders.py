"""Coverage-guided fuzzing of everything that reads bytes from outside.

python -m tests.hostile.decoders --list
python -m tests.hostile.decoders command --seconds 60

A target takes any bytes and either succeeds or raises what its docstring promises. Anything else
ends the fuzzer with a trace and writes the input to a file. Seeds are real messages.
"""

import argparse
import contextlib
import io
import sys
import tempfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

if __name__ == "__main__":
    import atheris

    _instrumented = atheris.instrument_imports(include=["croncord"])
else:  # a test that only needs the targets
    _instrumented = contextlib.nullcontext()

with _instrumented:
    import msgspec

    from croncord.domain.jobs.validation import read_job
    from croncord.domain.runs.annotations import MessageReader
    from croncord.errors import CronCordError
    from croncord.features.calendars import ical_worker
    from croncord.features.calendars.ical_files import Request
    from croncord.features.imports.crontab.reader import read_crontab
    from croncord.features.imports.operations import ImportWish
    from croncord.features.imports.service import ExistingJobs, ImportContext, read_text
    from croncord.jobfiles.formats import parse
    from croncord.logs.output.blocks import BlockHeader, decode_block, decode_header, encode_block
    from croncord.net.peer_auth import PeerVerifier
    from croncord.protocol.log_frames import decode_frames, encode_frame, gap_bytes
    from croncord.raft.wire import handshake, messages
    from croncord.schedule import as_typed, instant_in, next_times
    from croncord.schedule.check import check_schedule
    from croncord.schedule.explain import explain
    from croncord.state.apply import apply
    from croncord.state.cluster.settings import InitCluster
    from croncord.state.commands import decode_command, encode_command
    from croncord.state.envelope import request_id_of, unwrap, wrap
    from croncord.state.image import decode_image
    from croncord.state.jobs import PauseJob, PutJob
    from croncord.state.runs.manual import TriggerRun
    from croncord.state.state import ClusterState
    from croncord.text.ansi import line_html
    from croncord.text.files import decode_text
    from croncord.text.parsing import parse_list, parse_pair, parse_pairs, parse_seconds
    from croncord.web.query import parse_search
    from tests.support.state.snapshots import load_snapshot, snapshot_of, through_snapshot

NOW = datetime(2026, 11, 24, 12, tzinfo=UTC)


class Target(NamedTuple):
    """A reader, what it may raise, and inputs to start from."""

    run: Callable[[bytes], object]
    may_raise: tuple[type[Exception], ...] = ()
    seeds: tuple[bytes, ...] = ()


def command(data: bytes) -> None:
    """Read a command and apply it to a state that holds a little of everything."""
    read = decode_command(data)
    state = load_snapshot(POPULATED)
    outcome = apply(state, read)
    if outcome.refusal is not None:
        assert snapshot_of(state) == POPULATED, "a refused command changed the state"
    through_snapshot(state)


def entry(data: bytes) -> None:
    request_id_of(data)
    unwrap(data)


def handshake_hello(data: bytes) -> None:
    for secret in (None, b"a secret for tests only, 32 chars"):
        for is_client in (True, False):
            side = handshake.Handshake(
                name="n1", address="127.0.0.1:1", secret=secret, is_client=is_client
            )
            side.receive_hello(data)


def image(data: bytes) -> None:
    source = io.BytesIO(data)
    decode_image(iter(lambda: source.read(64), b""))


def block(data: bytes) -> None:
    decode_header(data)
    decode_block(data)


def frames(data: bytes) -> None:
    found, consumed = decode_frames(data)
    assert consumed <= len(data)
    assert sum(frame.size for frame in found) == consumed
    for frame in found:
        gap_bytes(frame)


def schedule(data: bytes) -> None:
    expr, _, zone = data.decode(errors="replace").partition("|")
    check_schedule(expr, zone or "UTC")
    explain(expr)
    times = next_times(expr, zone or "UTC", NOW, 3)
    assert times == sorted(times)
    assert all(time > NOW for time in times)


def crontab(data: bytes) -> None:
    text = data.decode(errors="replace")
    for system in (True, False):
        read_crontab(text, system=system)


def calendar(data: bytes) -> None:
    request = Request(data, "Europe/Berlin", NOW)
    ical_worker.answer(msgspec.msgpack.encode(request))


def job(data: bytes) -> None:
    fields = msgspec.json.decode(data)
    if isinstance(fields, dict):
        read_job(fields)


def job_file(data: bytes) -> None:
    text = decode_text(data, "jobs")
    for kind in ("TOML", "JSON", "YAML"):
        with contextlib.suppress(ValueError):
            parse(text, kind)


def imported_text(data: bytes) -> None:
    text = data.decode(errors="replace")
    read_text(ImportWish(text=text, user="ada"), ImportContext(ExistingJobs({}, {}, {}), NOW))


def typed_text(data: bytes) -> None:
    text = decode_text(data, "text")
    for read in (parse_seconds, parse_pair, parse_pairs, parse_list, as_typed):
        with contextlib.suppress(ValueError):
            read(text)
    instant_in(text, "Europe/Berlin", is_end=True)


def colours(data: bytes) -> None:
    html = line_html(data)
    assert "<script" not in html


def script_messages(data: bytes) -> None:
    reader = MessageReader()
    for start in range(0, len(data), 7):
        reader.feed(1, data[start : start + 7])
    reader.end()


def peer_call(data: bytes) -> None:
    text = data.decode(errors="replace").split("\n")
    names = ("Croncord-Time", "Croncord-Nonce", "Croncord-Body-Sha256", "Croncord-Signature")
    verifier = PeerVerifier(b"a secret for tests only, 32 chars", "http://127.0.0.1:8470")
    headers = dict(zip(names, text, strict=False))
    verifier.check("GET", "/internal/v1/x", headers, now_ms=1_700_000_000_000)


def job_search(data: bytes) -> None:
    parse_search(data.decode(errors="replace"))


def _populated() -> bytes:
    state = ClusterState()
    for raw in SEED_COMMANDS:
        outcome = apply(state, decode_command(raw))
        assert outcome.refusal is None, outcome.refusal
    return snapshot_of(state)


def _seed_commands() -> tuple[bytes, ...]:
    spec = read_job({"name": "backup", "script": "true\n", "schedule": "*/5 * * * *"})
    init = InitCluster(at=NOW, by="", cluster_id="c1", session_key=b"k" * 32)
    put = PutJob(at=NOW, by="user:ada", job_id="j1", spec=spec, next_due=NOW)
    pause = PauseJob(at=NOW, by="user:ada", job_id="j1", paused=True)
    trigger = TriggerRun(at=NOW, by="user:ada", job_id="j1", run_id="0" * 24)
    return tuple(encode_command(each) for each in (init, put, pause, trigger))


SEED_COMMANDS = _seed_commands()
POPULATED = _populated()
BAD = (ValueError, msgspec.MsgspecError)
HELLO = handshake.Handshake(name="n2", address="127.0.0.1:2", secret=None, is_client=True).hello
ICAL = (
    b"BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART;VALUE=DATE:20261225\nRRULE:FREQ=YEARLY\nEND:VEVENT\n"
    b"BEGIN:VEVENT\nDTSTART;TZID=X:20261225T080000\nDURATION:PT1H\nRDATE:20270101\nEND:VEVENT\n"
    b"BEGIN:VTIMEZONE\nTZID:X\nBEGIN:STANDARD\nDTSTART:16010101T030000\nTZOFFSETFROM:+0200\n"
    b"TZOFFSETTO:+0100\nEND:STANDARD\nEND:VTIMEZONE\nEND:VCALENDAR\n"
)
TARGETS = {
    "command": Target(command, BAD, SEED_COMMANDS),
    "entry": Target(entry, BAD, (wrap(b"r" * 16, SEED_COMMANDS[1]),)),
    "image": Target(image, BAD, (POPULATED,)),
    "hello": Target(handshake_hello, (handshake.HandshakeError,), (HELLO,)),
    "message": Target(
        messages.decode,
        BAD,
        (messages.encode({"type": "propose", "entries": [b"x"]}),),
    ),
    "block": Target(
        block, (CronCordError,), (encode_block(BlockHeader(4, 4, 0, 0, 4, 1), b"text"),)
    ),
    "frames": Target(frames, (), (encode_frame(1, b"hello\n", 3),)),
    "schedule": Target(schedule, (CronCordError,), (b"*/5 H 1-7 * mon#1|Europe/Berlin",)),
    "crontab": Target(crontab, (CronCordError,), (b"MAILTO=a\n*/5 * * * * root echo %x\n",)),
    "calendar": Target(calendar, (CronCordError,), (ICAL,)),
    "job": Target(job, (CronCordError, *BAD), (b'{"name":"a","script":"x","limits":{}}',)),
    "job_file": Target(
        job_file, (CronCordError,), (b'[[jobs]]\nname = "a"\n', b"- {a: &b [c, *b]}")
    ),
    "imported_text": Target(
        imported_text,
        (CronCordError,),
        (
            b"* * * * * root x%y\n",
            b'[{"name":"a","executor":"shell","schedule":"@daily"}]',
            b'global/schedule/0 - {"items":[{"id":"e","plugin":"shellplug","timing":{}}]}',
        ),
    ),
    "typed_text": Target(
        typed_text, (CronCordError,), (b"1h 30 min", b'a="b, c" d=e', b"2027-01-31 09:00")
    ),
    "colours": Target(colours, (), (b"\x1b[1;31mred\x1b[0m <b>", b"\x1b[38;5;200mx")),
    "script_messages": Target(script_messages, (), (b"::progress 40\n::metric rows=12\n",)),
    "peer_call": Target(peer_call, (CronCordError,), (b"1700000000000\nnonce\nab\ncd",)),
    "job_search": Target(job_search, (CronCordError,), (b"backup tag:prod state:failed",)),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("target", nargs="?", choices=sorted(TARGETS))
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1, help="0: another one each time")
    parser.add_argument("--list", action="store_true")
    arguments = parser.parse_args()
    if arguments.list or arguments.target is None:
        sys.stdout.write("\n".join(TARGETS) + "\n")
        return
    target = TARGETS[arguments.target]

    def one_input(data: bytes) -> None:
        with contextlib.suppress(*target.may_raise):
            target.run(data)

    with tempfile.TemporaryDirectory() as corpus:
        for number, seed in enumerate(target.seeds):
            Path(corpus, str(number)).write_bytes(seed)
        options = [f"-max_total_time={arguments.seconds}", "-max_len=4096", "-rss_limit_mb=1024"]
        options.append(f"-seed={arguments.seed}")
        atheris.Setup([sys.argv[0], *options, corpus], one_input)
        atheris.Fuzz()


if __name__ == "__main__":
    main()
