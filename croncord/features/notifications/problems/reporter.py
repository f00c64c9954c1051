"""The leader's loop that reports problems. See "Reporting changes" in DESIGN.md."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from croncord.clock import Clock, to_milliseconds
from croncord.clock.changes import next_change, wait_at_most
from croncord.clock.pacing import paced
from croncord.domain.runs.record import run_id
from croncord.errors import CronCordError, NoLeader
from croncord.features.notifications.problems import messages, missing_events, news, timing
from croncord.features.notifications.problems.findings import Finding, Findings, has_healed_itself
from croncord.features.notifications.problems.scope import EVERYTHING, Changes
from croncord.state.commands import COMMAND_BYTES_MAX
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.node_alerts import unreported_nodes
from croncord.state.notifications.outbox import ALERTED, INCIDENTS, NEW_ALERTS, gets_changes
from croncord.state.notifications.reports import (
    ACKNOWLEDGED,
    REPORTED,
    ProblemMessage,
    Reported,
    ReportProblems,
)
from croncord.state.port import Replica
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0


class Progress:
    """What one comparison leaves to the next. Discard it unless all of the commands have applied."""

    def __init__(self) -> None:
        self.changes = Changes()
        self.rows: dict[str, timing.ChannelRows] = {}
        """By channel."""
        self.full_channels: list[str] = []
        """Those that may lack events for which their queues had no room."""


class Report:
    """One comparison of the open problems with what the channels have heard."""

    def __init__(
        self,
        state: ClusterState,
        findings: Findings,
        now: datetime,
        progress: Progress | None = None,
    ) -> None:
        """With `progress` from an earlier comparison, it covers only what has changed since."""
        self._state = state
        self._findings = findings
        self._now = now
        self._progress = progress or Progress()
        self._scope = self._progress.changes.scope(state, findings.of_cluster(state, now), now)
        if self._has_room_again():
            self._scope = EVERYTHING
        self._found: Mapping[str, Finding] = {}
        """The findings in scope."""
        self._parts: list[tuple[str, object]] = []
        """Entries for the fields of `ReportProblems`. If only the first apply, nothing is lost."""

    def _has_room_again(self) -> bool:
        full = self._progress.full_channels
        return bool(full) and not all(map(missing_events.QueueSpace(self._state).is_full, full))

    async def commands(self, *, term: int, by: str) -> list[ReportProblems]:
        state = self._state
        scope = self._scope
        alerts = scope.entries(NEW_ALERTS.of(state))
        acknowledged = scope.entries(ACKNOWLEDGED.of(state))
        rows: dict[str, dict[str, Reported]] = {
            name: {} for name in state.channels if gets_changes(state, name)
        }
        reported = scope.entries(REPORTED.of(state), state.channels)
        alerted = scope.entries(ALERTED.of(state), state.channels)
        async for key, row in paced(reported.items()):
            rows.setdefault(key.partition("/")[0], {})[row.problem.key] = row
        if state.channels or acknowledged:
            self._found = await self._findings.find(state, alerts, self._now, scope)
        for channel in dict.fromkeys((*rows, *self._progress.rows)):
            await self._report_to(channel, rows.get(channel, {}))
        if scope.job_ids is None or scope.job_ids:
            await self._add_missing_events(alerted)
        self._parts += [("seen", (key, it.at)) for key, it in alerts.items()]
        for key, it in acknowledged.items():
            if key not in self._found or self._found[key].problem.acknowledgment is None:
                self._parts.append(("outdated", (key, it.at)))
        return [ReportProblems(at=self._now, by=by, term=term, **it) for it in await self._split()]

    async def _add_missing_events(self, alerted: Mapping[str, datetime]) -> None:
        """`alerted` is a copy of `ALERTED` from before the problems were listed."""
        state = self._state
        now = self._now
        scope = self._scope
        space = missing_events.QueueSpace(state)
        listed = {key: it for key, it in self._found.items() if not it.is_over}
        alerts = await missing_events.missing_alerts(state, listed, self._findings, space, now)
        self._parts += [("alerts", it) for it in alerts]
        closed = missing_events.closed_alerts(state, alerted, listed, now)
        self._parts += [("closed", it) for it in closed]
        ends = missing_events.missing_ends(state, listed, space, now, scope=scope)
        self._parts += [("messages", it) for it in ends]
        self._progress.full_channels = [*filter(space.is_full, state.channels)]

    async def _split(self) -> list[dict[str, Any]]:
        commands: list[defaultdict[str, list[object]]] = []
        room = 0
        async for field, entry in paced(self._parts):
            if room <= 0:
                commands.append(defaultdict(list))
                room = COMMAND_BYTES_MAX // 16
            commands[-1][field].append(entry)
            room -= len(msgspec.msgpack.encode(entry))
        return [{field: tuple(entries) for field, entries in it.items()} for it in commands]

    async def _report_to(self, channel: str, known: Mapping[str, Reported]) -> None:
        heard = self._progress.rows.setdefault(channel, timing.ChannelRows())
        keys = dict.fromkeys((*known, *self._found))
        for key in self._scope.keys_in(heard.rows):
            if key not in keys:
                heard.put(key, None, is_named=False)
        taken_over = await self._compare_rows(channel, keys, known, heard)
        for batch in self._due_batches(heard):
            for key, row in (await self._send(channel, batch)).items():
                heard.put(key, row, is_named=key in heard.named)
                keys[key] = None
        changed = [key for key in keys if heard.rows.get(key) != known.get(key)]
        self._parts += [("reported", (f"{channel}/{key}", heard.rows.get(key))) for key in changed]
        self._parts += [("taken_over", it) for it in taken_over]

    async def _compare_rows(
        self,
        channel: str,
        keys: Iterable[str],
        known: Mapping[str, Reported],
        heard: timing.ChannelRows,
    ) -> list[str]:
        """Put the new rows into `heard`, and return the incidents that they take over."""
        state = self._state
        taken_over = []
        is_listening = channel in state.channels and gets_changes(state, channel)
        async for key in paced(keys):
            row = known.get(key)
            found = self._found.get(key)
            if found and is_listening and (incident := self._incident(channel, found)):
                row = row or news.after_sending(news.new_row(found, self._now), self._now)
                taken_over.append(incident)
            is_wanted = is_listening and found is not None and channel in found.channels
            row = self._compare(row, found, is_wanted=is_wanted)
            heard.put(key, row, is_named=found is not None and found.is_named_by_node)
        return taken_over

    def _due_batches(self, heard: timing.ChannelRows) -> list[timing.Batch]:
        due = partial(
            timing.due_batches,
            queued=self._state.deliveries,
            now=self._now,
            named=heard.named,
            expects_node_alert=bool(unreported_nodes(self._state)),
        )
        return due(heard.rows.values()) if due(heard.sample()) else []

    def _incident(self, channel: str, found: Finding) -> str:
        """Return the problem's key in `INCIDENTS`, from before an upgrade or a change of style."""
        problem = found.problem
        is_about_runs = problem.kind in ("failure", "late", "deadline", "too_long")
        key = f"{channel}/job/{problem.job_id}" if is_about_runs else f"{channel}/{problem.key}"
        alert = INCIDENTS.of(self._state).get(key)
        if alert is None or (found.alert and problem.since and problem.since > alert.at):
            return ""
        return key

    def _compare(
        self, row: Reported | None, found: Finding | None, *, is_wanted: bool
    ) -> Reported | None:
        job_id = found.problem.job_id if found else row and row.problem.job_id
        if job_id in LATE_REPORTS.of(self._state) and not (found and found.alert):
            return news.during_backlog(row)
        return self._updated(row, found, is_wanted=is_wanted)

    def _updated(
        self, row: Reported | None, found: Finding | None, *, is_wanted: bool
    ) -> Reported | None:
        state = self._state
        now = self._now
        last = state.delivered.get(row.delivery) if row else None
        # An unconfirmed email has probably arrived, three times.
        if row and last and last.state == "dropped" and not last.unconfirmed:
            row = news.after_loss(row, now)
        if found is not None and is_wanted:
            updated = news.with_late_failures(row, news.while_open(row, found, now), found, now)
            row = messages.with_change(state, row, updated, found)
        if row is None:
            return None
        if found is not None and not found.is_over:
            return row if is_wanted else news.while_quiet(row)
        ending = self._findings.ending(state, row, now)
        if ending is None:
            return row
        ended = news.after_end(row, ending, now, is_unaided=has_healed_itself(state, ending))
        return row if ended is None and row.delivery in state.deliveries else ended

    async def _send(self, channel: str, batch: timing.Batch) -> dict[str, Reported]:
        """Add a message, and return its rows as they are afterward."""
        state = self._state
        now = self._now
        rows = messages.in_order(batch.rows)
        first = rows[0].problem
        found = self._findings.current.get(first.key)
        alert = None
        if found is not None and (alert := self._findings.alert_for(state, found, now)):
            alert = messages.with_routed_jobs(state, channel, alert)
        message = ProblemMessage(
            id=run_id(first.key, now, f"{first.status}:{rows[0].delivery}", channel),
            channel=channel,
            notice=messages.compose(rows, alert, now),
        )
        self._parts.append(("messages", message))
        return {
            it.problem.key: replace(
                news.after_sending(it, now), delivery=message.id, was_in_update=batch.is_update
            )
            async for it in paced(rows)
        }


