"""`croncord status`: what is wrong, what is running and which nodes are up, on one screen."""

import argparse
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Final, Literal

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.cluster.health import coloured
from croncord.cli.output import echo, print_json
from croncord.cli.parser import Nouns, add_verb
from croncord.client.http import Transport
from croncord.domain.health import HealthCheck, named
from croncord.errors import NoLeader
from croncord.operations import ReadInput
from croncord.operations.cluster import GET_CLUSTER, ClusterView
from croncord.operations.health_checks import (
    has_leader,
    is_expected,
    nodes_up,
    unlisted_checks,
)
from croncord.operations.problems import LIST_PROBLEMS, OpenProblem, ProblemsQuery
from croncord.operations.runs import LIST_RUNS, RunsQuery, RunView

_ITEMS_READ: Final = 100
_CAUSES_SHOWN: Final = 4
_RUNS_SHOWN: Final = 3
_NODES_SHOWN: Final = 8
_TEXT_COLUMNS: Final = 100
_ERROR_COLUMNS: Final = 150
_MAY_HAVE_ENDED: Final = "; that node is down, so the run may have ended"


def add_parser(nouns: Nouns[Any]) -> None:
    about = "show what is wrong, what is running and which nodes are up"
    verb = add_verb(nouns, "status", connected(_show_status), about, example="croncord status")
    verb.description = (
        "Show what is wrong, what is running and which nodes are up.\n"
        "Exits with 1 if something needs attention, or with 3 if there is no leader."
    )


async def _show_status(client: Transport, args: argparse.Namespace) -> int:
    reply = await client.call(GET_CLUSTER, ReadInput())
    cluster = reply.value
    # Without a leader, waiting for a quorum to confirm the lists would only delay the report.
    stale: Literal["", "allow"] = "" if has_leader(cluster) else "allow"
    at_most = None if args.json else _ITEMS_READ
    problems = await client.call_all(LIST_PROBLEMS, ProblemsQuery(stale=stale), at_most=at_most)
    running, queued = [
        await client.call_all(LIST_RUNS, RunsQuery(state=(state,), stale=stale), at_most=at_most)
        for state in ("running", "pending")
    ]
    checks = unlisted_checks(cluster)
    if args.json:
        lists = {"problems": problems.json, "running": running.json, "queued": queued.json}
        print_json({"cluster": reply.json, **lists})
    else:
        _print_heading(cluster)
        _print([*_check_lines(checks), *_problem_lines(cluster, problems.value), ""])
        _print([*_run_lines(cluster, running.value, queued.value), "", *_node_lines(cluster)])
    if not has_leader(cluster):
        return NoLeader.exit_code
    has_open_problem = any(not it.acknowledged_at for it in problems.value)
    return 1 if has_open_problem or any(it.verdict == "bad" for it in checks) else 0


def _print(lines: Iterable[str]) -> None:
    for line in lines:
        echo(fmt.printable(line))


def _print_heading(cluster: ClusterView) -> None:
    health = cluster.health
    echo(coloured(health.title, health))
    if not has_leader(cluster):
        _print(_check_lines([it for it in health.checks if it.check == "quorum"]))
    if cluster.paused:
        echo("  No scheduled runs start while the cluster is paused.")
        echo("    -> croncord cluster resume")
    if not cluster.jobs and has_leader(cluster):
        echo("  There are no jobs to show. To create one, see `croncord job create --help`.")


