"""Explanation of a run record as a timeline of decisions, actors and rules.

The sentences of the reasons are in `croncord.domain.reasons`. `croncord.service.jobs.why` looks up
the record.
"""

from collections.abc import Callable, Iterator
from datetime import datetime
from types import MappingProxyType

import msgspec

from croncord.domain.model import JobSpec
from croncord.domain.reasons import REASONS, stopped_responding
from croncord.domain.runs.exit_codes import forbids_retry
from croncord.domain.runs.gates import is_for_boot_or_join
from croncord.domain.runs.lifecycle import (
    HANDOVER,
    LOGS_NOT_STORED,
    WITHOUT_NODE,
    Reason,
    RunState,
    Trigger,
)
from croncord.domain.runs.record import Attempt, Run
from croncord.domain.runs.start_window import catch_up_host, is_missed_time
from croncord.domain.runs.wait import Condition, Wait
from croncord.schedule import zone_info
from croncord.text.script_outputs import shown_warning


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """A decision or event, as a sentence."""

    at: datetime | None
    text: str
    node: str | None = None
    """The node that made the decision or on which the event happened."""
    term: int | None = None
    rule: str | None = None
    """The job field or cluster rule that caused it."""


def explain_run(run: Run, spec: JobSpec | None) -> list[Step]:
    """Return the timeline of a run. `spec` is the job definition that the run pinned."""
    if run.is_missed_ping:
        return [
            Step(at=run.nominal_time, text=f"A success ping was due at {when(run.nominal_time)}."),
            Step(at=run.decided_at, text=f"The run was missed: {run.detail}."),
        ]
    timeline = [_due(run, spec), _delegation(run) if run.delegated_to else _decision(run, spec)]
    if run.approval is not None and run.approval.at is not None:
        text = f"{actor(run.approval.by)} approved the run."
        timeline.append(Step(at=run.approval.at, text=text, rule="approver"))
    timeline += _wait_steps(run)
    for attempt in run.attempts:
        timeline += _attempt(attempt, spec)
    timeline += _current_attempt(run, spec)
    return timeline


def explain_reason(reason: Reason, spec: JobSpec | None) -> str:
    """Return a reason's explanation, with the details that the job definition adds."""
    text = REASONS[reason].explanation
    match reason:
        case Reason.LATE | Reason.NO_QUORUM:
            return f"{text}; {_misfire(spec)}"
        case Reason.REPLACED if spec and spec.overlap == "replace":
            return f"{text}, because the concurrency policy is replace"
        case Reason.START_FAILED if spec and spec.container.image:
            return "the container could not be started"
        case Reason.TIMEOUT if spec and spec.timeout_seconds is not None:
            return f"{text} of {span(spec.timeout_seconds)}"
    return text


def when(instant: datetime) -> str:
    """Format a UTC time, with milliseconds only if they are not zero."""
    text = f"{instant:%Y-%m-%d %H:%M:%S}"
    thousandths = instant.microsecond // 1000
    return f"{text}.{thousandths:03d} UTC" if thousandths else f"{text} UTC"


def span(seconds: float) -> str:
    """Format a rounded duration, such as `7 s`, `90 min` or `3 h`."""
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.1f}".removesuffix(".0") + f" {unit}"
    return f"{seconds:.3f}".rstrip("0").rstrip(".") + " s"


def actor(by: str) -> str:
    """Return the display name of an actor."""
    kind, _, name = by.partition(":")
    if not by:
        return "the cluster"
    if by == HANDOVER:
        return "the handover"
    return f"the leader {name}" if kind == "node" else by


def approver(run: Run) -> str:
    """Describe who may approve a run, and until when."""
    assert run.approval is not None, "it was asked for"
    who = f"an {run.approval.role} of the job"
    other = f" other than {run.approval.asked_by}" if run.approval.asked_by else ""
    return f"{who}{other}, until {when(run.approval.until)},"


