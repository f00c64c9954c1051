"""Workflows: joins over all nodes, inherited values, reruns and renames."""

import msgspec

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Dependency, ExitCodes, Parameter, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import GivenSecret, Run, WorkflowState
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.runs.backfills import Backfill, CancelBackfill
from croncord.state.webhooks import PutJobAddress
from croncord.state.workflows.joins import with_end
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene

EVERY_NODE = Target(every_node=True)


def _after(*names: str) -> tuple[Dependency, ...]:
    return tuple(Dependency(job=name) for name in names)


def _end(cluster: Scene, name: str, state: RunState = RunState.SUCCEEDED) -> Run:
    run = cluster.state.runs_of_job(f"id-{name}")[0]
    cluster.wait(1)
    return cluster.finish(cluster.start(run, run.target or "n2"), state)


@scene
def a_join_waits_for_every_lane_and_follows_a_rerun() -> Scene:
    """A failure for one node is not hidden by a success for another."""
    cluster = Scene()
    first = cluster.job("collect", target=EVERY_NODE)
    cluster.job("pack", after=_after("collect"), target=EVERY_NODE)
    cluster.job("load", after=_after("pack"))
    cluster.job("join", after=_after("load"), after_mode="all")
    cluster.run(first)
    packs = []
    for state in (RunState.FAILED, RunState.SUCCEEDED, RunState.SUCCEEDED):
        _end(cluster, "collect")
        packs.append(_end(cluster, "pack"))
        _end(cluster, "load", state)
    pack = packs[0]
    same = ("job_id", "flow", "nominal_time", "target", "upstream", "inherited")
    fields = {name: getattr(pack, name) for name in same}
    cluster.do(ContinueFlow, failed_run=pack.id, rerun_id="rerun", **fields)
    for name in ("pack", "load", "join"):
        _end(cluster, name)
    return cluster


@scene
def a_rerun_detaches_the_active_steps_after_it() -> Scene:
    """They start no further step. A second rerun is refused while the first is active."""
    cluster = Scene()
    cluster.run(cluster.job("a"))
    cluster.job("b", after=_after("a"))
    cluster.job("c", after=_after("b"))
    first = _end(cluster, "a")
    fields = {"job_id": first.job_id, "flow": first.flow_id, "nominal_time": first.nominal_time}
    cluster.do(ContinueFlow, failed_run=first.id, rerun_id="rerun", **fields)
    cluster.do(ContinueFlow, failed_run=first.id, rerun_id="again", **fields)
    _end(cluster, "b")
    return cluster


@scene
def steps_inherit_given_values_and_wait_for_approval() -> Scene:
    """A secret reaches only a job without other tags. Dependents follow a rename."""
    cluster = Scene()
    declared = (Parameter(name="DRY", kind="boolean"), Parameter(name="KEY", kind="secret"))
    first = cluster.job("a", parameters=declared)
    cluster.job("b", after=_after("a"), parameters=declared, tags=("other",))
    approval = {"approver": "operator", "approve_in_workflow": True}
    cluster.job("c", after=_after("a"), parameters=declared, **approval)
    key = GivenSecret(name="KEY", sealed=b"sealed")
    cluster.run(first, environment={"DRY": "true"}, secrets=(key,))
    renamed = msgspec.structs.replace(first.spec, name="renamed")
    cluster.do(PutJob, job_id=first.id, spec=renamed, next_due=first.next_due)
    _end(cluster, "a")
    return cluster


@scene
def the_steps_of_a_backfill_belong_to_it() -> Scene:
    """They ignore a cluster pause, and are canceled with the backfill."""
    cluster = Scene()
    first = cluster.job("a")
    cluster.job("b", after=_after("a"))
    backfill = {"job_id": first.id, "backfill_id": "b1"}
    cluster.do(Backfill, **backfill, ticks=(cluster.now,), max_parallel=1, fire_dependents=True)
    cluster.do(PauseCluster, paused=True)
    _end(cluster, "a")
    cluster.do(CancelBackfill, **backfill)
    return cluster