class ProblemReporter:
    """Runs on every member, and reports on the leader: at once for an alert, else periodically."""

    def __init__(self, *, name: str, replica: Replica, clock: Clock, findings: Findings) -> None:
        self._by = f"node:{name}"
        self._replica = replica
        self._clock = clock
        self._findings = findings
        self._wakeup = asyncio.Event()
        self._term = 0
        self._failures = 0
        self._progress = Progress()

    async def run(self) -> None:
        self._term = 0  # after a crash, the last comparison may be incomplete
        unsubscribe = self._replica.subscribe(self._on_applied)
        unwatch = self._replica.on_status_change(lambda _: self._wakeup.set())
        try:
            while True:
                self._wakeup.clear()
                await self._round()
        finally:
            unsubscribe()
            unwatch()

    async def _round(self) -> None:
        status = self._replica.status()
        if status.role != "leader":
            self._term = 0
            await self._wakeup.wait()
            return
        try:
            await self._report(status.term)
        except CronCordError as error:
            self._term = 0  # the command may still apply
            log.warning("could not report problems: %s", error, extra={"action": "notify_failed"})
        await wait_at_most(self._clock, self._wakeup, CHECK_SECONDS)
        if not (self._replica.state.channels or ACKNOWLEDGED.of(self._replica.state)):
            await next_change(self._replica)

    async def _report(self, term: int) -> None:
        if self._term != term:
            await self._replica.barrier()
            self._term = term
            self._progress = Progress()
        state = self._replica.state
        began = self._clock.monotonic()
        self._failures = len(state.failures)
        report = Report(state, self._findings, to_milliseconds(self._clock.now()), self._progress)
        commands = await report.commands(term=term, by=self._by)
        took = self._clock.monotonic() - began
        for command in commands:
            if refusal := (await self._replica.propose(command)).refusal:
                raise NoLeader(refusal.message)
        await self._clock.sleep(min(4 * took, CHECK_SECONDS))  # leaves most time to the scheduler

    def _on_applied(self, *_: object) -> None:
        state = self._replica.state
        if self._term and (NEW_ALERTS.of(state) or len(state.failures) != self._failures):
            self._wakeup.set()
