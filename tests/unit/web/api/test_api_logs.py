"""Output over HTTP: byte for byte, in part, while it grows, as events."""

import asyncio
import base64
import json

import aiohttp
import pytest

from croncord.protocol.ports import LogKey
from tests.support.backend.services import STDERR
from tests.support.log_samples import out, write
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

BINARY = bytes(range(256)) + b"\r\n\xff\xfe\0\n"


async def finished(api, *output, **fields):
    await api.backend.job(**fields)
    return f"/api/v1/runs/{await api.backend.ran('backup', *output)}/log"


async def running(api):
    await api.backend.job()
    run_id = (await api.backend.run()).id
    await api.backend.launch(run_id)
    return run_id, f"/api/v1/runs/{run_id}/log"


async def read(api, path, **options):
    answer = await api.ask("GET", path, **options)
    assert answer.status == 200, await answer.text()
    return await answer.read()


def events(text):
    """Return (kind, id, data) of each event of a stream."""
    found = []
    for block in text.strip().split("\n\n"):
        lines = dict(line.split(": ", 1) for line in block.split("\n") if not line.startswith(":"))
        if lines:
            found.append((lines.get("event"), lines.get("id"), json.loads(lines["data"])))
    return found


async def test_output_comes_back_byte_for_byte(api):
    path = await finished(api, BINARY, b"and more", BINARY)
    answer = await api.ask("GET", path, role="viewer")
    assert await answer.read() == BINARY + b"and more" + BINARY
    assert answer.headers["Content-Type"] == "text/plain; charset=utf-8"
    assert answer.headers["X-Content-Type-Options"] == "nosniff"
    assert answer.headers["Croncord-Log-Complete"] == "true"
    assert "sandbox" in answer.headers["Content-Security-Policy"]


async def test_a_copy_that_lacks_the_end_of_a_finished_log_ends_with_an_error(api):
    run_id, path = await running(api)
    await api.backend.write(run_id, b"first\n")
    await api.backend.write(run_id, b"second\n")
    await api.backend.finish(run_id)
    await api.backend.logs.delete([LogKey(run_id, 1)])
    await write(api.backend.logs, LogKey(run_id, 1), close=False)
    assert (await api.ask("GET", path)).status == 404
    await write(api.backend.logs, LogKey(run_id, 1), out("first\n"), close=False)
    with pytest.raises(aiohttp.ClientPayloadError):
        await read(api, path)
    text = await read(api, path, headers={"Accept": "text/event-stream"})
    (_, _, output), (kind, _, problem) = events(text.decode())
    assert (output["text"], kind) == ("first\n", "problem")
    assert problem["detail"] == f"no node has the end of the logs of run {run_id}"


async def test_streams_can_be_read_apart(api):
    run_id, path = await running(api)
    await api.backend.write(run_id, b"out 1\n")
    await api.backend.write(run_id, b"err 1\n", stream=STDERR)
    await api.backend.write(run_id, b"out 2\n")
    await api.backend.finish(run_id)
    assert await read(api, path) == b"out 1\nerr 1\nout 2\n"
    assert await read(api, path + "?stream=stdout") == b"out 1\nout 2\n"
    assert await read(api, path + "?stream=stderr") == b"err 1\n"
    sizes = {}
    for query in ("", "?stream=stdout", "?stream=stderr"):
        answer = await api.ask("HEAD", path + query)
        sizes[query] = int(answer.headers["Content-Length"])
    assert sizes == {"": 18, "?stream=stdout": 12, "?stream=stderr": 6}


@pytest.mark.parametrize("offset", [0, 1, 4, 5, 9, 10, 99])
@pytest.mark.parametrize("limit", [None, 0, 1, 5, 99])
async def test_a_part_of_it_can_be_read(api, offset, limit):
    whole = b"0123\n5678\n"
    path = await finished(api, b"0123\n", b"5678\n")
    query = f"?offset={offset}" + ("" if limit is None else f"&limit={limit}")
    expected = whole[offset:] if limit is None else whole[offset : offset + limit]
    assert await read(api, path + query) == expected


