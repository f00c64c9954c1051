"""The timelines of a run and of a request to kill it. Pure."""

from collections.abc import Iterator
from typing import NamedTuple

from croncord.domain.runs.explanation import unconfirmed_kill_text
from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.domain.runs.status import BROKEN_STATES
from croncord.operations.runs import RunView
from croncord.web.format import duration, instant, person, seconds_between


class Step(NamedTuple):
    """A past or expected event in the run's timeline."""

    word: str
    at: str | None
    """None if the event has not happened yet."""
    remark: str
    tone: str


def steps(run: RunView, *, with_scheduler: bool = False) -> Iterator[Step]:
    """Yield the events of a run's timeline, each with the time since the previous one."""
    is_open = run.state in OPEN_STATES
    times = {
        "Scheduled": run.due_at,
        "Created": with_scheduler and run.decided_at,
        "Assigned": with_scheduler and run.assigned_at,
        "Claimed": with_scheduler and (run.attempt > 1 or not run.delegated_to) and run.claimed_at,
        "Started": run.started_at,
        "Marked as lost": run.lost_at,
        "Node reconnected": run.reconnected_at,
    }
    past = [(word, at) for word, at in times.items() if at]
    if run.state == "running" and run.claimed_at and not (run.started_at or with_scheduler):
        past.append(("Started", run.claimed_at))  # the exact start is recorded later
    past.sort(key=lambda step: step[1])
    before = None
    for word, at in past:
        remark = "" if before is None else _since(before, at)
        if word == "Assigned" and run.node:
            remark = f"to {run.node}, {remark}".removesuffix(", ")
        yield Step(word, at, remark, "mute" if word == "Scheduled" else "run" if is_open else "ok")
        before = at
    if run.reason == "unreported":
        yield Step("Not reported", run.finished_at, f"by {run.delegated_to}", "warn")
    elif run.finished_at:
        tone = "ok" if run.state == "succeeded" else "bad" if run.state in BROKEN_STATES else "warn"
        yield Step("Finished", run.finished_at, _since(before, run.finished_at), tone)
    elif is_open:
        is_running = run.state == "running"
        yield Step(
            "Running" if is_running else "Not started", None, "", "run" if is_running else "mute"
        )


def kill_steps(run: RunView) -> Iterator[Step]:
    """Yield the progress of a kill: requested, signal sent, stop confirmed."""
    kill = run.kill
    if not kill:
        return
    by = f"by {person(kill.by)}" if kill.by else kill.reason.replace("_", " ")
    yield Step("Kill requested", kill.requested_at, by, "warn")
    grace = kill.grace_seconds
    is_pending = not (kill.confirmed_at or kill.is_unconfirmed)
    if kill.signalled_at:
        left = f"SIGKILL follows after {grace} s" if is_pending else ""
        yield Step("SIGTERM sent", kill.signalled_at, left, "warn")
    elif is_pending:
        where = run.node or "the cluster"
        yield Step("SIGTERM", None, f"will be sent as soon as {where} responds", "mute")
    if kill.survivors:
        pids = ", ".join(map(str, kill.survivors))
        yield Step(
            "Not stopped",
            kill.confirmed_at or run.finished_at,
            f"PIDs still running: {pids}",
            "bad",
        )
    elif kill.is_unconfirmed:
        remark = unconfirmed_kill_text(run.id, run.attempt, run.node, run.image)
        yield Step("Not confirmed", run.finished_at, remark, "bad")
    elif kill.proof == "runtime":
        yield Step("Stopped", kill.confirmed_at, "confirmed by the container runtime", "ok")
    elif kill.confirmed_at:
        yield Step("Stopped", kill.confirmed_at, "no processes remain", "ok")
    else:
        yield Step("Stopping", None, "waiting for the node to confirm", "mute")


def _since(before: str | None, at: str) -> str:
    passed = seconds_between(before, at)
    return "" if passed is None or instant(before) is None else f"+{duration(passed)}"