@scene
def requests_are_refused_for_a_reused_key_or_a_pause() -> Scene:
    """The pause stops only a webhook that respects pauses."""
    cluster = Scene()
    job = cluster.job("a")
    for key, digest in (("first", "x"), ("same", "x"), ("other", "y")):
        cluster.run(job, key, idempotency_key="k", request_digest=digest)
    created = {"created_at": cluster.now, "created_by": "user:ada"}
    webhook = JobAddress(id="w", name="ci", sha256="0", respect_pauses=True, **created)
    cluster.do(PutJobAddress, job_id=job.id, made=webhook)
    run = cluster.run(job, "allowed", address_id="w")
    cluster.conclude(run, RunState.SKIPPED, Reason.OUTSIDE_DATES)
    cluster.do(PauseJob, job_id=job.id, paused=True)
    cluster.run(job, "paused", address_id="w")
    return cluster


@scene
def a_resume_brings_back_the_results_that_a_join_needs() -> Scene:
    """They are ignored if the state still has its own."""
    cluster = Scene()
    cluster.run(cluster.job("a"))
    cluster.job("b", after=_after("a"))
    first, failed = _end(cluster, "a"), _end(cluster, "b", RunState.FAILED)
    join = cluster.job("join", after=_after("a", "b"), after_mode="all")
    assert not cluster.state.flows
    for state in (RunState.FAILED, RunState.SUCCEEDED):
        ends = WorkflowState(ends={it.job_id: with_end(None, [it]) for it in (first, failed)})
        same = ("job_id", "flow", "nominal_time", "upstream", "inherited")
        fields = {name: getattr(failed, name) for name in same}
        cluster.do(ContinueFlow, failed_run=failed.id, ends=ends, **fields)
        failed = _end(cluster, "b", state)
    assert cluster.state.runs_of_job(join.id)
    return cluster


@scene
def waiting_joins_follow_their_edits() -> Scene:
    """Of four that wait for the second path, one is deleted and one is no longer a join."""
    cluster = Scene()
    cluster.run(cluster.job("a"))
    cluster.job("slow", after=_after("a"))
    cluster.job("b", after=_after("a", "slow"))
    for name in ("kept", "deleted", "plain", "other"):
        cluster.job(name, after=_after("b"), after_mode="all")
    first = _end(cluster, "a")
    _end(cluster, "b")
    assert len(cluster.state.flows[first.flow_id].waiting) == 4
    cluster.do(DeleteJob, job_id="id-deleted")
    cluster.job("plain")
    _end(cluster, "slow")
    _end(cluster, "b")
    assert {it.job for it in cluster.state.open_runs.values()} == {"kept", "other"}
    return cluster


@scene
def a_step_on_the_same_node_gets_a_record_when_it_is_not_needed() -> Scene:
    """One node has left, and one has nothing to do. A step for all nodes gets no record."""
    cluster = Scene()
    first = cluster.job("a", target=EVERY_NODE, exit_codes=ExitCodes(nothing=(99,)))
    step = cluster.job("b", after=_after("a"), target=EVERY_NODE)
    cluster.job("c", after=_after("a"))
    cluster.run(first)
    left, idle, _ = cluster.state.in_order(cluster.state.runs_of_job(first.id))
    cluster.conclude(left, RunState.SKIPPED, Reason.NODE_LEFT)
    cluster.finish(cluster.start(idle, idle.target), RunState.FAILED, exit_code=99)
    reasons = {it.reason for it in cluster.state.recent[step.id]}
    assert reasons == {Reason.NODE_LEFT, Reason.NOTHING_TO_DO}
    return cluster


@scene
def a_failure_handler_runs_on_all_nodes() -> Scene:
    """Other steps of an every-node job stay on the node of their upstream run."""
    cluster = Scene()
    cluster.run(cluster.job("deploy", target=EVERY_NODE))
    after = (Dependency(job="deploy", on="failure"),)
    rollback = cluster.job("rollback", after=after, target=EVERY_NODE)
    _end(cluster, "deploy", RunState.FAILED)
    assert len(cluster.state.runs_of_job(rollback.id)) == 3
    return cluster