@pytest.mark.parametrize(
    ("lines", "tail"), [(0, b""), (1, b"three"), (2, b"two\nthree"), (9, b"one\ntwo\nthree")]
)
async def test_the_last_lines_can_be_read(api, lines, tail):
    path = await finished(api, b"one\ntwo\n", b"three")
    assert await read(api, f"{path}?tail={lines}") == tail


async def test_tail_is_whole_lines_when_a_line_spans_frames(api):
    path = await finished(api, b"one\n", b"\xe2\x82", b"\xac two", b"\n")
    assert await read(api, f"{path}?tail=1") == "€ two\n".encode()
    stream = await read(api, f"{path}?tail=1", headers={"Accept": "text/event-stream"})
    events = [json.loads(it[5:]) for it in stream.splitlines() if it.startswith(b"data:")]
    pieces = [it.get("text", "").encode() + base64.b64decode(it.get("base64", "")) for it in events]
    assert b"".join(pieces) == "€ two\n".encode()


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("stream=both", "stream"),
        ("offset=-1", "offset"),
        ("offset=x", "offset"),
        ("offset=99999999999999999999", "offset"),
        ("limit=1.5", "limit"),
        ("tail=-3", "tail"),
        ("tail=3&offset=1", "tail"),
        ("attempt=first", "attempt"),
        ("follow=maybe", "follow"),
    ],
)
async def test_a_wrong_part_is_refused_with_its_field(api, query, field):
    path = await finished(api, b"x")
    assert await api.wrong_fields("GET", f"{path}?{query}") == [field]


async def test_a_run_that_never_started_has_an_empty_output(api):
    await api.backend.job()
    run_id = (await api.backend.run()).id
    path = f"/api/v1/runs/{run_id}/log"
    answer = await api.ask("GET", path)
    assert (answer.status, await answer.read()) == (200, b"")
    assert answer.headers["Croncord-Log-Complete"] == "false"
    await api.ask("POST", f"/api/v1/runs/{run_id}/kill")
    assert await read(api, path) == b""


async def test_a_log_that_no_node_has_any_more_is_not_found(api):
    await api.backend.job()
    run_id = (await api.backend.run()).id
    await api.backend.launch(run_id)
    await api.backend.write(run_id, b"gone\n")
    await api.backend.finish(run_id)
    key, _, _ = await api.backend.services.runs.log(*await _caller(api, run_id))
    await api.backend.logs.delete([key])
    status, body = await api.problem("GET", f"/api/v1/runs/{run_id}/log")
    assert status == 404
    assert "no node has the logs" in body["detail"]


async def _caller(api, run_id):
    return await api.backend.services.access.authenticate_token(api.tokens["admin"], ""), run_id


async def test_an_earlier_attempt_keeps_its_output(api):
    await api.backend.job(retries={"count": 1, "delay_seconds": 0})
    run_id = (await api.backend.run()).id
    for attempt, state in ((1, "failed"), (2, "succeeded")):
        await api.backend.launch(run_id)
        await api.backend.write(run_id, b"attempt %d\n" % attempt, attempt=attempt)
        await api.backend.finish(run_id, state, attempt=attempt)
    path = f"/api/v1/runs/{run_id}/log"
    assert await read(api, path) == b"attempt 2\n"
    assert await read(api, path + "?attempt=1") == b"attempt 1\n"
    status, body = await api.problem("GET", path + "?attempt=3")
    assert (status, "has 2 attempts" in body["detail"]) == (404, True)


async def test_a_reader_can_stay_until_the_end(api):
    await api.backend.job()
    run_id = (await api.backend.run()).id
    answer = await api.ask("GET", f"/api/v1/runs/{run_id}/log?follow=true")
    assert answer.headers["Croncord-Log-Complete"] == "false"
    await api.backend.launch(run_id)
    await api.backend.write(run_id, b"first\n")
    assert await answer.content.readexactly(6) == b"first\n"
    await api.backend.write(run_id, BINARY)
    assert await answer.content.readexactly(len(BINARY)) == BINARY
    await api.backend.finish(run_id)
    assert await answer.content.read() == b""


