# Replicated state: CONTRIBUTING.md says how to change it.
"""Approval rules: which runs need one, who may give it, and which later steps it covers.

A workflow run that was not started by a schedule carries a `Request`. Each
of its steps that has an approver waits, unless an earlier step's approval covers it.
"""

import hashlib
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.approval import Request, Review
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.record import Approval, Run
from croncord.state.auth.accounts import find_account, operator_tags, owners_of
from croncord.state.notifications.approvals import notify_approval_needed
from croncord.state.state import ClusterState

APPROVAL_TIME: Final = timedelta(hours=24)
"""A run that is not approved within this time is skipped."""


def as_requested(state: ClusterState, run: Run, by: str) -> Run:
    """Return a run that passes on a new request of a user or token, without earlier approvals."""
    request = Request(by=by, owners=owners_of(state, by))
    return replace(run, inherited=replace(run.inherited, request=request))


def needs_approval(job: Job, run: Run) -> bool:
    """Whether the job's `approver` applies to a run, which has no approval of that role."""
    role = job.spec.approver
    rule = gates_of(run).approval
    if role == "none" or rule == "ignored":
        return False
    if run.approval is not None:
        return not _is_sufficient(run.approval.role, job)
    if rule != "optional" or job.spec.approve_in_workflow:
        return True
    request = run.inherited.request
    return request is not None and not any(_covers(it, job, run) for it in request.reviews)


def ask_for_approval(state: ClusterState, job: Job, run: Run, by: str, at: datetime) -> Run:
    """Return the run as waiting for the job's approver, and notify the job's channels."""
    role: Final = "admin" if job.spec.approver == "admin" else "operator"
    approval = Approval(role=role, asked_by=by, until=at + APPROVAL_TIME)
    run = replace(run, approval=approval, by=run.by or by)
    notify_approval_needed(state, job, run, at)
    return run


def is_own_request(state: ClusterState, run: Run, name: str) -> bool:
    """Check whether a user or token has the same owner as the run's requester."""
    if run.approval is None or not run.approval.asked_by:
        return False
    request = run.inherited.request
    asked_by = run.approval.asked_by
    owners = request.owners if request else owners_of(state, asked_by)
    return name == asked_by or not set(owners).isdisjoint(owners_of(state, name))


def as_approved(state: ClusterState, run: Run, approval: Approval) -> Run:
    """Return a run with its approval, which it also passes on to later steps."""
    run, request = replace(run, approval=approval), run.inherited.request
    if request is None:
        return run
    approver = find_account(state, approval.by)
    tags = operator_tags(approver) if approver else ()
    if tags is None:  # the role was taken away after the service had checked it
        return run
    review = Review(role=approval.role, tags=tags, inputs=tuple(sorted(_inputs(run))))
    request = replace(request, reviews=tuple(dict.fromkeys((*request.reviews, review))))
    return replace(run, inherited=replace(run.inherited, request=request))


def _is_sufficient(role: str, job: Job) -> bool:
    return role == "admin" or job.spec.approver != "admin"


def _covers(review: Review, job: Job, run: Run) -> bool:
    """Whether the approver of an earlier step could approve this one, and saw all of its inputs."""
    has_access = not review.tags or not set(review.tags).isdisjoint(job.spec.tags)
    return _is_sufficient(review.role, job) and has_access and _inputs(run) <= set(review.inputs)


def _inputs(run: Run) -> set[str]:
    """Return digests of the values, secret parameters and files that a run has from its request."""
    inherited = run.inherited
    found = [f"{name}={it}" for name, it in run.environment.items() if name in inherited.values]
    found += [f"{it.name} secret {it.sealed.hex()}" for it in run.secrets]
    if run.given and inherited.given:
        found += [f"{name} file {inherited.given.run}" for name in run.given.names]
    encoded = (it.encode(errors="surrogatepass") for it in found)
    return {hashlib.blake2b(it, digest_size=16).hexdigest() for it in encoded}
