"""A backend with something in every state that a page shows."""

from datetime import UTC, datetime, timedelta

from croncord.domain.calendar_model import CalendarSource, CalendarSpec, Period
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Messages
from croncord.features.notifications.operations import ChannelDefinition, ChannelRef
from croncord.features.notifications.service import NotificationService
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from croncord.operations.runs import RunKill
from croncord.protocol.ports import LogKey
from croncord.service.runs.input_files import InputFile
from croncord.state.calendars import PutCalendar
from tests.support.backend.artifacts import leave
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN, OPERATOR, STDERR

ASKED = [
    {"name": "CUSTOMER", "title": "Customer number", "pattern": "[0-9]{4}", "default": "4711"},
    {
        "name": "REGION",
        "kind": "choice",
        "choices": ["eu", "us"],
        "default": "eu",
        "required": True,
    },
    {"name": "DAYS", "kind": "number"},
    {"name": "DRY_RUN", "title": "Only try", "kind": "boolean", "default": True},
    {"name": "PASSWORD", "kind": "secret"},
]


async def _pieces(*data):
    for piece in data:
        yield piece


async def fill(backend):
    """Make jobs, runs and settings; `backend.run_ids` has the ids of runs by what became of them."""
    script = "#!/usr/bin/env python3\nprint('hello')\n"
    await backend.job(
        "nightly backup",
        schedule="30 2 * * *",
        timezone="Europe/Berlin",
        tags=["prod", "backup"],
        description="Dumps the customer database.",
        script=script,
        environment={"DATABASE": "crm"},
        retries={"count": 2},
    )
    await backend.job("crm-sync", schedule=["*/15 * * * *", "@daily"], tags=["prod"])
    await backend.job("by hand", schedule="@manual", overlap="allow")
    two = {"nodes": ["n1", "n2"]}
    await backend.job("resting", schedule="@hourly", paused=True, target=two, parameters=ASKED)
    for _ in range(4):
        await backend.ran("nightly backup", b"\x1b[32mok\x1b[0m\n")
    lost = await _launched(backend, "nightly backup")
    await backend.lose(lost)
    failed = await _launched(backend, "crm-sync")
    await backend.write(failed, b"\x1b[1;31merror:\x1b[0m <disk full>\n", stream=STDERR)
    await backend.finish(failed, "failed", excerpt="error: disk full\n")
    live = await _launched(backend, "by hand")
    await backend.write(live, b"line 1\nline 2\n")
    backend.run_ids |= {"lost": lost, "failed": failed, "live": live}
    wishes = [*ASKED, {"name": "LIST", "title": "Customers", "kind": "file"}]
    await backend.job("restore", approver="operator", parameters=wishes)
    for name in ("asked", "asked_too"):
        values = {"CUSTOMER": "4712", "PASSWORD": "geheim"}
        files = {"LIST": InputFile("customers.csv", _pieces(b"4711\n"))}
        run = await backend.services.jobs.run(OPERATOR, "restore", parameters=values, files=files)
        backend.run_ids[name] = run.id


