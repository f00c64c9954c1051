"""Derives from job definitions which steps of a workflow run had to run, and finds their processes.

Every script prints an output that identifies its process. A step therefore counts as done only if its
process received the output of the upstream process that it had to follow.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from tests.simulation.workflow.history import ANY_NODE, Execution, JobDefinition

Result = Callable[[Execution], str | None]
"""Returns `success` or `failure`, or None if the process obliges no downstream step to run."""
Group = list[Execution]
"""The processes of a job on all of its targets, for one time that it had to run."""


def upstream_jobs(jobs: Mapping[str, JobDefinition], name: str) -> set[str]:
    """Return the jobs that a job depends on, directly or not."""
    return {each for direct in jobs[name].after for each in {direct} | upstream_jobs(jobs, direct)}


def on_target(executions: Iterable[Execution], target: str) -> list[Execution]:
    return [each for each in executions if target in (ANY_NODE, each.node)]


def has_received(execution: Execution, upstream: Execution) -> bool:
    return bool(upstream.outputs) and upstream.outputs.items() <= execution.inputs.items()


class RequiredSteps:
    """The work that a workflow run required. `jobs` lists upstream jobs first."""

    def __init__(
        self,
        jobs: Mapping[str, JobDefinition],
        first_job: str,
        executions: Sequence[Execution],
        result: Result,
    ) -> None:
        self.done: list[Execution] = []
        """The last process of each required step on each of its nodes."""
        self.missing: list[tuple[str, str]] = []
        """The job and target of required steps without a process that had the current inputs."""
        self.impossible: list[str] = []
        """Joins that wait for a job that the first step does not lead to."""
        self._jobs = jobs
        self._executions = executions
        self._result = result
        self._groups: dict[str, list[Group]] = {first_job: []}
        self._interrupted: set[str] = set()
        """Jobs to which some path stopped early. A join after them does not have to run."""
        self._require(jobs[first_job], lambda _: True)
        for job in jobs.values():
            if self._groups.keys() & job.after.keys():
                self._follow(job)

    def _follow(self, job: JobDefinition) -> None:
        met = {name: self._starting(job, name) for name in job.after if name in self._groups}
        self._groups[job.name] = []
        if job.after_mode == "any":
            for name, groups in met.items():
                for sources in _starting_sets(job, self._jobs[name], groups):
                    self._require(job, partial(_has_followed, sources))
        # A join needs all of its upstream jobs (reference/workflows.md).
        elif job.name not in self._interrupted and all(
            groups and groups == self._groups[name] for name, groups in met.items()
        ):
            if len(met) == len(job.after):
                self._require(job, partial(_has_joined, met.values()))
            elif all(job.after[name] != "failure" for name in job.after.keys() - met.keys()):
                self.impossible.append(job.name)

    def _starting(self, job: JobDefinition, upstream: str) -> list[Group]:
        """Return the groups of an upstream job that meet the job's condition."""
        condition, found = job.after[upstream], []
        if upstream in self._interrupted:
            self._interrupted.add(job.name)
        for group in self._groups[upstream]:
            is_whole = len(group) == len(self._jobs[upstream].targets)
            results = {self._result(each) for each in group} if is_whole else {None}
            if results in ({"success"}, {"failure"}) and condition in {"always", *results}:
                found.append(group)
            elif results != {"success"}:
                self._interrupted.add(job.name)
        return found

    def _require(self, job: JobDefinition, has_inputs: Callable[[Execution], bool]) -> None:
        candidates = [it for it in self._executions if it.job == job.name and has_inputs(it)]
        group = []
        for target in job.targets:
            if found := on_target(candidates, target):
                group.append(max(found, key=lambda each: each.began))
            else:
                self.missing.append((job.name, target))
        self.done += [each for each in group if each not in self.done]
        self._groups[job.name].append(group)


def _starting_sets(job: JobDefinition, upstream: JobDefinition, groups: list[Group]) -> list[Group]:
    """Return the upstream processes for each time that a job with `after_mode` any has to run.

    Each process starts the job, except that between every-node jobs with the same nodes each node
    continues by itself. A failure handler does not.
    """
    is_handler = job.after[upstream.name] == "failure"
    if job.is_every_node and job.targets == upstream.targets and not is_handler:
        return groups
    return [[each] for group in groups for each in group]


def _has_followed(sources: Group, execution: Execution) -> bool:
    own = [each for each in sources if len(sources) == 1 or each.node == execution.node]
    return any(has_received(execution, each) for each in own)


def _has_joined(upstream: Iterable[Sequence[Group]], execution: Execution) -> bool:
    """Whether it received the outputs of every upstream job from each of that job's nodes."""
    return all(
        any(has_received(execution, each) for each in same_target)
        for groups in upstream
        for same_target in zip(*groups, strict=True)
    )
