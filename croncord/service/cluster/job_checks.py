"""The `doctor` checks of job definitions. They read every job, so cluster health omits them."""

import re
import shlex
from collections.abc import Iterator
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.health import NAMES_SHOWN, HealthCheck, named
from croncord.domain.model import Job, JobSpec, Target
from croncord.domain.runs.lifecycle import Reason
from croncord.operations import ReadInput
from croncord.operations.cluster import GET_JOB_CHECKS, JobChecksView
from croncord.scheduler.admission import Admission, Requirements
from croncord.scheduler.obstacles import Obstacle, lasting_obstacle
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.cache import size_of
from croncord.service.implements import implements
from croncord.service.jobs.matching_nodes import user_failures
from croncord.service.jobs.script_check import false_success_causes
from croncord.service.lookup import seen_jobs
from croncord.service.problems.summary import counts_by_kind
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.state import ClusterState

_CAUSES_SHOWN: Final = 20
_SCRIPTS_SHOWN: Final = 100
"""Each script needs its own repair, and no other command lists them."""
_CONTAINER_RUN: Final = re.compile(
    r"^[^#\n]*?(?<![\w.-])(?:docker|podman)[ \t]+(?:container[ \t]+)?run\s", re.MULTILINE
)


class _Cause(NamedTuple):
    check: str
    text: str
    advice: str = ""
    """Empty to suggest `job why`."""
    jobs_shown: int = NAMES_SHOWN


_OWN_CONTAINER: Final = _Cause(
    "container scripts",
    "the script calls `docker run` or `podman run`, so kills, timeouts and limits may not reach "
    "the container",
    "Set container.image in the job instead; see /docs/jobs/containers in the manual.",
)


class JobChecksService:
    """Finds problems with the nodes, users, rollouts, scripts and adopted entries of jobs."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client

    @implements(GET_JOB_CHECKS)
    async def checks(self, caller: Caller, given: ReadInput) -> JobChecksView:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(given.stale))
        admission = Admission.from_reports(state, self._state_client.node_reports())
        names: dict[_Cause, list[str]] = {}
        firsts = (next(iter(runs.values())) for runs in state.held_by_leader.values())
        held = {it.job_id: it.detail for it in firsts if it.reason is Reason.ROLLOUT_HELD}
        async for job in paced(seen_jobs(state, caller)):
            if job.spec.paused and is_left_to_host(state, job.id):
                continue
            causes = _node_causes(job, Requirements.of(state, job), admission)
            for cause in (*causes, *self._script_causes(job)):
                names.setdefault(cause, []).append(job.name)
            if job.id in held:
                cause = _Cause("rollouts", f"the rollout is held: {held[job.id]}")
                names.setdefault(cause, []).append(job.name)
        commonest = sorted(names, key=lambda cause: -len(names[cause]))[:_CAUSES_SHOWN]
        counts = counts_by_kind(self._state_client.problem_index.visible(caller))
        adoptions = [it.check for it in counts if it.kind == "adoption"]
        return JobChecksView(items=adoptions + [_warning(it, names[it]) for it in commonest])

    def _script_causes(self, job: Job) -> tuple[_Cause, ...]:
        if job.spec.paused:
            return ()
        return self._state_client.cache.get(
            ("script causes", job.id), job.spec, lambda: (*_script_causes(job.spec),), size_of
        )


async def jobs_without_node(state: ClusterState) -> dict[str, str]:
    """Return by job ID the warnings of `job targets` that no node in the cluster can end.

    A job that waits for a node to join is left out, and so is one that ephemeral workers may serve.
    So are paused jobs and heartbeat jobs. Nodes count whether they are up or down.
    """
    admission = Admission.from_reports(state)
    found = {}
    ephemeral = _ScaledIn(state)
    async for job in paced(list(state.jobs.values())):
        target = job.spec.target
        if job.spec.paused or job.spec.heartbeat or target.on_join:
            continue
        obstacle = _obstacle(job, Requirements.of(state, job), admission)
        if obstacle and obstacle.reason is Reason.NO_TARGET and not ephemeral.may_serve(target):
            found[job.id] = obstacle.text
    return found


class _ScaledIn:
    """The ephemeral workers that have left, and whose like may join at any time."""

    def __init__(self, state: ClusterState) -> None:
        left = [it for it in state.removed.values() if it.has_deregistered]
        self._names = {it.name for it in left}
        self._labels = {frozenset(it.labels.items()) for it in left if it.labels is not None}
        self._has_unknown_labels = any(it.labels is None for it in left)

    def may_serve(self, target: Target) -> bool:
        if target.nodes:
            return not self._names.isdisjoint(target.nodes)
        wanted = {(key.strip(), value.strip()) for key, value in target.labels.items()}
        return self._has_unknown_labels or any(wanted <= it for it in self._labels)


def _obstacle(job: Job, needs: Requirements, admission: Admission) -> Obstacle | None:
    is_delegated = admission.state.delegations.of_job(job.id)
    return None if is_delegated else lasting_obstacle(admission, needs)


def _node_causes(job: Job, needs: Requirements, admission: Admission) -> Iterator[_Cause]:
    """Skip a paused job, except for the `job users` check of an imported one."""
    spec = job.spec
    if not spec.paused or spec.origin.line:  # an import stays paused until the old scheduler stops
        yield from (_Cause("job users", *it) for it in user_failures(admission, needs))
    if spec.paused:
        return
    if obstacle := _obstacle(job, needs, admission):
        yield _Cause("job targets", f"cannot run on any node, because {obstacle.text}")
    elif spec.target.every_node and (missing := admission.missing_settings(needs)):
        advice = "Configure and restart those nodes, or narrow the job's target."
        yield _Cause("job targets", f"does not run on every node, because {missing}", advice)


def _script_causes(spec: JobSpec) -> Iterator[_Cause]:
    if not spec.container.image and _starts_container(spec.script):
        yield _OWN_CONTAINER
    for text, advice in false_success_causes(spec):
        yield _Cause("scripts", text, advice, _SCRIPTS_SHOWN)


def _starts_container(script: str) -> bool:
    is_mentioned = "docker" in script or "podman" in script  # much faster than the pattern
    return is_mentioned and _CONTAINER_RUN.search(script) is not None


def _warning(cause: _Cause, jobs: list[str]) -> HealthCheck:
    advice = cause.advice or f"croncord job why {shlex.quote(jobs[0])}"
    names = named(jobs, shown=cause.jobs_shown)
    return HealthCheck(cause.check, "warning", f"{names}: {cause.text}", advice)
