"""The stream of events."""

import json

from croncord.operations.nodes import NodeRef
from croncord.web.api import events
from tests.support.backend.services import ADMIN
from tests.support.web.api_client import api_client


async def next_event(answer):
    """Return kind and data of the next event."""
    lines = {}
    while True:
        line = (await answer.content.readline()).decode()
        assert line, "the stream ended"
        if line == "\n":
            if "event" in lines:
                return lines["event"], json.loads(lines["data"])
            lines = {}
        else:
            name, _, value = line.rstrip("\n").partition(": ")
            lines[name] = value


async def test_a_stream_begins_with_hello_and_reports_events(api):
    answer = await api.ask("GET", "/api/v1/events", role="viewer")
    assert answer.content_type == "text/event-stream"
    kind, hello = await next_event(answer)
    assert (kind, hello["node"], hello["leader"]) == ("hello", "n1", "n1")
    job = await api.backend.job()
    kind, data = await next_event(answer)
    assert (kind, data["id"], data["change"]) == ("job", job.id, "saved")
    run = await api.backend.run()
    kind, data = await next_event(answer)
    assert (kind, data["id"], data["state"]) == ("run", run.id, "pending")
    await api.backend.services.cluster.drain(ADMIN, NodeRef(name="n2"))
    assert (await next_event(answer))[1]["name"] == "n2"
    answer.close()


async def test_a_head_request_does_not_wait_for_events(api):
    answer = await api.ask("HEAD", "/api/v1/events")
    assert (answer.status, answer.content_type) == (200, "text/event-stream")


async def test_a_reader_that_falls_behind_is_cut_off(backend, monkeypatch):
    monkeypatch.setattr(events, "WAITING_MAX", 5)
    async with api_client(backend) as api:
        stream = events._events(backend.services, ADMIN)
        assert (await anext(stream)).kind == "hello"
        for n in range(10):
            await api.backend.job(f"job {n}")
        told = [event.kind async for event in stream]
        assert told == ["job"] * 5
