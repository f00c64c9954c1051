"""Permission checks that stop edits, test runs and pings from bypassing approval."""

from typing import Final

from croncord.domain.model import Job, JobSpec, join_names
from croncord.errors import Conflict, Forbidden
from croncord.service.auth.rbac import Caller

_OPERATOR_FIELDS: Final = frozenset(
    {"description", "owner", "paused", "notify", "expect_within_seconds", "must_end_by"}
)
"""Fields that affect neither what a job runs nor its approval. Any new field is for admins only."""


class AdminsOnly(Forbidden):
    """Only an admin can do this, because admins approve the job's runs."""


def is_reserved_for_admins(caller: Caller, job: Job) -> bool:
    """Whether admins approve the job's runs, and the caller is not an admin."""
    return job.spec.approver == "admin" and not (caller.has_admin_role or caller.is_admin_sync)


def may_replace_script(caller: Caller, job: Job) -> bool:
    """Whether the caller's role and grants allow another script for the job as it is."""
    return caller.may_define(job.spec) and not is_reserved_for_admins(caller, job)


def require_change(caller: Caller, job: Job | None, spec: JobSpec) -> None:
    """Raise Forbidden for a change that only an admin can make to a job that admins approve."""
    if job is None or not is_reserved_for_admins(caller, job):
        return
    if changed := reserved_changes(job, spec):
        raise _admins_only(caller, job, f"change its {join_names(changed)}")


def reserved_changes(job: Job, spec: JobSpec) -> list[str]:
    """Return the changed fields that only an admin can change if admins approve the job's runs."""
    fields = set(JobSpec.__struct_fields__) - _OPERATOR_FIELDS
    return sorted(it for it in fields if getattr(spec, it) != getattr(job.spec, it))


def require_deletion(caller: Caller, job: Job | None) -> None:
    """Raise Forbidden if only an admin can delete the job."""
    if job is not None and is_reserved_for_admins(caller, job):
        raise _admins_only(caller, job, "delete it")


def require_ping_url(caller: Caller, job: Job) -> None:
    """Raise Forbidden unless the caller can create a ping URL, which records job results."""
    caller.require_job("edit", job.spec.tags)
    if is_reserved_for_admins(caller, job):
        raise _admins_only(caller, job, "create a ping URL for it")


def may_report(creator: Caller, job: Job) -> bool:
    """Whether a ping URL of that creator can record results for the job despite its approver."""
    if job.spec.approver == "none":
        return True
    return creator.may_job("edit", job.spec.tags) and not is_reserved_for_admins(creator, job)


def require_test_run(job: Job | None) -> None:
    """Raise Conflict for a test run of a saved job that requires approval."""
    if job is not None and job.spec.approver != "none":
        raise Conflict(
            f"cannot start a test run of {job.name!r} because its runs require approval",
            hint="Save the job and start a run, or test the script in a new job.",
        )


def _admins_only(caller: Caller, job: Job, action: str) -> AdminsOnly:
    hint = "Ask an admin."
    if caller.source_name:
        hint = f"An admin can apply the commit with `croncord source sync {caller.source_name}`."
    return AdminsOnly(
        f"runs of {job.name!r} require an admin's approval, so only an admin can {action}",
        hint=hint,
    )
