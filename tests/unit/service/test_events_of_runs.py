import msgspec

from croncord.node.peers.node_reports import NodeReports
from croncord.operations.runs import RunsQuery
from croncord.protocol.vitals import Vitals
from tests.support.backend.services import VIEWER


async def test_runs_that_follow_from_something_else_are_reported_too(backend):
    await backend.job("first")
    await backend.job("second", after=[{"job": "first"}])
    await backend.job("everywhere", target={"every_node": True})
    events = []
    stop = backend.services.watch(events.append)
    run_id = await backend.ran("first")
    told = [event for event in events if event["kind"] == "run"]
    assert [event["job"] for event in told][-1] == "second"
    assert {event["state"] for event in told if event["id"] == run_id} >= {"pending", "succeeded"}
    events.clear()
    await backend.run("everywhere")
    assert len([event for event in events if event["kind"] == "run"]) == 2
    events.clear()
    await backend.put_calendar("holidays", {"dates": ["12-25"]})
    assert [(e["kind"], e["change"]) for e in events] == [("calendar", "saved")]
    stop()


def vitals(backend, **progress):
    return Vitals(
        name="n2",
        at=backend.clock.now(),
        cpu_percent=1,
        load_1m=0.5,
        memory_bytes=1,
        memory_total_bytes=4,
        disk_bytes=2,
        disk_total_bytes=8,
        running_runs=1,
        applied_index=3,
        uptime_seconds=60,
        version="0.8.0",
        progress=progress,
    )


async def test_progress_of_a_running_run_is_reported_and_shown_as_its_node_reports_it(backend):
    book = NodeReports(backend.clock)
    book.on_progress(backend.services.publish_progress)
    await backend.job()
    run = (await backend.run()).id
    await backend.launch(run, node="n2")
    events = []
    backend.services.watch(events.append)

    for percent in (10, 40, 40):
        book.record(vitals(backend, **{run: percent, "somebody-else": 5}))
    backend.node_reports = book.table()
    told = [(e["kind"], e["id"], e["percent"]) for e in events]
    assert told == [("progress", run, 10), ("progress", run, 40)]
    shown = await backend.services.runs.get(VIEWER, run)
    assert shown.messages.progress == 40
    (listed,) = (await backend.services.runs.list(VIEWER, RunsQuery())).items
    assert listed.messages.progress == 40

    # A follower learns it from the leader's table.
    events.clear()
    table = [msgspec.structs.replace(book.table()[0], vitals=vitals(backend, **{run: 60}))]
    book.apply(table, {it.vitals.name: 0 for it in table})
    assert [event["percent"] for event in events] == [60]


async def test_the_progress_of_a_run_that_has_ended_is_that_of_its_result(backend):
    await backend.job()
    run = await backend.ran()
    reports = NodeReports(backend.clock)
    reports.record(vitals(backend, **{run: 40}))
    backend.node_reports = reports.table()
    assert (await backend.services.runs.get(VIEWER, run)).messages.progress is None
