"""Nodes of a `Backend` that are cut off, or have not returned."""

from datetime import timedelta

from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import tick_run_id
from croncord.features.notifications.alerts.cluster_problems import store_changes
from croncord.service.problems.lasting import LastingChecks
from croncord.state.cluster.awaited import BY_RECOVER
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.runs.scheduling import DecideTicks, Decision, JobDecisions
from tests.support.builders import node


async def cut_off(backend, name, *job_names):
    """Give the node autonomous jobs, mark it as down, and let a result of each become overdue."""
    state, now = backend.replica.state, backend.clock.now()
    pinned = {"schedule": "@every 24h", "autonomous": True, "target": {"nodes": [name]}}
    times = []
    for job_name in job_names:
        await backend.job(job_name, **pinned)
        job = state.job_named(job_name)
        due = job.next_due
        decision = Decision(
            run_id=tick_run_id(job, due),
            nominal_time=due,
            due_at=due,
            trigger=Trigger.SCHEDULE,
            state=RunState.PENDING,
        )
        progress = {"due": due, "next_due": due + timedelta(1), "decisions": (decision,)}
        times.append(JobDecisions(job_id=job.id, job_version=1, **progress))
    await backend.do(MarkNodes(at=now, term=state.term, down=(name,)))
    await backend.do(DecideTicks(at=now, term=state.term, jobs=tuple(times)))
    overdue_at = max(it.report_by for it in state.open_runs.values() if it.report_by)
    await backend.do(ExpireReports(at=overdue_at, term=state.term, limit=len(times)))


async def abandon(backend, name):
    """Drop a member as `cluster recover` does."""
    state, now = backend.replica.state, backend.clock.now()
    member = replace(state.nodes.get(name) or node(name), disk=f"lost disk {len(state.removed)}")
    await backend.do(PutNode(at=now, node=member))
    await backend.do(RemoveNode(at=now, by=BY_RECOVER, name=name, force=True))


async def store_problems(backend):
    """Do what the leader does every few seconds."""
    services = backend.services
    await store_changes(services, LastingChecks(services), backend.replica.state.term)