async def test_a_follower_of_the_tail_gets_the_last_lines_and_all_that_comes(api):
    run_id, path = await running(api)
    await api.backend.write(run_id, b"1\n2\n3\n")
    answer = await api.ask("GET", path + "?follow=true&tail=1")
    assert await answer.content.readexactly(2) == b"3\n"
    await api.backend.write(run_id, b"4\n")
    await api.backend.finish(run_id)
    assert await answer.content.read() == b"4\n"


async def test_following_one_attempt_ends_with_it(api):
    await api.backend.job(retries={"count": 1, "delay_seconds": 0})
    run_id = (await api.backend.run()).id
    await api.backend.launch(run_id)
    answer = await api.ask("GET", f"/api/v1/runs/{run_id}/log?follow=true")
    await api.backend.write(run_id, b"first\n")
    await api.backend.finish(run_id, "failed")
    assert await answer.content.read() == b"first\n"


async def test_output_comes_as_events_that_can_be_resumed(api):
    run_id, path = await running(api)
    await api.backend.write(run_id, "é\n".encode())
    await api.backend.write(run_id, b"\xff", stream=STDERR)
    await api.backend.finish(run_id)
    sse = {"Accept": "text/event-stream"}
    answer = await api.ask("GET", path, headers=sse)
    assert answer.content_type == "text/event-stream"
    assert answer.headers["X-Accel-Buffering"] == "no"
    first, second, end = events(await answer.text())
    assert first[0] == second[0] == "output"
    assert first[2] == {"stream": "stdout", "ms": 7, "text": "é\n"}
    assert base64.b64decode(second[2]["base64"]) == b"\xff"
    assert (end[0], end[2]["complete"], end[2]["state"]) == ("end", True, "succeeded")
    assert int(first[1]) < int(second[1]) <= int(end[1])
    resumed = await api.ask("GET", path, headers={**sse, "Last-Event-ID": first[1]})
    assert events(await resumed.text()) == [second, end]
    by_offset = await api.ask("GET", f"{path}?offset={first[1]}", headers=sse)
    assert events(await by_offset.text()) == [second, end]
    done = await api.ask("GET", path, headers={**sse, "Last-Event-ID": end[1]})
    assert [kind for kind, _, _ in events(await done.text())] == ["end"]


@pytest.mark.parametrize("seen", ["x", "-1", "1.5", "٣", "9" * 400])
async def test_a_last_event_id_that_is_none_of_ours_is_refused(api, seen):
    path = await finished(api, b"x")
    sse = {"Accept": "text/event-stream", "Last-Event-ID": seen}
    status, _ = await api.problem("GET", path, headers=sse)
    assert status in {400, 422}


async def test_an_offset_between_two_frames_is_reported_in_the_stream(api):
    path = await finished(api, b"hello\n")
    answer = await api.ask("GET", path + "?offset=3", headers={"Accept": "text/event-stream"})
    ((kind, _, problem),) = events(await answer.text())
    assert (kind, problem["status"]) == ("problem", 422)


async def test_a_reader_that_leaves_ends_its_stream(api):
    run_id, path = await running(api)
    before = len(asyncio.all_tasks())
    answer = await api.ask("GET", path + "?follow=true")
    await api.backend.write(run_id, b"first\n")
    assert await answer.content.readexactly(6) == b"first\n"
    answer.close()

    async def has_ended():
        await api.backend.write(run_id, b"more\n")
        return len(asyncio.all_tasks()) <= before

    await eventually(has_ended, "the stream to end")


async def test_streams_end_when_the_application_shuts_down(api):
    _, path = await running(api)
    answer = await api.ask("GET", path + "?follow=true")
    await api.client.server.close()
    with pytest.raises(Exception, match=r"payload is not completed|Connection"):
        await answer.content.read()


async def test_the_size_of_output_that_still_grows_is_reported(api):
    run_id, path = await running(api)
    await api.backend.write(run_id, b"12345")
    answer = await api.ask("HEAD", path)
    assert answer.headers["Content-Length"] == "5"
    assert answer.headers["Croncord-Log-Complete"] == "false"
