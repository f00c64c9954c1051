# Replicated state: CONTRIBUTING.md says how to change it.
"""Values that a workflow run passes from step to step.

A step inherits the workflow run's values for the parameters that the step declares. Defaults are
not inherited: two jobs may deliberately use one name with different defaults. The node validates
the values before it starts the script.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.runs.approval import Request
from croncord.domain.runs.record import Inherited, Run, backfill_key
from croncord.state.auth.accounts import is_privileged
from croncord.state.state import ClusterState


def as_first_step(state: ClusterState, job: Job, run: Run, values: Mapping[str, str]) -> Run:
    """Return a run that begins a workflow run, with what its downstream steps inherit."""
    if not run.fire_dependents or not state.jobs_after(job.name):
        return run
    inherited = Inherited(
        values=dict(values),
        secrets=run.secrets,
        given=run.given,
        backfill=backfill_key(job.id, run.backfill),
        # A schedule's values are those of the job's editor.
        is_from_operator=bool(values) and job.rights.needs_own_user and state.has(Rule.JOB_USERS),
    )
    return msgspec.structs.replace(run, inherited=inherited)


def with_values_from(state: ClusterState, run: Run, by: str) -> Run:
    """Record that this user or token has chosen the run's variables and parameters."""
    inherited = run.inherited
    has_values = run.environment or run.secrets or run.given or inherited.values
    if not has_values or not state.has(Rule.JOB_USERS) or is_privileged(state, by):
        return run
    inherited = msgspec.structs.replace(inherited, is_from_operator=True)
    return msgspec.structs.replace(run, inherited=inherited)


def passed_on(inherited: Inherited, upstream: Job, job: Job) -> Inherited:
    """Return what a job may inherit from a run of an upstream job."""
    if may_receive_secrets(job.trusted_tags, upstream.spec.tags):
        return inherited
    withheld = tuple(sorted({*inherited.withheld, *private_names(inherited)}))
    return msgspec.structs.replace(inherited, secrets=(), given=None, withheld=withheld)


def with_work(inherited: Inherited, *, has_work: bool) -> Inherited:
    """Record that an upstream run did work or failed."""
    if not has_work:
        return inherited
    return msgspec.structs.replace(inherited, follows_work=True)


def private_names(inherited: Inherited) -> set[str]:
    """Return the names of the secret and file parameters that are passed on."""
    files = inherited.given.names if inherited.given else ()
    return {*files, *(secret.name for secret in inherited.secrets)}


def merged(branches: Iterable[Inherited]) -> Inherited:
    """Merge what branches pass on, in any order of completion. The newest rerun wins."""
    ordered = sorted(branches, key=lambda it: it.generation)
    values: dict[str, str] = {}
    changed_in: dict[str, int] = {}
    for branch in ordered:
        for name, value in branch.values.items():
            if branch.changed_in.get(name, 0) >= changed_in.get(name, 0):
                values[name] = value
                changed_in[name] = branch.changed_in.get(name, 0)
    result = msgspec.structs.replace(
        ordered[-1],
        lane="",
        values=values,
        changed_in={name: it for name, it in changed_in.items() if it},
        secrets=tuple({it.name: it for branch in ordered for it in branch.secrets}.values()),
        given=next((it.given for it in reversed(ordered) if it.given), None),
        request=_merged_request(ordered),
        follows_work=any(it.follows_work for it in ordered),
        is_from_operator=any(it.is_from_operator for it in ordered),
    )
    withheld = {name for branch in ordered for name in branch.withheld} - private_names(result)
    return msgspec.structs.replace(result, withheld=tuple(sorted(withheld)))


def _merged_request(ordered: Sequence[Inherited]) -> Request | None:
    """Return the newest request with the approvals of all its branches; a rerun voids earlier ones."""
    newest = ordered[-1].generation
    requests = [it.request for it in ordered if it.request and it.generation == newest]
    if not requests:
        return None
    return Request(
        by=requests[-1].by,
        owners=tuple(sorted({owner for it in requests for owner in it.owners})),
        reviews=tuple(dict.fromkeys(review for it in requests for review in it.reviews)),
    )


def with_inheritance(job: Job, run: Run, inherited: Inherited) -> Run:
    """Return a step with the inherited values of the parameters that its job declares."""
    kinds = {parameter.name: parameter.kind for parameter in job.spec.parameters}
    given = inherited.given
    if given is not None:
        names = {name: file for name, file in given.names.items() if kinds.get(name) == "file"}
        given = msgspec.structs.replace(given, names=names) if names else None
    return msgspec.structs.replace(
        run,
        inherited=inherited,
        environment={
            name: inherited.values.get(name, default) for name, default in run.environment.items()
        },
        secrets=tuple(it for it in inherited.secrets if kinds.get(it.name) == "secret"),
        given=given,
    )


def may_receive_secrets(tags: Collection[str], upstream_tags: Collection[str]) -> bool:
    """Check whether editors of a job with these tags may have an upstream job's secrets.

    Tags grant access. Only users without tag restrictions can edit an untagged job.
    """
    return not tags or not set(tags).isdisjoint(upstream_tags)


def lane_after(job_id: str, slot: str) -> str:
    """Return the lane of a step that a run of this job and slot starts by itself, not through a join."""
    jobs, separator, nodes = slot.partition("/")
    digest = hashlib.blake2b(f"{jobs} {job_id}".encode(), digest_size=6).hexdigest()
    return f"{digest}{separator}{nodes}"
