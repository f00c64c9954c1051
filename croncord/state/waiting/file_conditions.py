# Replicated state: CONTRIBUTING.md says how to change it.
"""File conditions: a node's report that it has the files of a waiting run."""

from collections.abc import Iterable
from datetime import date
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from croncord.domain.feature_level import Rule
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.jobs.file_pattern import path_matches, with_date
from croncord.domain.model import Job, Value
from croncord.domain.node_model import Node
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition, FileId, ReceivedFile, Wait
from croncord.state.cluster.reservations import is_accepted
from croncord.state.command import Command, Part
from croncord.state.state import ClusterState, FeatureTable, Outcome
from croncord.state.waiting.progress import with_conditions

USED_KEPT: Final = 200
FINDINGS_MAX: Final = 100


class UsedFiles(Value, frozen=True, kw_only=True):
    """The files that a job's runs have received with `new`.

    The last ctime alone would lose a file with the same ctime, or an older one on another node.
    """

    newest: tuple[FileId, ...] = ()
    until: FileId | None = None
    """All files up to this one count as used."""


USED_FILES = FeatureTable("used_files", UsedFiles)


def used_files(state: ClusterState, job: Job, node: str) -> UsedFiles:
    return USED_FILES.of(state).get(_used_key(job, node), UsedFiles())


def _used_key(job: Job, node: str) -> str:
    return f"{job.id}/{node if job.spec.target.every_node else ''}"


def prune_used_files(state: ClusterState) -> None:
    """Drop the entries of deleted jobs and removed nodes."""
    table = USED_FILES.of(state)
    for key in list(table):
        job_id, _, node = key.partition("/")
        if job_id not in state.jobs or (node and node not in state.nodes):
            del table[key]


def dated_path(condition: Condition, day: date) -> str:
    return condition.file if condition.is_repeated else with_date(condition.file, day)


def checks_files(state: ClusterState, job: Job, node: Node) -> bool:
    """Whether the node could execute a run of this job version, and so may report its files."""
    return (
        not node.draining
        and may_run(job, node, state.secrets)
        and is_accepted(state, node.name, job)
    )


class Finding(Part, frozen=True, kw_only=True):
    run_id: str
    files: Annotated[tuple[FileId, ...], msgspec.Meta(max_length=20)]
    """One for each file condition: the script needs all of them on one node."""


class ReportFiles(Command[None], frozen=True, kw_only=True, tag="ReportFiles"):
    """Meet the file conditions of runs, and pin them to the node. Outdated findings are ignored."""

    needs_level = 4
    is_audited = False

    node: str
    findings: Annotated[tuple[Finding, ...], msgspec.Meta(max_length=FINDINGS_MAX)]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for finding in self.findings:
            for run in self._receivers(state, finding):
                if run.wait is not None:
                    state.put_run(self._with_files(run, run.wait, finding))
        return Outcome()

    def _receivers(self, state: ClusterState, finding: Finding) -> list[Run]:
        """Return the runs that get the files, and mark a new file as used."""
        run, node = state.open_runs.get(finding.run_id), state.nodes.get(self.node)
        if run is None or run.wait is None or node is None:
            return []
        job = state.job_version(run.job_id, run.job_version)
        if job is None or run.required_node not in ("", node.name):
            return []
        alike, wanted = state.waits.lacking_same_files(run, run.wait), run.wait.files
        is_valid = len(wanted) == len(finding.files) and all(map(_fits, wanted, finding.files))
        if not (is_valid and run.id in alike and checks_files(state, job, node)):
            return []
        runs = list(alike.values())
        for condition, file in zip(wanted, finding.files, strict=True):
            if condition.is_repeated and state.has(Rule.RERUNS_USE_FILES):
                _use(state, job, node.name, file)  # the sender may have replaced it since
            if condition.takes_new_file:
                if _is_for_rerun(state, job, node.name, file) or not _use(
                    state, job, node.name, file
                ):
                    return []
                runs = [it for it in runs if it.group == run.group] if run.group else [run]
        return state.in_order(runs)

    def _with_files(self, run: Run, wait: Wait, finding: Finding) -> Run:
        paths = (path for _, path in finding.files)
        conditions = tuple(
            replace(it, met_at=self.at, met_by=next(paths)) if it.file else it
            for it in wait.conditions
        )
        return with_conditions(
            replace(run, wait=replace(wait, node=self.node)), conditions, self.at
        )

    def affected_run_ids(self) -> Iterable[str]:
        return (finding.run_id for finding in self.findings)


def _fits(condition: Condition, file: FileId) -> bool:
    _, path = file
    return path == condition.file if condition.is_repeated else path_matches(condition.file, path)


def _is_for_rerun(state: ClusterState, job: Job, node: str, file: FileId) -> bool:
    """Whether a rerun lacks only a file with that path, which must not be processed twice."""
    if not state.has(Rule.RERUNS_USE_FILES):
        return False
    for run in state.runs_of_job(job.id):
        if run.wait is not None and run.is_waiting and run.required_node in ("", node):
            missing = [(it.is_repeated, it.file) for it in run.wait.conditions if not it.met_at]
            if missing == [(True, file[1])]:
                return True
    return False


def _use(state: ClusterState, job: Job, node: str, file: FileId) -> bool:
    """Mark a file as used; False if it already is."""
    used = used_files(state, job, node)
    if file in used.newest or (used.until is not None and file <= used.until):
        return False
    if not used.newest:
        prune_used_files(state)
    newest = sorted((*used.newest, file))
    until = newest.pop(0) if len(newest) > USED_KEPT else used.until
    USED_FILES.of(state)[_used_key(job, node)] = UsedFiles(newest=tuple(newest), until=until)
    return True


def return_unused_file(state: ClusterState, run: Run) -> None:
    file = run.wait.new_file if run.wait and run.returns_file else None
    if file is None or (job := state.jobs.get(run.job_id)) is None:
        return
    used = used_files(state, job, file.node)
    last = max((it for it in used.newest if it[1] == file.path), default=None)
    newest = tuple(it for it in used.newest if it != last)
    USED_FILES.of(state)[_used_key(job, file.node)] = replace(used, newest=newest)


def with_same_file(state: ClusterState, job: Job, run: Run, file: ReceivedFile | None) -> Run:
    """Return a repetition that waits for the earlier run's file instead of a new one."""
    if file is None or run.wait is None or not any(it.is_new for it in run.wait.conditions):
        return run
    conditions = tuple(
        replace(it, file=file.path, is_repeated=True) if it.is_new else it
        for it in run.wait.conditions
    )
    node = state.nodes.get(file.node)
    pinned = file.node if node is not None and checks_files(state, job, node) else ""
    return replace(run, wait=replace(run.wait, conditions=conditions, node=pinned))
