"""Judges autonomous jobs by what their scripts really did.

    once        No scheduled time starts twice.
    true        A record shows what its script did; `missed` and `skipped` mean that none started.
    available   A working host starts each time of a confirmed job on time, whatever the cluster does.
    accounted   After the faults, each time has a final record and each start its result. No recall
                stays open, and the nodes keep nothing old.
    no gap      Without faults, every time starts, whatever is edited.
    no overlap  A host never runs a job twice at once, unless the job allows it.

Schedules are written with `every`, so that the checker needs no timetable of the product.
"""

import asyncio
import math
from collections import defaultdict
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise

from croncord.domain.model import JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.invariants import PAUSES, Watch, is_tick
from tests.simulation.cluster.world import Violation

ON_TIME_SECONDS = 0.5
STARTUP_SECONDS = 7.0
"""A daemon first tries the cluster."""
SETTLED_SECONDS = 35.0
_LOOK_SECONDS = 0.25
_RESULTS = {"exited 0": "succeeded", "exited 3": "failed", "power": "lost"}

TWO_MINUTES = ("30 1-59/2 * * * *",)


def every(period):
    """Return the schedule of the multiples of `period`, a divisor of 60 or 120 itself, in simulated time."""
    if period == 120:
        return TWO_MINUTES
    return (",".join(str(it) for it in range(60) if (it - 30) % period == 0) + " * * * * *",)


def times_of(spec, after, until):
    period = 120 if spec.schedule == TWO_MINUTES else 60 // len(spec.schedule[0].split(","))
    return range((math.floor(after / period) + 1) * period, math.floor(until) + 1, period)


def time_of(witness):
    return seconds(datetime.fromisoformat(witness.nominal))


def is_scheduled(witness):
    return witness.trigger in ("schedule", "catch_up", "every_node") and witness.key.attempt == 1


@dataclass
class Duty:
    """A period in which a node had confirmed the current version of a job."""

    job_id: str
    node: str
    spec: JobSpec
    since: float
    until: float = math.inf


