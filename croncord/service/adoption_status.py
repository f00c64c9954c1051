"""What the replicated state says about adopted entries, for metrics and `job why`."""

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import get_args

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.explanation import when
from croncord.metrics import Family, gauges
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, visible_job_ids
from croncord.state.adoptions.alerts import notified_job
from croncord.state.adoptions.table import ADOPTIONS, Adoption, Phase, scheduler_of
from croncord.state.state import ClusterState

_unsettled: dict[object, list[Adoption]] = {}


def unsettled_adoptions(state: ClusterState) -> Sequence[Adoption]:
    """Return those that are moving, or that have lost their job or node. Caches the last result."""
    table = ADOPTIONS.of(state)
    stamp = table.digest, state.nodes.digest, state.definitions_stamp
    if stamp not in _unsettled:
        _unsettled.clear()
        _unsettled[stamp] = [
            it
            for key, it in table.items()
            if it.is_moving or it.node not in state.nodes or key not in state.jobs
        ]
    return _unsettled[stamp]


def adoption_metrics(state: ClusterState, caller: Caller) -> Family:
    counts = Counter("conflict" if it.has_conflict else it.phase for it in _visible(state, caller))
    return gauges(
        "croncord_adoptions",
        "Number of crontab lines and timers that jobs have adopted or released, by state",
        [({"state": it}, counts[it]) for it in (*get_args(Phase), "conflict")],
    )


def _visible(state: ClusterState, caller: Caller) -> Iterable[Adoption]:
    table = ADOPTIONS.of(state)
    if caller.may("admin"):
        return table.values()
    ids = visible_job_ids(state, caller)
    keys = {*(state.jobs if ids is None else ids)}
    for it in unsettled_adoptions(state):
        if (job := notified_job(state, it.key)) and sees(caller, job):
            keys.add(it.key)
    return (it for key, it in table.items() if key in keys)


def adoption_as_seen(state: ClusterState, caller: Caller, job_id: str) -> Adoption | None:
    """Return a job's adoption. Its alert and its problem describe the host, so only admins get them."""
    adoption = ADOPTIONS.of(state).get(job_id)
    if adoption is None or caller.may("admin"):
        return adoption
    withheld = "an admin can see the cause"
    return replace(
        adoption, alert=adoption.alert and withheld, problem=adoption.problem and withheld
    )


def deletion_warnings(state: ClusterState, job: Job) -> Iterator[str]:
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption and adoption.phase == "adopted" and not adoption.has_returned:
        yield (
            f"Without the job, nothing runs its adopted entry in {adoption.entry.file} on "
            f"{adoption.node}. To enable the entry again, run `croncord discover release --job "
            f"{shlex.quote(job.name)}`. After a purge, release {adoption.node}:{adoption.entry.id} instead."
        )


def handover_text(state: ClusterState, job: Job) -> str:
    """Explain why an adoption or a release keeps the job from running; empty if none does."""
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is None:
        return ""
    owner = _host_scheduler(adoption)
    if adoption.is_stopped and adoption.phase == "draining":
        return f"The entry was released to {owner}. The job is paused after its last runs start."
    if adoption.is_stopped:
        move = "adopted from" if adoption.phase == "adopting" else "released to"
        return f"The entry is being {move} {owner}. No run is scheduled until that node reports."
    if adoption.is_owned or not job.spec.paused:
        return ""
    return f"The job is paused, because {_pause_cause(adoption)}."


def _pause_cause(adoption: Adoption) -> str:
    if adoption.phase == "released":
        return f"its entry was released to {_host_scheduler(adoption)}"
    if adoption.is_unconfirmed:
        return f"{adoption.node} left the cluster during the adoption. Its entry may be disabled"
    return f"its adoption from {_host_scheduler(adoption)} failed or was canceled"


def explain_unrecorded_time(state: ClusterState, job: Job, tick: datetime) -> str:
    """Return why a handover left a past scheduled time without a run record; empty if none did."""
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is None or (job.next_due is not None and job.next_due <= tick):
        return ""
    owner = _host_scheduler(adoption)
    at = adoption.handed_over_at
    is_since_stop = tick >= (adoption.stopped_due or job.created_at)
    if adoption.is_moving and adoption.is_stopped and is_since_stop:
        return f"The handover has not finished, so it is not known yet whether {owner} ran this."
    if adoption.phase == "failed" and is_since_stop:
        return f"This time passed during an adoption from {owner} that did not succeed."
    if at is not None and adoption.is_owned and is_since_stop and tick <= at:
        return f"This time belonged to {owner}. The job took over at {when(at)}."
    if at is not None and adoption.phase in ("draining", "released") and tick > at:
        return f"This time belonged to {owner}, which took over at {when(at)}."
    return ""


def _host_scheduler(adoption: Adoption) -> str:
    return f"{scheduler_of(adoption.entry.kind)} on {adoption.node}"