async def fill_corners(backend):
    """Add what is rarely seen: other ends of runs, settings, people with limits."""
    services = backend.services
    await backend.job("flaky", schedule="@manual", retries={"count": 1}, overlap="allow")
    retried = await _launched(backend, "flaky")
    await backend.write(retried, b"no route to host\n")
    await backend.finish(retried, "failed")
    await backend.launch(retried)
    await backend.write(retried, b"done\n", attempt=2)
    told = Messages(
        notices=("3 shops were skipped",), metrics={"rows": 1200.0}, outputs={"day": "7"}
    )
    files = await leave(
        backend.logs,
        LogKey(retried, 2),
        {"report.csv": b"a,b\n", "März/two\nlines <b>.txt": b"1", "dump": b"0" * 2_000_000},
    )
    await backend.finish(retried, attempt=2, messages=told, files=files)
    killed = await _launched(backend, "flaky")
    await services.runs.kill(ADMIN, RunKill(run=killed))
    await backend.finish(killed, "killed", signal=15, signalled_at=backend.clock.now())
    dying = await _launched(backend, "flaky")
    await services.runs.kill(ADMIN, RunKill(run=dying))
    waiting = (await backend.run("flaky")).id
    (job,) = [job for job in backend.replica.state.jobs.values() if job.spec.name == "crm-sync"]
    hour = backend.clock.now().replace(minute=0, second=0, microsecond=0)
    rows = [
        row(job, hour - timedelta(hours=1), RunState.SKIPPED, Reason.OVERLAP),
        row(job, hour - timedelta(hours=2), RunState.MISSED, Reason.NO_QUORUM),
        row(job, hour - timedelta(hours=3), RunState.TIMED_OUT, None),
    ]
    backend.run_history.put(rows)
    await backend.run_history.flush()
    ends = dict(zip(("skipped", "missed", "timed_out"), (it.id for it in rows), strict=True))
    backend.run_ids |= ends | {
        "retried": retried,
        "killed": killed,
        "dying": dying,
        "waiting": waiting,
    }

    await backend.job("disk check", target={"every_node": True})
    await backend.ran("disk check", state="failed")
    await backend.job(
        "stock report", wait_for=[{"job": "disk check"}, {"file": "/srv/in/stock.csv"}]
    )
    backend.run_ids["held"] = (await backend.run("stock report")).id
    backend.run_ids["flow"] = await _flow(backend)
    await services.jobs.patch(ADMIN, "crm-sync", {"script": "echo two\n", "owner": "ops"})
    await _add_calendars(backend)
    for name in ("one", "two", "three"):
        await backend.job(f"midnight {name}", schedule="0 0 * * *", tags=["team-a"])
    await backend.add_user("eve", "viewer")
    await backend.add_token("operator")
    await services.get(SecretService).put(
        ADMIN, SecretDefinition(secret="DB_PASSWORD", body={"value": "geheim", "tags": ["prod"]})
    )
    chat = {"kind": "webhook", "url": "https://hooks.example.com/very-secret"}
    await services.get(NotificationService).put_channel(
        ADMIN, ChannelDefinition(channel="chat", body=chat)
    )
    await services.get(NotificationService).test_channel(ADMIN, ChannelRef(channel="chat"))


async def _flow(backend):
    """Run jobs of which one fails; returns its run. What waits for it and another is skipped."""
    await backend.job("load shops")
    for name in ("sums", "stock"):
        await backend.job(name, after=[{"job": "load shops"}], environment={"SHOPS": "all"})
    both = [{"job": "sums"}, {"job": "stock"}]
    await backend.job("report of the day", after=both, after_mode="all")
    await backend.ran("load shops")
    runs = {run.job: run.id for run in backend.replica.state.open_runs.values()}
    await backend.launch(runs["sums"])
    await backend.finish(runs["sums"], messages=Messages(outputs={"rows": "12"}))
    await backend.launch(runs["stock"])
    await backend.finish(runs["stock"], "failed", excerpt="no such shop\n")
    return runs["stock"]


async def _add_calendars(backend):
    """Add one that was typed, and one from an address that does not answer."""
    fields = {
        "weekdays": ["mon", "fri"],
        "times": ["09:00-17:00", "22:00-02:00"],
        "dates": ["12-25"],
    }
    await backend.put_calendar("office", {"kind": "allowed"} | fields)
    start = datetime(2027, 1, 4, 8, tzinfo=UTC)
    periods = (Period(start=start, end=start + timedelta(days=3)),)
    now = backend.clock.now()
    source = CalendarSource(
        shown="https://calendar.example.com/…",
        sealed=b"-",
        key_id="-",
        read_at=now - timedelta(hours=1),
        next_at=now + timedelta(minutes=5),
        failures=1,
        error="calendar.example.com answered 404",
    )
    freeze = CalendarSpec(name="freeze", periods=periods)
    await backend.replica.propose(
        PutCalendar(at=now, by="user:ada", calendar=freeze, source=source)
    )


async def _launched(backend, name):
    run = await backend.run(name)
    await backend.launch(run.id)
    return run.id
