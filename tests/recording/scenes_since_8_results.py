"""Faults of a result, and logs outside their replica set, since feature level 8."""

from croncord.domain.model import Dependency, ExitCodes, ForEach
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Fault, LogInfo, Messages
from croncord.text.script_outputs import IN_ITEMS
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def a_fault_fails_only_a_run_that_would_have_succeeded() -> Scene:
    cluster = listened("chat")
    job = cluster.job("dump", exit_codes=ExitCodes(warning=(3,)))
    fault = Fault(reason=Reason.ARTIFACT_NOT_STORED, error="1 artifact was not stored")
    for code in (3, 1):
        run = cluster.start(cluster.run(job))
        cluster.finish(run, RunState.FAILED, exit_code=code, error="its own", fault=fault)
        cluster.wait(1)
    return cluster


@scene
def only_a_member_is_added_to_the_replicas() -> Scene:
    cluster = listened("chat")
    job = cluster.job("report")
    for name in ("n1", "n2", "unknown"):
        log = LogInfo(bytes=6, lines=1, sha256="1" * 64, complete=True, added_replica=name)
        cluster.finish(cluster.start(cluster.run(job)), log=log)
        cluster.wait(1)
    return cluster


@scene
def a_member_with_a_credential_in_its_items_is_an_upstream_run() -> Scene:
    cluster = listened("chat")
    source = cluster.job("list", for_each=ForEach(items=("a", "b")))
    cluster.job("each", after=(Dependency(job="list"),), for_each=ForEach(from_job="list"))
    cluster.run(source)
    for run in cluster.state.in_order(cluster.state.runs_of_job(source.id)):
        messages = Messages(items=(run.item,), sealed_outputs={IN_ITEMS: b"sealed"})
        cluster.finish(cluster.start(run), messages=messages)
    return cluster
