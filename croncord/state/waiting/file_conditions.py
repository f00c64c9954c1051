# Replicated state: CONTRIBUTING.md says how to change it.
"""File conditions: a node's report that it has the files of a waiting run."""

from collections.abc import Iterable, Iterator
from datetime import date, datetime
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from croncord.domain.jobs.after_end import is_from_schedule
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.jobs.file_pattern import path_matches, with_date
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition, FileId, FoundFile, ReceivedFile
from croncord.state.cluster.reservations import is_accepted
from croncord.state.command import Command, Part
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState, Outcome
from croncord.state.waiting.progress import with_conditions
from croncord.state.waiting.used_files import use_file, used_files

FINDINGS_MAX: Final = 100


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
    """One for each missing file: the script needs all of them on one node."""
    sizes: Annotated[tuple[int, ...], msgspec.Meta(max_length=20)] = ()


class ReportFiles(Command[None], frozen=True, kw_only=True, tag="ReportFiles"):
    """Meet the file conditions of runs, and pin them to the node. Outdated findings are ignored."""

    is_audited = False

    node: str
    findings: Annotated[tuple[Finding, ...], msgspec.Meta(max_length=FINDINGS_MAX)]

    def apply(self, state: ClusterState) -> Outcome[None]:
        rows: list[Run] = []
        for finding in self.findings:
            run = state.open_runs.get(finding.run_id)
            job = state.job_version(run.job_id, run.job_version) if run else None
            if run is not None and job is not None and self._is_valid(state, job, run, finding):
                rows += self._accept(state, job, run, finding)
        return Outcome(rows=tuple(rows))

    def _is_valid(self, state: ClusterState, job: Job, run: Run, finding: Finding) -> bool:
        wait = run.wait
        node = state.nodes.get(self.node)
        if wait is None or node is None or run.required_node not in ("", node.name):
            return False
        if not node.up:  # the leader would unpin the run
            return False
        if wait.date_ends_at is not None and self.at >= wait.date_ends_at:  # its date is outdated
            return False
        wanted = wait.missing_files
        return (
            len(wanted) == len(finding.files)
            and all(
                _fits(it, node.name, file) for it, file in zip(wanted, finding.files, strict=True)
            )
            and run.id in state.waits.lacking_same_files(run, wait)
            and checks_files(state, job, node)
        )

    def _accept(self, state: ClusterState, job: Job, run: Run, finding: Finding) -> list[Run]:
        """Give the files to the runs that lack them, and mark a new one as used.

        Return the records of the runs that end instead. If a `new` file is replaced after some items
        of a group have processed it, the other items are missed.
        """
        if run.wait is None:
            return []
        runs = state.in_order(state.waits.lacking_same_files(run, run.wait).values())
        superseded: dict[str, Run] = {}
        # A job has at most one `new` condition. Other files need no bookkeeping.
        for condition, file in zip(run.wait.missing_files, finding.files, strict=True):
            if condition.takes_new_file:  # any file that no run has had yet
                if not self._take_new_file(state, job, file):
                    return []
                runs = _sharing_new_file(run, runs)
            elif condition.is_new:
                # These runs wait again for a `new` file that was received before.
                if _is_new_version(condition, file):
                    superseded = self._superseded(state, job, runs, file)
                    runs = [it for it in runs if it.id not in superseded]
                if runs:
                    use_file(state, job, self.node, file)  # the sender may have replaced it since
        received = [self._with_files(state, it, finding) for it in runs]
        for it in _without_backlog(state, job, received, finding):
            state.put_run(it)
        return self._end_superseded(state, superseded.values())

    def _take_new_file(self, state: ClusterState, job: Job, file: FileId) -> bool:
        """Mark the file as used. Return false if another run has had it or is about to get it."""
        if _is_reserved(state, job, self.node, file):
            return False
        return use_file(state, job, self.node, file)

    def _superseded(
        self, state: ClusterState, job: Job, runs: Iterable[Run], file: FileId
    ) -> dict[str, Run]:
        """Return, by ID, the runs that must leave the new version of their file to another run."""
        is_used = used_files(state, job, self.node).has(file)
        return {it.id: it for it in runs if _leaves_new_version(it, is_used=is_used)}

    def _with_files(self, state: ClusterState, run: Run, finding: Finding) -> Run:
        if run.wait is None:
            return run
        files = iter(finding.files)
        sizes = iter(finding.sizes)
        conditions = []
        for it in run.wait.conditions:
            if not it.file or it.met_at:
                conditions.append(it)
                continue
            ctime_ns, path = next(files)
            found = FoundFile(node=self.node, ctime_ns=ctime_ns, size=next(sizes, None))
            conditions.append(replace(it, met_at=self.at, met_by=path, found=found))
        pinned = replace(run, wait=replace(run.wait, node=self.node))
        return with_conditions(pinned, tuple(conditions), self.at)

    def _end_superseded(self, state: ClusterState, runs: Iterable[Run]) -> list[Run]:
        rows: list[Run] = []
        for run in runs:
            file = run.wait.new_file if run.wait else None
            if file and run.id in state.open_runs:  # an earlier end may have ended it
                detail = f"the new version of {file.path} is left to another run"
                row = not_launched(run, RunState.MISSED, Reason.FILE_REPLACED, self, detail)
                rows += end_run(state, row, self)
        return rows

    def affected_run_ids(self) -> Iterable[str]:
        return (finding.run_id for finding in self.findings)