def unconfirmed_kill_text(run_id: str, attempt: int, node: str | None, image: str) -> str:
    work = f"the container croncord-{run_id}-{attempt}" if image else "the script"
    return f"{work} may still be running on {node}; check for it there"


def wait_text(wait: Wait, explain: Callable[[Condition], str] = lambda _: "") -> str:
    """Name the open conditions and the end of the wait."""
    unmet = ((it.text, explain(it)) for it in wait.conditions if not it.met_at)
    names = " and ".join(f"{text} ({cause})" if cause else text for text, cause in unmet)
    if wait.until is not None:
        return f"waiting until {when(wait.until.replace(microsecond=0))} for {names}"
    return f"waiting {'indefinitely ' if wait.since else ''}for {names}"


def hold_text(run: Run) -> str:
    """Complete the sentence "The run ..." for a held run."""
    if run.reason is Reason.CALENDAR:
        return f"is held until {run.detail} allows it to start"
    if run.reason is Reason.ROLLOUT_HELD:
        return (
            f"is held because {run.detail} after the rollout ran there. The rollout continues when "
            f"all such nodes are up or removed. To stop it, run `croncord run kill {run.id} --group`"
        )
    return f"is held until the {'job' if run.reason is Reason.PAUSED else 'cluster'} is resumed"


def _wait_steps(run: Run) -> Iterator[Step]:
    if (wait := run.wait) is None:
        return
    for it in wait.conditions:
        if it.met_at is not None:
            text = f"The condition on {it.text} was met."
            yield Step(at=it.met_at, text=text, rule="wait_for")
    if wait.end == "released":
        text = f"{actor(wait.released_by)} released the run ({wait.expiry_detail})."
        yield Step(at=wait.ended_at, text=text, rule="wait_for")
    elif wait.end == "expired" and run.reason is not Reason.WAIT_EXPIRED:
        text = f"The wait expired, and the job is set to run anyway ({wait.expiry_detail})."
        yield Step(at=wait.ended_at, text=text, rule="wait_expired")


_DUE = MappingProxyType(
    {
        Trigger.SCHEDULE: "The run was scheduled",
        Trigger.CATCH_UP: "The run could not start on time; it was scheduled",
        Trigger.EVERY_NODE: "The run was scheduled on every matching node",
        Trigger.BACKFILL: "A backfill requested the run for a past scheduled time",
        Trigger.AFTER: "The run is a step of a workflow run that was due",
        Trigger.MANUAL: "The run was started manually",
        Trigger.RETRY: "A retry was due",
        Trigger.ELSEWHERE: "The job ran outside the cluster",
        Trigger.TRIAL: "A test run was started",
    }
)


def _due(run: Run, spec: JobSpec | None) -> Step:
    if run.rerun_of:
        because = f"The run is a rerun of run {run.rerun_of}, which was due"
    else:
        because = _DUE[run.trigger]
    if is_for_boot_or_join(run):
        is_boot = spec is not None and spec.target.on_boot and not spec.target.on_join
        came = " booted" if is_boot else " joined the cluster"
        because = f"{_node(run.by)}{came}"
    text = f"{because} at {when(run.nominal_time)}"
    if spec is not None and spec.timezone != "UTC":
        local = run.nominal_time.astimezone(zone_info(spec.timezone))
        text += f" ({local:%Y-%m-%d %H:%M:%S} in {spec.timezone})"
    if run.target:
        text += f", for {run.target}"
    if run.item:
        text += f', for the item "{run.item}" ({run.shard_index + 1} of {run.shard_count})'
    elif run.shard_count > 1:
        text += f" (shard {run.shard_index + 1} of {run.shard_count})"
    rules = {
        Trigger.CATCH_UP: "misfire",
        Trigger.EVERY_NODE: "target.every_node",
        Trigger.AFTER: "after",
    }
    rule = rules.get(run.trigger, "schedule" if run.trigger is Trigger.SCHEDULE else None)
    rule = "schedule" if run.decided_by == HANDOVER else rule
    return Step(at=run.nominal_time, text=f"{text}.", rule=rule)


