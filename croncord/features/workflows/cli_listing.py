"""`croncord workflow`: list workflows and their steps."""

from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation
from croncord.cli.output import Column, echo, print_table
from croncord.cli.parser import Nouns, add_noun
from croncord.features.workflows import operations as ops


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "workflow", "list workflows (DAGs) and their steps")
    listing = add_operation(
        verbs,
        "list",
        ops.LIST_WORKFLOWS,
        _print_list,
        "list workflows with their status",
        example="croncord workflow list --tag billing",
    )
    listing.add_argument(
        "q", nargs="?", metavar="TEXT", help="words in the names or tags of the steps"
    )
    listing.add_argument(
        "--tag", action="append", help="only workflows with this tag on a step; repeatable"
    )
    add_operation(
        verbs,
        "show",
        ops.GET_WORKFLOW_GRAPH,
        _print_steps,
        "show the steps and dependencies of the workflow that a job belongs to",
        example="croncord workflow show extract",
    )


def _print_list(workflows: ops.WorkflowList) -> None:
    columns: list[Column[ops.WorkflowSummary]] = [
        Column("NAME", lambda it: fmt.cell(it.name)),
        Column(
            "STATUS",
            lambda it: it.status.outcome if it.status else "not run yet",
            priority="essential",
        ),
        Column("STEPS", lambda it: str(len(it.jobs)), "right"),
        Column("RUN", lambda it: fmt.cell(it.status and it.status.run)),
        Column("SCHEDULE", lambda it: fmt.cell("; ".join(it.schedules)), wraps=True),
    ]
    empty = "No workflows found. To create one, use `croncord job edit JOB --after UPSTREAM`."
    print_table(columns, workflows.items, empty)


def _print_steps(workflow: ops.WorkflowGraph) -> None:
    status = workflow.status
    states = (
        {job_id: it.summary or it.state for job_id, it in status.steps.items()} if status else {}
    )
    columns: list[Column[ops.WorkflowStep]] = [
        Column("STEP", lambda it: fmt.cell(it.job)),
        Column("STATE", lambda it: fmt.cell(states.get(it.job_id)), priority="essential"),
        Column("AFTER", _upstream, priority="essential", wraps=True),
        Column("SCHEDULE", lambda it: fmt.cell(it.schedule), wraps=True),
    ]
    print_table(columns, workflow.steps, "")
    if status:
        echo(f"Workflow run {status.run}: {status.outcome}, {status.summary}.")


def _upstream(step: ops.WorkflowStep) -> str:
    names = (it.job if it.on == "success" else f"{it.job}:{it.on}" for it in step.after)
    return fmt.cell((" and " if step.after_mode == "all" else " or ").join(names))
