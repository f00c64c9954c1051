"""The reason why a file condition is not met, from the nodes' heartbeats."""

from collections.abc import Sequence
from typing import Final

from croncord.domain.model import join_names
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition
from croncord.protocol.file_checks import STATUS_TEXTS, status_key
from croncord.protocol.vitals import NodeReport
from croncord.state.state import ClusterState
from croncord.state.waiting.file_conditions import checks_files

_FRESH_SECONDS: Final = 15


def file_status(
    state: ClusterState, run: Run, condition: Condition, node_reports: Sequence[NodeReport]
) -> str:
    wait = run.wait
    job = state.job_version(run.job_id, run.job_version)
    if wait is None or wait.since is None or job is None:
        return STATUS_TEXTS["unchecked"]
    if not wait.needs_file_checks:
        return "a new file is chosen after the jobs have succeeded"
    key = status_key(job.id, job.version, wait.conditions.index(condition), condition.file)
    fresh = (it.vitals for it in node_reports if it.age_seconds < _FRESH_SECONDS)
    reported = {it.name: it.awaited_files for it in fresh}
    nodes: dict[str, list[str]] = {}
    for node in state.nodes.values():
        if node.up and run.required_node in ("", node.name) and checks_files(state, job, node):
            files = reported.get(node.name)
            status = "unchecked"
            if files is not None and files.newest_wait >= wait.since:
                status = files.exceptions.get(key, files.usual)
            nodes.setdefault(STATUS_TEXTS.get(status, "not ready"), []).append(node.name)
    if not nodes:
        subject = f"{run.required_node} is not" if run.required_node else "no matching node is"
        return f"{subject} available to check it"
    seen = "; ".join(f"{join_names(names)}: {text}" for text, names in sorted(nodes.items()))
    return seen + _ways_out(run, condition, nodes)


def _ways_out(run: Run, condition: Condition, nodes: dict[str, list[str]]) -> str:
    """Return advice if no node has the version of a `new` file that an absent node received."""
    found = condition.found
    if found is None or any(found.node in names for names in nodes.values()):
        return ""
    if not nodes.keys() <= {STATUS_TEXTS["other_file"], STATUS_TEXTS["missing"]}:
        return ""
    kill = f"croncord run kill {run.id}{' --group' if run.group else ''}"
    return f"; bring {found.node} back, or give up this file with `{kill}`"