def _delegation(run: Run) -> Step:
    text = f"The job is autonomous, so {run.delegated_to} itself decides whether to start the run."
    return Step(at=run.decided_at, text=text, node=run.delegated_to, rule="autonomous")


def unreported_text(run: Run) -> str:
    """Complete the sentence "The run ..." for a pending run that its node has not reported."""
    return f"has not been reported by {run.delegated_to}, which may already have started it"


def _decision(run: Run, spec: JobSpec | None) -> Step:
    node = _node(run.decided_by)
    term = run.decided_term or None
    if run.trigger in (Trigger.MANUAL, Trigger.BACKFILL, Trigger.TRIAL):
        return Step(at=run.decided_at, text=f"{actor(run.by or run.decided_by)} requested the run.")
    if run.trigger is Trigger.ELSEWHERE and run.state is RunState.TIMED_OUT:
        return Step(at=run.nominal_time, text=f"{actor(run.by)} reported the start.")
    if run.trigger is Trigger.ELSEWHERE:
        return Step(at=run.decided_at, text=f"{actor(run.by)} reported the result.")
    if run.trigger is Trigger.AFTER:
        upstream = f"run {run.upstream}" if run.upstream else "a run of another job"
        text = f"The run was triggered when {upstream} finished."
        return Step(at=run.decided_at, text=text, rule="after")
    at_once = run.finished_at == run.decided_at and run.claimed_at is None and not run.attempts
    if at_once and run.reason is not None and run.kill is None:
        text = _capital(f"{actor(run.decided_by)} recorded the run as {_state_text(run.state)}")
        return Step(at=run.decided_at, text=f"{text}.", node=node, term=term)
    late = (run.decided_at - run.nominal_time).total_seconds()
    text = f"{actor(run.decided_by)} {'created' if run.wait or run.group else 'decided to start'} the run"
    if run.decided_by == HANDOVER:
        text += (
            f" {span(late)} late, because it was due while the job was being adopted or released"
        )
    elif run.trigger is Trigger.CATCH_UP:
        policy = f"the misfire policy is {spec.misfire.policy}" if spec else "of the misfire policy"
        text += f" {span(late)} late, because {policy}"
    return Step(at=run.decided_at, text=f"{_capital(text)}.", node=node, term=term)


def _attempt(attempt: Attempt, spec: JobSpec | None) -> Iterator[Step]:
    number = f"Attempt {attempt.number}"
    if attempt.claimed_at is not None:
        text = f"{number}: {attempt.node} accepted the run."
        yield Step(at=attempt.claimed_at, text=text, node=attempt.node)
    ended = _ending(attempt.state, attempt.exit_code, attempt.signal)
    why = f": {explain_reason(attempt.reason, spec)}" if attempt.reason else ""
    if attempt.state is RunState.LOST and attempt.reason is Reason.NODE_DOWN:
        why = f": {stopped_responding(attempt.node)}"
    rule = "delivery" if attempt.state is RunState.LOST else "retries"
    yield Step(
        at=attempt.finished_at,
        text=f"{number} on {attempt.node or 'no node'} {ended}{why}. Another attempt was scheduled.",
        node=attempt.node or None,
        rule=rule,
    )