def _problem_lines(cluster: ClusterView, problems: Sequence[OpenProblem]) -> Iterator[str]:
    """Describe the first causes of the unacknowledged problems, and count the rest."""
    needing_attention = [it for it in problems if not it.acknowledged_at]
    causes = _by_cause(needing_attention)
    # Below a heading such as "n2 is down", other problems would read like its consequences.
    has_other_cause = any(group[0].kind != "nodes" for group in causes)
    if has_other_cause and cluster.problems_title not in ("", cluster.health.title):
        yield from ("", cluster.problems_title)
    for group in causes[:_CAUSES_SHOWN]:
        affected = sorted({it.name for it in needing_attention if it.caused_by == group[0].key})
        yield from _cause_lines(group, affected)
    if len(causes) > _CAUSES_SHOWN or len(problems) == _ITEMS_READ:
        yield "  For the other problems: croncord problem list"
    elif acknowledged := [*dict.fromkeys(it.name for it in problems if it.acknowledged_at)]:
        yield f"  Acknowledged: {named(acknowledged)}"


def _by_cause(problems: Sequence[OpenProblem]) -> list[list[OpenProblem]]:
    """Group the jobs that fail with one error, and leave out the consequences of a listed problem."""
    keys = {it.key for it in problems}
    groups: dict[tuple[str, str], list[OpenProblem]] = {}
    for it in problems:
        if it.caused_by not in keys:
            cause = (it.summary, it.detail) if it.kind == "failure" else (it.key, "")
            groups.setdefault(cause, []).append(it)
    return [*groups.values()]


def _cause_lines(group: Sequence[OpenProblem], affected: Sequence[str]) -> Iterator[str]:
    first = group[0]
    times = [it.since for it in group if it.since]
    since = f" ({fmt.relative(min(times), datetime.now(UTC))})" if times else ""
    yield f"  {named([it.name for it in group])} {first.summary}{since}"
    if first.detail:
        yield f"    {fmt.clip(first.detail, _ERROR_COLUMNS)}"
    if affected:
        yield f"    This affects {named(affected)}."
    if first.advice:
        yield f"    -> {first.advice}" + ("   # and likewise for the others" if group[1:] else "")


def _check_lines(checks: Sequence[HealthCheck]) -> Iterator[str]:
    for it in checks[:_CAUSES_SHOWN]:
        yield from _wrapped("  ", it.message)
        yield from _wrapped("    -> ", it.advice)
    if checks[_CAUSES_SHOWN:]:
        yield "  For the other checks: croncord doctor"


def _wrapped(prefix: str, text: str) -> list[str]:
    return textwrap.wrap(
        text,
        _TEXT_COLUMNS,
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _run_lines(
    cluster: ClusterView, running: Sequence[RunView], queued: Sequence[RunView]
) -> Iterator[str]:
    now = datetime.now(UTC)
    down = {it.name for it in cluster.nodes if it.state == "down"}
    yield f"{_count(running)} running" if running else "Nothing is running"
    for it in running[:_RUNS_SHOWN]:
        started = f", started {fmt.relative(it.claimed_at, now)}" if it.claimed_at else ""
        place = f" on {it.node}" if it.node else ""
        yield f"  {fmt.cell(it.job)}{place}{started}" + (_MAY_HAVE_ENDED if it.node in down else "")
    if running[_RUNS_SHOWN:]:
        yield "  For the others: croncord run list --state running"
    if queued:
        yield f"{_count(queued)} queued: {named([*dict.fromkeys(map(_queued_name, queued))])}"


def _queued_name(run: RunView) -> str:
    needs_approval = run.approval and not run.approval.by
    return fmt.cell(run.job) + (" (needs approval)" if needs_approval else "")


def _count(runs: Sequence[RunView]) -> str:
    return f"{len(runs)} or more" if len(runs) == _ITEMS_READ else str(len(runs))


def _node_lines(cluster: ClusterView) -> Iterator[str]:
    names: dict[str, list[str]] = {"up": []}
    for it in filter(is_expected, cluster.nodes):
        names.setdefault(it.state, []).append(it.name)
    names["not returned"] = [it.name for it in cluster.awaited_nodes]
    up = names.pop("up")
    yield nodes_up(cluster) + (f": {named(up, shown=_NODES_SHOWN)}" if up else "")
    for state, others in names.items():
        if others:
            yield f"  {state}: {named(others, shown=_NODES_SHOWN)}"
