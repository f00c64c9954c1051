"""Which nodes start a job themselves, and whether they know its latest change."""

import shlex
from collections.abc import Iterable, Iterator
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.delegation import Delegation
from croncord.domain.jobs.eligibility import expected_nodes
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job, join_names
from croncord.domain.runs.record import Run
from croncord.operations.jobs import STOP_THE_SERVICE, UnconfirmedJob, unconfirmed_text
from croncord.service.adoption_status import handover_text
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.lookup import DeletedJobs
from croncord.service.state_client import StateClient
from croncord.state.delegations.owners import may_go_elsewhere, why_not_delegated
from croncord.state.runs.reconnecting import may_still_run
from croncord.state.state import ClusterState

_CONFIRM_SECONDS: Final = 2.5
"""A connected node needs a barrier, a sync and a report."""
_POLL_SECONDS: Final = 0.1


async def unconfirmed_jobs(
    client: StateClient, caller: Caller, job_ids: Iterable[str] | None = None
) -> list[UnconfirmedJob]:
    """Give the nodes that are up a moment to confirm, then return the visible jobs that remain.

    They get 2.5 seconds. The response to a change does not wait, so it lists healthy nodes too. A
    node that is down receives the job when it returns.
    """
    if job_ids is None:
        job_ids = {it.job_id for it in client.state.delegations.values() if not it.is_confirmed}
    jobs = [it for it in map(client.state.job_or_deleted, job_ids) if it and sees(caller, it)]
    deadline = client.clock.monotonic() + _CONFIRM_SECONDS
    async for job in paced(jobs):
        while client.leader() and client.clock.monotonic() < deadline:
            names = client.state.delegations.unconfirmed_nodes(job.id)
            if not any(_is_up(client.state, it) for it in names):
                break
            await client.clock.sleep(_POLL_SECONDS)
    return [
        UnconfirmedJob(id=job.id, name=job.name, nodes=nodes)
        for job in sorted(jobs, key=lambda job: job.name)
        if (nodes := client.state.delegations.unconfirmed_nodes(job.id))
    ]


async def with_unconfirmed(
    note: str, client: StateClient, caller: Caller, job_ids: Iterable[str] | None = None
) -> str:
    """Add the warning about these jobs, by default all, to the confirmation of a change."""
    return f"{note} {unconfirmed_text(await unconfirmed_jobs(client, caller, job_ids))}".strip()


def down_owners(state: ClusterState, job_id: str) -> list[str]:
    return sorted(it for it in state.delegations.of_job(job_id) if not _is_up(state, it))


def starting_nodes(state: ClusterState, job_id: str) -> list[str]:
    """Return the nodes that need no message to start the job's next run."""
    owners = state.delegations.of_job(job_id).values()
    return sorted(it.node for it in owners if it.confirmed_version and not it.terms.is_recalled)


def contact_warnings(state: ClusterState, job: Job) -> Iterator[str]:
    """Name the nodes that lack the job's latest change, or would not get the next one."""
    owners = state.delegations.of_job(job.id)
    unconfirmed = [owners[name] for name in state.delegations.unconfirmed_nodes(job.id)]
    # A new owner has confirmed no version yet. The others may still run an earlier one.
    if new := {it.node for it in unconfirmed if not (it.confirmed_version or it.terms.is_recalled)}:
        yield f"{join_names(new)} did not confirm receiving this job, so it may not start there."
    if outdated := [it.node for it in unconfirmed if it.node not in new]:
        yield unconfirmed_text([UnconfirmedJob(id=job.id, name=job.name, nodes=outdated)])
    if _waits_for_down_node(state, job, unconfirmed):
        yield (
            "No other node starts scheduled runs until that node is back. A manual run can overlap "
            "the runs there. If the node will not return, run "
            f"`croncord job reclaim {shlex.quote(job.name)}`."
        )
    if down := [name for name in down_owners(state, job.id) if owners[name].is_confirmed]:
        yield (
            f"The cluster cannot reach {join_names(down)}, which may still run this autonomous job. "
            f"A pause, edit or deletion takes effect there only after a reconnect. {STOP_THE_SERVICE}"
        )


def _waits_for_down_node(state: ClusterState, job: Job, unconfirmed: Iterable[Delegation]) -> bool:
    """Whether another node could start the job, but a node that is down has not handed it back."""
    if job.id not in state.jobs or job.spec.paused or job.spec.target.every_node:
        return False
    for owner in unconfirmed:
        # After a restore, the owner may be a former host that has the target node's name.
        is_only_target = job.spec.target.nodes == (owner.node,) and not owner.outlasts_node
        if owner.terms.is_recalled and not is_only_target and not _is_up(state, owner.node):
            return True
    return False


def namesake_warnings(state: ClusterState, deleted: DeletedJobs, name: str) -> Iterator[str]:
    if not state.delegations:
        return
    for it in deleted.all(name):
        if nodes := state.delegations.of_job(it.job.id):
            yield (
                f"A deleted job of the same name may still run on {join_names(nodes)}. Pause this "
                "job until the deletion is confirmed, or stop the CronCord service there and run "
                f"`croncord job purge {it.job.id}`."
            )


def run_warning(state: ClusterState, run: Run) -> str:
    """Say what an unreachable node means for a run; usually empty."""
    is_alive = run.claimed_at and (run.is_open or may_still_run(state, run.id))
    if is_alive and run.node and not _is_up(state, run.node):
        return f"The cluster cannot reach {run.node}. A kill takes effect only after a reconnect."
    down = [it for it in down_owners(state, run.job_id) if run.target in ("", it)]
    if down and run.is_open and not run.is_unreported:
        return (
            f"The cluster cannot reach {join_names(down)}, which may still run this job on its "
            "schedule. The work may be done twice."
        )
    return ""


def may_be_reported(state: ClusterState, failure: OpenFailure) -> bool:
    """Whether the node of an autonomous job may still replace the failure by a result."""
    lost = state.lost.get(failure.run.id)
    return bool(failure.silence or (lost and lost.node in down_owners(state, failure.job_id)))


def undelegated_warnings(state: ClusterState, job: Job) -> Iterator[str]:
    if job.spec.paused or state.paused or handover_text(state, job):
        return
    causes = {
        why_not_delegated(state, job, it) or _awaited_run(state, job, it.name)
        for it in expected_nodes(job, state)
    } - {""}
    if causes:
        yield f"This autonomous job needs the cluster to start, because {join_names(causes)}."


def _awaited_run(state: ClusterState, job: Job, name: str) -> str:
    """Name a run that must end before the node gets the job. It can wait for hours."""
    if job.spec.target.every_node or job.spec.overlap == "allow":
        return ""
    runs = (it.id for it in state.runs_of_job(job.id) if may_go_elsewhere(state, job, it, name))
    first = min(runs, default="")
    return first and f"run {first} is queued and may start on another node"


def _is_up(state: ClusterState, name: str) -> bool:
    return name in state.nodes and state.nodes[name].up