def _current_attempt(run: Run, spec: JobSpec | None) -> Iterator[Step]:
    attempt = f"attempt {run.attempt} " if run.attempts else ""
    if run.assigned_at is not None and run.node is not None:
        yield Step(
            at=run.assigned_at,
            text=f"{_capital(actor(run.assigned_by))} assigned {attempt or 'the run '}to {run.node}.",
            node=_node(run.assigned_by),
            term=run.assigned_term or None,
            rule=f"target.strategy {spec.target.strategy}" if spec else "target",
        )
    if run.claimed_at is not None and (run.attempts or not run.delegated_to):
        text = f"{run.node} accepted the run, and the cluster confirmed the assignment."
        yield Step(at=run.claimed_at, text=text, node=run.node)
    if run.started_at is not None:
        where = run.node or "a host outside the cluster"
        text = f"The {'container run' if run.image else 'script'} started on {where}"
        late = (run.started_at - run.due_at).total_seconds()
        text += f", {span(late)} after it was due" if late >= 1 else ""
        text += f", with the image {run.image}" if run.image else ""
        yield Step(at=run.started_at, text=f"{text}.", node=run.node)
    if run.reconnected is not None:
        text = f"{stopped_responding(run.node)}, so the run was marked as lost."
        yield Step(at=run.reconnected.lost_at, text=text, rule=_rule(Reason.NODE_DOWN))
        text = (
            f"{run.node} reconnected and reported the run's status, so the run is no longer lost."
        )
        yield Step(at=run.reconnected.at, text=text, node=run.node)
    if run.kill is not None:
        yield Step(
            at=run.kill.requested_at,
            text=f"{_capital(actor(run.kill.by))} requested to kill the run.",
            rule=run.kill.reason,
        )
    yield _now_or_end(run, spec)
    if run.is_kill_unconfirmed:
        text = f"The kill was not confirmed: {unconfirmed_kill_text(run.id, run.attempt, run.node, run.image)}."
        yield Step(at=run.finished_at, text=text, node=run.node)


def _now_or_end(run: Run, spec: JobSpec | None) -> Step:
    if run.state is RunState.RUNNING:
        return Step(at=None, text=f"The run is in progress on {run.node}.", node=run.node)
    if run.state is RunState.PENDING and run.node is not None:
        text = f"The run is waiting for {run.node} to accept it, and starts no earlier than {when(run.due_at)}."
        return Step(at=None, text=text, node=run.node)
    if run.awaits_approval:
        text = f"The run is waiting for {approver(run)} to approve it."
        return Step(at=None, text=text, rule="approver")
    awaits_report = run.is_open and run.is_unreported  # it stays unreported once it is lost
    if run.is_waiting or run.awaits_turn or run.is_held or awaits_report:
        return _waiting(run)
    if run.state is RunState.PENDING:
        return _queued(run, spec)
    return _end(run, spec)


def _queued(run: Run, spec: JobSpec | None) -> Step:
    if run.reason:
        why = f": {explain_reason(run.reason, spec)}"
    else:
        why = f" until it is due at {when(run.due_at)}, or until the runs ahead of it have finished"
    return Step(at=None, text=f"The run is queued{why}{_detail(run)}.", rule=_rule(run.reason))


def _end(run: Run, spec: JobSpec | None) -> Step:
    cause, rule = _cause(run, spec)
    text = f"The run {_ending(run.state, run.exit_code, run.signal)}"
    if _was_ended_by_decision(run):
        text += f" by {actor(run.ended_by)}"
    text += f"{cause}{_detail(run)}"
    if spec and catch_up_host(spec) and run.reason in WITHOUT_NODE and is_missed_time(run):
        text += f"; {_misfire(spec)}"
    return Step(
        at=run.finished_at,
        text=f"{text}.",
        node=_node(run.ended_by) or run.node,
        term=run.ended_term or None,
        rule=rule,
    )


def _was_ended_by_decision(run: Run) -> bool:
    """Whether the sentence names an actor, as in "was skipped by the leader n1"."""
    may_have_run = run.claimed_at or run.delegated_to or run.trigger is Trigger.ELSEWHERE
    return bool(run.ended_by) and not may_have_run and run.state is not RunState.FAILED


def _detail(run: Run) -> str:
    return f" ({run.detail})" if run.detail else ""


def _cause(run: Run, spec: JobSpec | None) -> tuple[str, str | None]:
    """Return the clause that explains a run's end, and the setting that caused it."""
    if run.reason is Reason.LATE and run.ended_by == HANDOVER:  # the detail explains it
        return "", None
    if run.state is RunState.LOST and run.reason is Reason.NODE_DOWN:
        return ("" if run.detail else f": {stopped_responding(run.node)}"), _rule(run.reason)
    if special := _special_cause(run, spec):
        return special
    if run.reason is None:
        return "", None
    return f": {explain_reason(run.reason, spec)}", _rule(run.reason)