def _fits(condition: Condition, node: str, file: FileId) -> bool:
    ctime_ns, path = file
    if condition.is_repeated:
        return path == condition.file and condition.required_ctime(node) in (None, ctime_ns)
    return path_matches(condition.file, path)


def _sharing_new_file(run: Run, waiting: Iterable[Run]) -> list[Run]:
    """Return the runs that get a `new` file: it is for one run, or for the members of one group."""
    if not run.group:
        return [run]
    return [it for it in waiting if it.group == run.group]


def _is_new_version(condition: Condition, file: FileId) -> bool:
    """Whether the file has changed since it was received before."""
    ctime_ns, _ = file
    return condition.found is not None and condition.found.ctime_ns != ctime_ns


def _leaves_new_version(run: Run, *, is_used: bool) -> bool:
    """Whether a run whose `new` file was replaced must not get the new version.

    The items that have had the old one need the new one too, so it is for the next group.
    """
    return not run.rerun_of and (is_used or bool(run.item))


def _is_reserved(state: ClusterState, job: Job, node: str, file: FileId) -> bool:
    """Whether a rerun or retry is about to get that file, which must not be processed twice."""
    return any(_reserves(run, node, file) for run in state.runs_of_job(job.id))


def _reserves(run: Run, node: str, file: FileId) -> bool:
    """Whether the run has not started, repeats that `new` file, and waits for nothing else."""
    if run.wait is None or run.required_node not in ("", node):
        return False
    is_about_to_start = run.state is RunState.PENDING and run.wait.end == "met"
    if not (run.is_waiting or is_about_to_start):
        return False
    for it in run.wait.files:
        lacks_more = any(other is not it and not other.met_at for other in run.wait.conditions)
        if it.is_new and it.is_repeated and _fits(it, node, file) and not lacks_more:
            return True
    return False


def _without_backlog(
    state: ClusterState, job: Job, received: list[Run], finding: Finding
) -> Iterator[Run]:
    """Leave out each scheduled run that waited together with an earlier one that has its files.

    They would all start at once, and the script may remove the files. Other policies queue them.
    """
    is_shared = job.spec.overlap == "allow" and not any(it.new for it in job.spec.wait_for)
    if not is_shared:
        yield from received
        return
    paths = [path for _, path in finding.files]
    earlier = set(_holders(state.runs_of_job(job.id, received[0].target), paths))
    for run in received:
        is_behind = any(due < run.nominal_time and run.decided_at <= met for due, met in earlier)
        if not is_behind or not is_from_schedule(run) or run.attempts:
            earlier.update(_holders([run], paths))
            yield run


def _holders(runs: Iterable[Run], paths: list[str]) -> Iterator[tuple[datetime, datetime]]:
    """Yield the scheduled time and the end of the wait of each scheduled run with those files."""
    for run in filter(is_from_schedule, runs):
        if run.wait and run.wait.ended_at and [it.met_by for it in run.wait.files] == paths:
            yield run.nominal_time, run.wait.ended_at


def with_same_file(state: ClusterState, job: Job, run: Run, file: ReceivedFile | None) -> Run:
    """Return a repetition that waits for the earlier run's file instead of a new one."""
    if file is None or run.wait is None or not any(it.is_new for it in run.wait.conditions):
        return run
    conditions = tuple(
        replace(it, file=file.path, is_repeated=True, found=file.found) if it.is_new else it
        for it in run.wait.conditions
    )
    node = state.nodes.get(file.node)
    pinned = file.node if node is not None and checks_files(state, job, node) else ""
    return replace(run, wait=replace(run.wait, conditions=conditions, node=pinned))
