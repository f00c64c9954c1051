"""Permission checks for dependencies, which pass outputs, artifacts and parameters downstream.

A dependency is authorized by a user who can edit the downstream job and see the upstream job. It is
suspended when the upstream job leaves a team and an editor of the downstream job cannot see it.
"""

from collections.abc import Collection
from functools import cached_property

from msgspec.structs import replace

from croncord.domain.deleted_job import DeletedJob
from croncord.domain.jobs.fan_out import HIDDEN_SOURCE
from croncord.domain.model import Job, JobSpec
from croncord.errors import FieldError, Invalid
from croncord.service.auth.approval_permissions import may_replace_script
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, sees_all, sees_tags
from croncord.state.auth.accounts import is_at_level_7
from croncord.state.delegations.qualifying import autonomous_upstream
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState


class DependencyRights:
    """Evaluates the effect of one caller's change on dependencies."""

    def __init__(self, state: ClusterState, cluster: ClusterState, caller: Caller) -> None:
        """Jobs are looked up in `state`, which may be a draft; grants in `cluster`."""
        self._state = state
        self._cluster = cluster
        self._caller = caller

    def require(self, spec: JobSpec, old: Job | None) -> None:
        """Raise Invalid if the definition passes on more than the caller can see."""
        if spec.for_each.from_job == HIDDEN_SOURCE:  # in a copy, or after a suspension
            message = (
                "that job is not available; name one of this job's upstream jobs, or remove it"
            )
            raise Invalid([FieldError("for_each.from", message)])
        if sees_all(self._caller):
            return
        kept = _references(old.spec) if old is not None else {}
        for field, name in _references(spec):
            upstream = self._state.job_named(name)
            if sees(self._caller, upstream):
                continue
            if old is None or (field, name) not in kept:
                message = f"job {name!r} does not exist, or you cannot access it"
                raise Invalid([FieldError(field, message)])
            added = [tag for tag in spec.tags if tag not in old.spec.tags]
            foreign = [tag for tag in added if not self._caller.may_job("edit", [tag])]
            if upstream and foreign and not self._editors_see(foreign, upstream.spec.tags):
                message = (
                    "cannot share this job with another team, because it depends on a job that you "
                    "cannot access; ask an admin to change the tags"
                )
                raise Invalid([FieldError("tags", message)])

    def require_upstream_edits(self, spec: JobSpec, old: Job | None) -> None:
        """Raise Invalid if saving would turn off `autonomous` in a job that the caller cannot edit."""
        caller = self._caller
        suspended = set(old.rights.suspended if old else ()).difference(self.resumed(spec, old))
        for job in autonomous_upstream(self._state, spec, suspended):
            if may_replace_script(caller, job):
                continue
            message = (
                f"job {job.name!r} is autonomous, and {caller.name} is not allowed to change that; "
                "use wait_for instead, or ask an admin to edit that job with --no-autonomous"
            )
            raise Invalid([FieldError("after", message)])

    def require_name(self, spec: JobSpec, old: Job | None) -> None:
        """Raise Invalid if a new name would let the caller start a job that it cannot edit.

        A job can name an upstream job that does not exist yet.
        """
        if old is not None and old.name == spec.name:
            return
        downstream = self._cluster.downstream_jobs(spec.name)
        is_taken = self._cluster.job_named(spec.name) is not None  # saving reports that
        if is_taken or all(self._caller.may_job("edit", it.spec.tags) for it in downstream):
            return
        message = (
            f"a job that {self._caller.name} cannot edit depends on the name {spec.name!r}; "
            "choose another name, or ask an admin to save this job"
        )
        raise Invalid([FieldError("name", message)])

    def resumed(self, spec: JobSpec, old: Job | None) -> tuple[str, ...]:
        """Return the suspended upstream jobs that all editors of the definition can see again."""
        found = map(self._state.job_named, old.rights.suspended if old is not None else ())
        return tuple(
            job.name for job in found if job and self._editors_see(spec.tags, job.spec.tags)
        )

    def kept_downstream(self, spec: JobSpec, old: Job | None) -> tuple[str, ...] | None:
        """Return the IDs of the jobs that stay downstream if the job leaves a team; else None."""
        if old is None:
            return None
        lost = set(old.spec.tags).difference(spec.tags)
        if not lost or all(lost.isdisjoint(it.tags) for each in self._teams for it in each.grants):
            return None
        downstream = self._state.downstream_jobs(old.name)
        return tuple(job.id for job in downstream if self._editors_see(job.spec.tags, spec.tags))

    def _editors_see(self, tags: Collection[str], upstream_tags: Collection[str]) -> bool:
        editors = (each for each in self._teams if each.may_job("edit", tags))
        return all(sees_tags(each, upstream_tags) for each in editors)

    @cached_property
    def _teams(self) -> list[Caller]:
        return grant_holders(self._cluster)


def grant_holders(state: ClusterState) -> list[Caller]:
    """Return one caller for each set of grants that a user, token or source has."""
    grants = {user.grants for user in state.users.values()}
    grants |= {token.grants for token in state.tokens.values()}
    grants |= {(source.spec.grant,) for source in SOURCES.of(state).values()}
    at_level_7 = is_at_level_7(state)
    return [Caller("", "viewer", "", grants=it, is_at_level_7=at_level_7) for it in grants if it]


def _references(spec: JobSpec) -> dict[tuple[str, str], None]:
    """Return each field and name of an upstream job once, in order."""
    found = [("after", entry.job) for entry in spec.after]
    found += [("wait_for", name) for name in spec.awaited_jobs]
    return dict.fromkeys(it for it in found if it[1] != spec.name)


def with_authorized_upstream(state: ClusterState, deleted: DeletedJob) -> Job:
    """Return a deleted job with only the dependencies that need no new authorization.

    A dependency does if its upstream job has other tags by now, or another job has taken its name.
    """
    names = {name: name for name in deleted.job.rights.suspended}
    for link in deleted.upstream:
        job = state.jobs.get(link.id)
        if job is not None and link.has_same_access(job):
            names.setdefault(link.name, job.name)
    spec = deleted.job.spec
    spec = replace(
        spec,
        after=tuple(it for it in spec.after if it.job in names),
        wait_for=tuple(it for it in spec.wait_for if it.job in names),
    )
    return replace(deleted.job, spec=spec.with_upstream_renamed(names))


def suspended_by_deletion(state: ClusterState, caller: Caller, job_id: str) -> tuple[str, ...]:
    """Return the IDs of the downstream jobs that the caller cannot edit."""
    job = state.jobs.get(job_id)
    downstream = state.downstream_jobs(job.name) if job is not None else []
    return tuple(it.id for it in downstream if not caller.may_job("edit", it.spec.tags))