def _special_cause(run: Run, spec: JobSpec | None) -> tuple[str, str | None] | None:
    """Return the clause and the setting for an end that its reason alone would misdescribe."""
    if run.variant == "nothing_after_failure":  # the detail explains it
        return "", "exit_codes.nothing"
    if run.reason is Reason.LATE and run.delegated_to:
        return f": {run.delegated_to} could not start it on time; {_misfire(spec)}", "misfire"
    if run.reason is Reason.WARNING:
        return _warning_cause(run)
    if run.reason is Reason.NOTHING_TO_DO and run.state is RunState.SKIPPED:
        return ": an upstream job had nothing to do", "after"
    if run.reason is Reason.NOTHING_TO_DO and run.exit_code is None:
        return ": there was nothing to do, so its branch of the workflow ends", "for_each"
    if spec is not None and forbids_retry(spec.exit_codes, run):
        return ", which is never retried", "exit_codes.no_retry"
    return None


def _warning_cause(run: Run) -> tuple[str, str | None] | None:
    if run.messages.warnings:
        warning = shown_warning(run.messages.warnings[-1])
        if warning == LOGS_NOT_STORED or run.detail.startswith(warning):
            return "", None  # the node's own warning, which the detail has too
        return f': the script printed the warning "{warning}"', None
    if run.wait and run.wait.warning and run.detail:
        return ": its inputs may have been incomplete", "wait_for"
    return None


def _waiting(run: Run) -> Step:
    """Explain a wait for the node's report, a condition, the end of a hold or the run's turn."""
    if run.is_unreported:
        return Step(at=None, text=f"The run {unreported_text(run)}.", rule="autonomous")
    if run.wait is not None and run.is_waiting:
        return Step(at=None, text=f"The run is {wait_text(run.wait)}.", rule="wait_for")
    if run.is_held:
        return Step(at=None, text=f"The run {hold_text(run)}.", rule=_rule(run.reason))
    return Step(at=None, text="The run is waiting for its turn in its group.", rule="rollout")


def _ending(state: RunState, exit_code: int | None, signal: int | None) -> str:
    if signal is not None and state is RunState.FAILED:
        return f"was terminated by signal {signal}"
    if state in (RunState.FAILED, RunState.SUCCEEDED) and exit_code is not None:
        return f"{state} with exit code {exit_code}"
    return _ENDINGS[state]


_ENDINGS = MappingProxyType(
    {
        RunState.PENDING: "is queued",
        RunState.RUNNING: "is running",
        RunState.SUCCEEDED: "succeeded",
        RunState.FAILED: "failed",
        RunState.TIMED_OUT: "timed out",
        RunState.KILLED: "was killed",
        RunState.SKIPPED: "was skipped",
        RunState.MISSED: "was missed",
        RunState.LOST: "was lost, and may or may not have finished",
    }
)


def _state_text(state: RunState) -> str:
    return str(state).replace("_", " ")


def _capital(text: str) -> str:
    return "T" + text[1:] if text.startswith("the ") else text


def _node(by: str) -> str | None:
    kind, _, name = by.partition(":")
    return name if kind == "node" else None


def _rule(reason: Reason | None) -> str | None:
    return REASONS[reason].rule if reason is not None else None


def _misfire(spec: JobSpec | None) -> str:
    if spec is None:
        return "the misfire policy does not catch up on it"
    if catch_up_host(spec):
        return "one later run stands for all missed times at which the host was up"
    misfire = spec.misfire
    within = f"within {span(misfire.window_seconds)}"
    if misfire.policy == "skip":
        return "the misfire policy is skip, so missed runs are not caught up"
    if misfire.policy == "run_once":
        return (
            f"the misfire policy is run_once, so only the newest missed run {within} is caught up"
        )
    most = f"the newest {misfire.max_runs} " if misfire.max_runs else ""
    return f"the misfire policy is run_all, so only {most}missed runs {within} are caught up"