class Checker(Watch):
    def __init__(self, world):
        super().__init__(world.account)
        self._world = world
        self._duties, self._open_duties = [], {}
        self._excused = defaultdict(list)
        """By host, the periods in which it could not be expected to start runs."""
        self._paused = defaultdict(list)
        self._presumed_gone = {}
        world.account.watches.append(self)
        self._watching = [asyncio.create_task(self._watch(it)) for it in world.hosts.values()]

    def excuse(self, name, until):
        periods, now = self._excused[name], self._world.time - _LOOK_SECONDS
        if periods and periods[-1][1] >= now:
            periods[-1][1] = max(periods[-1][1], until)
        else:
            periods.append([now, until])

    def presume_gone(self, name):
        """A running host was removed, so its times count as not started until it reports them."""
        self._presumed_gone[name] = self._world.time

    async def _watch(self, node):
        life, host = node.life, node.machine
        while True:
            await asyncio.sleep(_LOOK_SECONDS)
            now = self._world.time
            is_unable = host.store.is_broken or host.store.is_lost or host.released_at
            if (
                node.life is not life
                or not node.is_up
                or is_unable
                or host.is_refused
                or node.offset_ms
            ):
                self.excuse(node.name, now + STARTUP_SECONDS + max(0, node.offset_ms / 1000))
            life = node.life

    def after(self, _command, _outcome):
        state, now = self.state, self._world.time
        confirmed = {it.terms: it for it in state.delegations.values() if it.is_confirmed}
        for terms in self._open_duties.keys() - confirmed.keys():
            self._open_duties.pop(terms).until = now
        for terms, it in confirmed.items():
            if terms not in self._open_duties:
                since = max(now + 1, seconds(it.reported_until))
                duty = Duty(it.job_id, it.node, state.jobs[it.job_id].spec, since)
                self._open_duties[terms] = duty
                self._duties.append(duty)
        self._note_pauses()
        return ()

    def before(self, _command):
        self._note_pauses()

    def _note_pauses(self):
        for job in self.state.jobs.values():
            if job.spec.paused or self.state.paused:
                self._paused[job.id].append(self._world.time)

    def violations(self, *, is_healthy=False):
        """Call it when nothing has been broken for `SETTLED_SECONDS`."""
        self._world.check_broken()
        self._scripts = defaultdict(list)
        for it in self._world.witnesses:
            self._scripts[it.job_id].append(it)
        found = {
            "once": self._repeated(),
            "true": self._untrue(),
            "available": self._unavailable(),
            "accounted": (*self._unrecorded(), *self._without_result(), *self._left_over()),
            "no gap": self._gaps() if is_healthy else (),
            "no overlap": self._overlaps(is_healthy),
        }
        listed = [(kind, text) for kind, texts in found.items() for text in texts]
        return [Violation(*it) for it in (*listed, *self.account.problems)]

    def _first_spec(self, job_id):
        return self.account.definitions[job_id, 1].spec

    def _place(self, witness):
        return witness.node if self._first_spec(witness.job_id).target.every_node else ""

    def _repeated(self):
        first = {}
        for it in filter(is_scheduled, self._world.witnesses):
            other = first.setdefault((it.job_id, it.nominal, self._place(it)), it)
            if other is not it:
                yield f"{told(other)} and {told(it)}"

    def _untrue(self):
        scripts = {(it.key.run_id, it.key.attempt): it for it in self._world.witnesses}
        for row in (it for rows in self.account.rows.values() for it in rows):
            script = scripts.get((row.id, row.attempt))
            if (
                row.state in (RunState.MISSED, RunState.SKIPPED)
                or row.reason is Reason.START_FAILED
            ):
                is_true = script is None or self._is_corrected(row, script)
            elif row.state in (RunState.SUCCEEDED, RunState.FAILED):
                version = self.account.definition_of(row).environment["EDIT"]
                facts = script and (
                    _RESULTS.get(script.how),
                    script.node,
                    script.environment["EDIT"],
                )
                is_true = facts == (row.state, row.node, version)
            else:
                is_true = row.state is RunState.LOST or row.kill is not None
            if not is_true:
                yield f"{told(row)}, but the script: {told(script)}"

    def _is_corrected(self, row, script):
        is_after_removal = script.began > self._presumed_gone.get(script.node, math.inf)
        return is_after_removal and self.account.seen[row.id].node == script.node

    def _was_busy(self, job_id, time, until, node=""):
        """Whether the concurrency policy may have kept that time from starting."""
        others = (
            it for it in self._scripts[job_id] if node in ("", it.node) and time_of(it) != time
        )
        return self._first_spec(job_id).overlap != "allow" and any(
            it.began - 1 < until and time - 1 < (it.ended or math.inf) for it in others
        )

    def _unavailable(self):
        scripts = filter(is_scheduled, self._world.witnesses)
        starts = {(it.job_id, it.node, time_of(it)): it.began for it in scripts}
        for duty in self._duties:
            delay = duty.spec.jitter_seconds + ON_TIME_SECONDS
            for time in times_of(duty.spec, duty.since, min(duty.until, self._world.time) - delay):
                began = starts.get((duty.job_id, duty.node, time))
                if began is not None and time - 0.002 <= began <= time + delay:
                    continue
                if not (
                    any(a <= time + delay and time <= b for a, b in self._excused[duty.node])
                    or self._was_busy(duty.job_id, time, time + delay, duty.node)
                ):
                    yield f"{duty.node} started {time} of {duty.job_id} at {began}"

    def _unrecorded(self):
        ticks = filter(is_tick, self.account.seen.values())
        recorded = {(it.job_id, seconds(it.nominal_time)) for it in ticks}
        for it in self.account.timings:
            until = self._world.time - SETTLED_SECONDS - it.spec.jitter_seconds
            closes = min(until, seconds(it.closes) if it.closes else until)
            for time in times_of(it.spec, seconds(it.opens), closes):
                if (it.job_id, time) not in recorded and it.job_id not in self.account.deleted:
                    yield f"{time} of {it.job_id} has no record"

    def _without_result(self):
        for it in self._world.witnesses:
            row = self.account.seen.get(it.key.run_id)
            if it.is_forgotten or (it.ended or math.inf) > self._world.time - 5:
                continue
            if row is not None and row.attempt > it.key.attempt:
                continue
            if row is None or row.is_unreported or row.state != _RESULTS.get(it.how, it.how):
                yield f"{told(it)} is recorded as {told(row)}"

    def _left_over(self):
        now = self._world.time
        old = now - SETTLED_SECONDS
        for it in self.state.delegations.values():
            if not it.is_confirmed or it.has_backlog:
                yield f"{it} is not settled"
        for it in self.state.open_runs.values():
            is_queued = not it.delegated_to and self._was_busy(it.job_id, now - 1, now)
            if seconds(it.due_at) < old and not (it.is_held or is_queued):
                yield f"{told(it)} is still open"
        for name in self.state.nodes:
            host = self._world.hosts[name].machine
            for part in host.parts.values():
                if part.witness and (part.witness.ended or math.inf) < old:
                    yield f"{name} keeps the directory of {told(part.witness)}"
            stored = {key.split("/")[1] for key in host.store.values}
            if stored != self.state.delegations.of_node(name).keys():
                yield f"{name} stores the jobs {sorted(stored)}"

    def _gaps(self):
        for end, row in (it for rows in self.account.closed.values() for it in rows):
            if not is_tick(row) or row.state in (RunState.SUCCEEDED, RunState.FAILED):
                continue
            time = seconds(row.nominal_time)
            if row.reason in PAUSES:
                is_explained = any(time - 2 < it < end + 2 for it in self._paused[row.job_id])
            elif row.reason in (Reason.OVERLAP, Reason.QUEUE_FULL, Reason.CLUSTER_DELAY):
                # `cluster/verifiers.py` judges the leader's own concurrency decisions.
                is_explained = not row.delegated_to or self._was_busy(row.job_id, time, end + 1)
            else:
                is_explained = row.reason is Reason.DELETED
            if not is_explained:
                yield told(row)

    def _overlaps(self, is_healthy):
        groups = defaultdict(list)
        for it in self._world.witnesses:
            if self._first_spec(it.job_id).overlap != "allow":
                # A run on an unreachable node is lost, and no longer blocks other nodes.
                groups[it.job_id, self._place(it) if is_healthy else it.node].append(it)
        for scripts in groups.values():
            for first, second in pairwise(scripts):
                if second.began < (first.ended or math.inf):
                    yield f"{told(first)} and {told(second)}"
