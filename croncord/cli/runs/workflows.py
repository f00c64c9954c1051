"""Printing the steps of a workflow, and waiting for them with progress on standard error."""

from contextlib import aclosing
from typing import NamedTuple

from croncord.cli import format as fmt
from croncord.cli.output import Column, echo, note, print_json, print_table, state_colour
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.client.waiting import watch
from croncord.domain.reasons import lost_cause, reason_words
from croncord.operations.runs import GET_WORKFLOW, FlowPart, FlowView, RunView, WorkflowQuery


class _Row(NamedTuple):
    part: FlowPart
    run: RunView | None


async def wait_for_workflow(
    client: Transport, run_id: str, *, note_steps: bool = True
) -> Reply[FlowView]:
    """Return the workflow of a run once it has finished. Print each step whose state changes."""
    before: dict[str, str] | None = None
    async with aclosing(watch(client, GET_WORKFLOW, WorkflowQuery(flow=run_id))) as replies:
        async for reply in replies:
            flow = reply.value
            if note_steps and (flow.state == "running" or before is not None):
                before = _note_changes(flow, before or {})
            if flow.state != "running":
                return reply
    raise AssertionError("watch never ends")


def _note_changes(flow: FlowView, before: dict[str, str]) -> dict[str, str]:
    for step in flow.parts:
        if step.state != before.get(step.job_id, "waiting"):
            note(f"{fmt.cell(step.job)}: {step.state.replace('_', ' ')}")
    return {step.job_id: step.state for step in flow.parts}


async def report_workflow(
    client: Transport, run_id: str, *, as_json: bool, quiet: bool = False
) -> int:
    """Wait for the workflow of a run, print its result, and return the exit status.

    `quiet` leaves standard output to the logs.
    """
    reply = await wait_for_workflow(client, run_id)
    flow = reply.value
    result = describe_result(flow)
    if quiet:
        note(result)
    elif as_json:
        print_json(reply.json)
    else:
        print_steps(flow)
        echo(result)
    return 0 if flow.outcome == "succeeded" else 1


def describe_result(flow: FlowView) -> str:
    return f"Workflow {flow.outcome}: {fmt.printable(flow.summary)}."


def print_steps(flow: FlowView) -> None:
    rows = [_Row(part, run) for part in flow.parts for run in _lines(part)]
    columns: list[Column[_Row]] = [
        Column("JOB", lambda r: fmt.cell((r.run or r.part).job)),
        Column("STATE", lambda r: (r.run or r.part).state, colour=state_colour),
        Column("RUN", lambda r: fmt.cell(r.run and r.run.id), priority="high"),
        Column("NODE", lambda r: fmt.cell(r.run and r.run.node)),
        Column(
            "TYPICAL DURATION", lambda r: fmt.took(r.part.usual_ms), align="right", priority="low"
        ),
        Column("DEPENDS ON", lambda r: fmt.cell(r.part.after)),
        Column("DETAILS", lambda r: fmt.cell(_step_details(*r)), priority="essential", wraps=True),
    ]
    if any(row.run and row.run.item for row in rows):
        columns.insert(1, Column("ITEM", lambda r: fmt.cell(r.run and r.run.item), priority="high"))
    print_table(columns, rows, "")
    for part in flow.parts:
        if part.summary and any(run.group for run in part.runs):
            echo(f"{fmt.cell(part.job)} {part.summary}.")


def _lines(part: FlowPart) -> list[RunView | None]:
    """Return a step's runs, preceded by None if the step is waiting or was not started."""
    to_come = [None] if part.state in {"waiting", "not_started"} else []
    return [*to_come, *part.runs]


def _step_details(part: FlowPart, run: RunView | None) -> str:
    from croncord.text.error_line import last_line  # noqa: PLC0415  # slow to import

    if part.text and run is _lines(part)[0]:
        return part.text
    if run is None or (run.state == "succeeded" and not run.reason):
        return ""
    if run.reason == "warning" and run.messages.warnings:
        return f"warning: {run.messages.warnings[-1]}"
    reason = lost_cause(run) or reason_words(run.reason)
    if run.signal:
        ended = f"signal {run.signal}"
    elif run.exit_code:
        ended = f"exit {run.exit_code}"
    else:
        ended = ""
    has_cause = run.reason not in (None, "dependency_failed")
    detail = run.detail if has_cause and not run.started_at else ""
    return ": ".join(filter(None, (reason, ended, run.error or last_line(run.excerpt) or detail)))
