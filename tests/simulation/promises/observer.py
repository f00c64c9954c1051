"""Turns the world's scripts, records and settings into the checker's plain facts."""

import asyncio
import math
import re
from datetime import datetime

import msgspec

from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.cluster.awaited import awaited_node
from croncord.state.notifications.outbox import MUTES
from croncord.state.quiet.table import CLUSTER, pause_details
from tests.simulation.promises import jobs
from tests.simulation.promises.facts import (
    Command,
    Job,
    Look,
    Problem,
    Record,
    Setup,
    Start,
)

_SCHEDULED = ("schedule", "catch_up", "every_node")
_FAILURE_LISTS = ("/failures?acknowledged=false", "/failures?acknowledged=true")
_RESULTS = {"exited 0": "succeeded", "power": "lost", "": "running"}


class Observer:
    def __init__(self, world, history):
        self._world, self._history = world, history
        self._listed = None
        world.listeners.append(self._on_applied)
        world.tcp.on_data = lambda host, data: history.received[host].append(data)

    def _on_applied(self, command, outcome):
        self._note_setup()
        if outcome.refusal is None:
            text = repr(command) if command.by.startswith("token:") else ""
            self._history.commands.append(Command(command.by, type(command).__name__, text))
        for it in outcome.rows:
            self._history.records[it.id] = _record_of(self._world, it)
            result = f"{it.state} {it.reason or ''}"
            self._world.log(f"record: {it.job} {it.nominal_time:%d %H:%M} {it.node} {result}")
        for it in self._world.account.state.open_runs.values():
            record = self._history.records.get(it.id)
            if record and record.reason == "unreported" and it.is_queued:
                del self._history.records[it.id]  # its host has left it to the leader

    def after_restore(self, records):
        self._note_setup()
        self._history.records = {it.id: _record_of(self._world, it) for it in records}

    def _note_setup(self):
        world = self._world
        if (setup := _setup_of(world)) != self._history.setup:
            self._history.setups.append((world.time, setup))
            world.job_ids |= {it.name: job_id for job_id, it in setup.jobs.items()}

    async def look(self):
        """Return what an admin sees; None without a quorum."""
        world, history = self._world, self._history
        look = await self._read() if world.has_quorum() else None
        history.scripts = [_start_of(world, it) for it in world.witnesses]
        for node in look.in_contact if look else ():
            history.contacts[node].append(world.time)
        listed = look and sorted(it.key + "*" * it.is_acknowledged for it in look.problems)
        if listed != self._listed:
            world.log(f"listed: {listed}")
            self._listed = listed
        return look

    async def _read(self):
        world = self._world
        members = {it for it in world.leader().member.answering() if world.nodes[it].is_up}
        workers = {it for it in jobs.WORKERS if world.hosts[it].is_connected}
        problems, failures = await world.get("/problems"), []
        if problems and any(it["kind"] == "failure" for it in problems["items"]):
            failures = await asyncio.gather(*map(world.get, _FAILURE_LISTS))
        if None in (problems, *failures):
            return None
        return Look(
            problems=[
                Problem(it["key"], it["kind"], it["job_id"], bool(it["acknowledged_by"]))
                for it in problems["items"]
            ],
            failures={
                (it["job_id"], it["node"], _value_in(it["work"]))
                for page in failures
                for it in page["items"]
            },
            in_contact=frozenset(members | workers),
            receivers={it: world.internet.at(it) for it in self._history.setup.receivers.values()},
        )

    async def all_records(self):
        found, cursor = [], ""
        while cursor is not None:
            page = await self._world.get(f"/runs?limit=500&cursor={cursor}")
            found += [_record_of(self._world, it) for it in page["items"]]
            cursor = page["next_cursor"]
        return found


def _value(scope):
    """The default counts as no value."""
    return "" if scope in (None, "full") else scope


def _value_in(work):
    found = re.search(r"SCOPE=(\w+)", work)
    return _value(found and found[1])


def _setup_of(world):
    state = world.account.state
    rule = state.notify_rule
    return Setup(
        jobs={it.id: _job_of(world, it) for it in state.jobs.values()},
        nodes=frozenset(state.nodes),
        awaited=frozenset(it for it in world.hosts if awaited_node(state, it)),
        paused_until=world.seconds(pause_details(state, CLUSTER).until) if state.paused else 0,
        default_channels=rule.channels,
        channels_by_tag={it.tag: it.channels for it in rule.routes},
        receivers={it.name: it.shown.split("/")[2] for it in state.channels.values()},
    )


def _job_of(world, job):
    state, spec = world.account.state, job.spec
    mute, adoption = MUTES.of(state).get(job.id), ADOPTIONS.of(state).get(job.id)
    values = {
        _value(it.by_schedule.get(schedule)) for it in spec.parameters for schedule in spec.schedule
    }
    return Job(
        name=job.name,
        schedules=spec.schedule,
        scheduled_values=frozenset(values or {""}),
        paused_until=world.seconds(pause_details(state, job.id).until) if spec.paused else 0,
        muted_until=math.inf if spec.notify.muted else world.seconds(mute.until) if mute else 0,
        channels=spec.notify.channels,
        after_failures=spec.notify.after_failures,
        expected_within=spec.expect_within_seconds,
        may_overlap=spec.overlap == "allow",
        is_heartbeat=spec.heartbeat,
        is_every_node=spec.target.every_node,
        is_autonomous=spec.autonomous,
        nodes=spec.target.nodes,
        upstream=spec.after[0].job if spec.after else "",
        is_adopted=adoption is not None,
        is_moving=bool(adoption and (adoption.is_moving or adoption.is_stopped)),
        is_released=bool(adoption and adoption.phase == "released"),
        owners=frozenset(
            it.node for it in state.delegations.of_job(job.id).values() if it.is_confirmed
        ),
    )


def _start_of(world, witness):
    said = witness.environment
    time = world.seconds(datetime.fromisoformat(witness.nominal))
    return Start(
        job=said["CRONCORD_JOB"],
        job_id=witness.job_id,
        run_id=witness.key.run_id,
        attempt=witness.key.attempt,
        node=witness.node,
        value=_value(said.get("SCOPE")),
        time=time if witness.trigger in _SCHEDULED else None,
        began=witness.began,
        ended=math.inf if witness.ended is None else witness.ended,
        result=_RESULTS.get(witness.how, "failed" if "exited" in witness.how else witness.how),
        is_autonomous=not witness.fence,
    )


def _record_of(world, run):
    """Accept the stored record, or its JSON from the API."""
    it = run if isinstance(run, dict) else msgspec.structs.asdict(run)

    def seconds(field):
        value = it[field]
        return world.seconds(datetime.fromisoformat(value) if isinstance(value, str) else value)

    return Record(
        run_id=it["id"],
        job_id=it["job_id"],
        attempt=it["attempt"],
        node=it["node"] or "",
        target=it["target"],
        value=_value(it["environment"].get("SCOPE")),
        time=seconds("nominal_time"),
        is_scheduled=it["trigger"] in _SCHEDULED,
        is_backfill=bool(it["backfill"]),
        rerun_of=it["rerun_of"],
        upstream=it["upstream"],
        state=str(it["state"]),
        reason=str(it["reason"] or ""),
        finished=seconds("finished_at"),
    )
