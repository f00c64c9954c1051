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
    tone = "run" if run.state in OPEN_STATES else "ok"
    before = None
    for word, at in _past_events(run, with_scheduler=with_scheduler):
        remark = "" if before is None else _since(before, at)
        if word == "Assigned" and run.node:
            remark = f"to {run.node}, {remark}".removesuffix(", ")
        yield Step(word, at, remark, "mute" if word == "Scheduled" else tone)
        before = at
    if run.reason == "unreported":
        yield Step("Not reported", run.finished_at, f"by {run.delegated_to}", "warn")
    elif run.finished_at:
        word = "Marked as lost" if run.state == "lost" else "Finished"
        yield Step(word, run.finished_at, _since(before, run.finished_at), _result_tone(run))
    elif run.state == "running":
        yield Step("Running", None, "", "run")
    elif run.state in OPEN_STATES:
        yield Step("Not started", None, "", "mute")


def _past_events(run: RunView, *, with_scheduler: bool) -> list[tuple[str, str]]:
    """Return the name and time of each event before the run's end, oldest first."""
    times: dict[str, str | None] = {"Scheduled": run.due_at}
    if with_scheduler:
        times["Created"] = run.decided_at
        times["Assigned"] = run.assigned_at
        # A node starts the first attempt of an autonomous job without a claim.
        if run.attempt > 1 or not run.delegated_to:
            times["Claimed"] = run.claimed_at
    times["Started"] = run.started_at
    times["Marked as lost"] = run.lost_at
    times["Node reconnected"] = run.reconnected_at
    past = [(word, at) for word, at in times.items() if at]
    if run.state == "running" and run.claimed_at and not (run.started_at or with_scheduler):
        past.append(("Started", run.claimed_at))  # the exact start is recorded later
    return sorted(past, key=lambda event: event[1])


def _result_tone(run: RunView) -> str:
    if run.state == "succeeded":
        return "ok"
    return "bad" if run.state in BROKEN_STATES else "warn"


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
