"""Change events for pages and scripts. An event has a kind and an ID; clients fetch details."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from croncord.domain.runs.record import Run
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, sees_job_id, sees_tags
from croncord.service.jobs.views import job_state
from croncord.state.command import Command
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, Outcome

Event = dict[str, Any]
EventListener = Callable[[Event], None]


_PUBLIC_KINDS = frozenset({"node", "calendar", "cluster"})
"""Kinds of events that belong to no job."""


class EventFeed:
    """Converts committed commands to events, once for all listeners.

    Events are `{index, kind: job|run|acknowledgment|node|calendar|source|cluster, ...}` with IDs,
    names and states, in commit order. `progress` events are not replicated and arrive about once a
    second.
    """

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._listeners: dict[object, EventListener] = {}
        replica.subscribe(self._applied)
        replica.on_status_change(self._status_changed)

    def listen(self, listener: EventListener) -> Callable[[], None]:
        """Subscribe to all future events. Return the unsubscribe function."""
        key = object()
        self._listeners[key] = listener

        def stop() -> None:
            self._listeners.pop(key, None)

        return stop

    def listen_as(self, caller: Caller, listener: EventListener) -> Callable[[], None]:
        """Subscribe to the events that the caller can see."""

        def forward(event: Event) -> None:
            if sees_event(self._replica.state, caller, event):
                listener(event)

        return self.listen(forward)

    def _applied(self, index: int, command: Command, outcome: Outcome) -> None:
        if outcome.refusal is None and self._listeners:
            for event in _events(self._replica.state, command, outcome):
                self._publish({"index": index} | event)

    def publish_progress(self, percents: Mapping[str, float]) -> None:
        """Publish the progress of scripts: `{kind: progress, id, job, job_id, percent}`."""
        if not self._listeners:
            return
        index = self._replica.status().applied_index
        for run_id, percent in percents.items():
            run = self._replica.state.open_runs.get(run_id)
            if run is not None:
                fields = {"id": run.id, "job": run.job, "job_id": run.job_id, "percent": percent}
                self._publish({"index": index, "kind": "progress"} | fields)

    def _status_changed(self, status: ReplicaStatus) -> None:
        self._publish(
            {
                "index": status.applied_index,
                "kind": "cluster",
                "change": "leader",
                "leader": status.leader,
                "term": status.term,
                "quorum": status.has_quorum,
            }
        )

    def _publish(self, event: Event) -> None:
        for listener in tuple(self._listeners.values()):
            listener(event)


def sees_event(state: ClusterState, caller: Caller, event: Event) -> bool:
    """Whether the event concerns something that the caller can see."""
    if event["kind"] == "job":
        return sees_tags(caller, event["tags"])
    if "job_id" in event:
        return sees_job_id(state, caller, event["job_id"])
    if event["kind"] == "source" and not sees_all(caller):
        source = SOURCES.of(state).get(event["name"])
        return source is not None and caller.may_plan_source(source.spec.tags)
    return event["kind"] in _PUBLIC_KINDS or sees_all(caller)


def _events(state: ClusterState, command: Command, outcome: Outcome) -> Iterable[Event]:
    yield from command.events(outcome)
    for step in outcome.steps:
        yield from step.events
    runs = {run.id: run for run in outcome.rows}
    for run_id in command.affected_run_ids():
        run = runs.get(run_id) or state.open_runs.get(run_id)
        if run is not None:
            runs[run_id] = run
    runs |= {run.id: run for run in _opened(state, command, runs.values())}
    job_states = {
        job_id: job_state(state, state.jobs[job_id])
        for job_id in {run.job_id for run in runs.values()}
        if job_id in state.jobs
    }
    yield from (_run_event(run, job_states.get(run.job_id)) for run in runs.values())


def _opened(state: ClusterState, command: Command, known: Iterable[Run]) -> Iterable[Run]:
    """Yield the active runs that the command created in addition to those it names."""
    for row in known:
        if not row.is_open:
            for job in state.jobs_after(row.job):
                yield from (run for run in state.runs_of_job(job.id) if run.upstream == row.id)
    yield from command.created_runs(state)


def _run_event(run: Run, state_of_job: str | None) -> Event:
    return {
        "kind": "run",
        "id": run.id,
        "job": run.job,
        "job_id": run.job_id,
        "state": str(run.state),
        "node": run.node,
        "attempt": run.attempt,
        "job_state": state_of_job,
    }
