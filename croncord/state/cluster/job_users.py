# Replicated state: CONTRIBUTING.md says how to change it.
"""The user that a job runs as on a node, and the migration that makes former defaults explicit.

Below level 8, a job without `user` is root where the node is root, and most grants allow any user.
"""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.auth.credentials import DEFAULT_JOB_USER, GRANTS_MAX, RUN_AS_MAX, Grant
from croncord.domain.feature_level import OLDEST_LEVEL, Rule
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job, Value
from croncord.domain.node_model import Node
from croncord.state.sources.managed_jobs import records_of
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, FeatureTable

_ROOT: Final = "root"
_NOBODY: Final = "nobody"
_ACTOR: Final = "cluster"


class TagUsers(Value, frozen=True, kw_only=True):
    """The users that a rule of `oidc_group` for one tag allowed when the level rose."""

    run_as: tuple[str, ...] = ()


SSO_TAGS: Final = FeatureTable("sso_tags", TagUsers)
"""The rules are settings, and cannot be migrated. This has the tags that they could have named."""


def launch_level(state: ClusterState, name: str) -> int:
    """Return the feature level by whose rules a node starts scripts."""
    node = state.nodes.get(name)
    return OLDEST_LEVEL if node and _has_unknown_user(node) else state.level


def user_on(state: ClusterState, job: Job, name: str) -> str:
    """Return the user that a job asks a node for; empty for the node's job user."""
    return job.user_on(name) or implied_user(state, name)


def implied_user(state: ClusterState, name: str) -> str:
    """Return root if that is still the user of this node's jobs that name none; otherwise empty."""
    node = state.nodes.get(name)
    is_root = node is not None and node.service_user == _ROOT
    return _ROOT if is_root and not state.has(Rule.JOB_USERS) else ""


def _has_unknown_user(node: Node) -> bool:
    """Return whether the node last reported under a release before 0.7.0, which omitted its user."""
    return node.level < OLDEST_LEVEL and bool(node.version) and not node.joining


def make_users_explicit(state: ClusterState, at: datetime) -> None:
    """Keep the users of the stored jobs, and keep grants and sources from gaining one."""
    roots = {it.name for it in state.nodes.values() if it.service_user == _ROOT}
    for job in list(state.jobs.values()):
        _keep_root(state, job, roots, at)
    for job_id, deleted in list(state.deleted_jobs.items()):
        if (kept := _as_root(state, deleted.job, roots)) is not None:
            state.deleted_jobs[job_id] = replace(deleted, job=kept)
    _record_sso_tags(state)
    for name, user in list(state.users.items()):
        state.users[name] = replace(user, grants=_with_run_as(state, user.grants))
    for key, token in list(state.tokens.items()):
        state.tokens[key] = replace(token, grants=_with_run_as(state, token.grants))
    _give_sources_run_as(state)


def follow_first_report(state: ClusterState, old: Node, node: Node, at: datetime) -> None:
    """Migrate the jobs of a node whose user was unknown when the level rose."""
    if not _has_unknown_user(old) or node.service_user != _ROOT or not state.has(Rule.JOB_USERS):
        return
    for job in list(state.jobs.values()):
        if old.up or job.updated_at <= old.changed_at:  # a later job has never run there
            _keep_root(state, job, {node.name}, at)


def _keep_root(state: ClusterState, job: Job, roots: Collection[str], at: datetime) -> None:
    """Save a version that names root. Only a new version reaches workers and autonomous nodes."""
    kept = _as_root(state, job, roots)
    if kept is None:
        return
    in_use = {run.job_version for run in state.runs_of_job(job.id)}
    state.versions[job.id] = tuple(
        (_as_root(state, it, roots) or it) if it.version in in_use else it
        for it in state.versions.get(job.id, ())
    )
    kept = replace(kept, version=job.version + 1, updated_at=at, updated_by=_ACTOR)
    state.put_job(kept)
    state.put_version(kept)


def _as_root(state: ClusterState, job: Job, roots: Collection[str]) -> Job | None:
    """Return the job with root as its user on those nodes; None if that changes nothing."""
    if job.rights.kept_root:
        others = tuple(it for it in job.rights.unprivileged_on if it not in roots)
    elif _had_nodes_user(job):
        nodes = [it.name for it in state.nodes.values() if may_run(job, it, state.secrets)]
        others = tuple(sorted({*(nodes or state.nodes)} - {*roots}))
        if len(others) == len(nodes or state.nodes):
            return None
    else:
        return None
    rights = replace(job.rights, kept_root=True, unprivileged_on=others)
    if rights == job.rights:
        return None
    return replace(job, spec=replace(job.spec, user=_ROOT), rights=rights)


def _had_nodes_user(job: Job) -> bool:
    spec = job.spec
    if spec.user or spec.heartbeat or job.rights.needs_own_user:
        return False
    return not spec.container.image or spec.container.reaches_host


def _record_sso_tags(state: ClusterState) -> None:
    users = [it for it in state.users.values() if it.account]
    if not users:
        return
    by_tag: dict[str, set[str]] = {
        tag: set() for user in users for grant in user.grants for tag in grant.tags
    }
    for job in state.jobs.values():
        for tag in job.spec.tags:
            by_tag.setdefault(tag, set()).add(job.spec.user)
    of_nodes = _users_of_nodes(state)
    for tag, names in sorted(by_tag.items()):
        SSO_TAGS.of(state)[tag] = TagUsers(run_as=_listed(names - of_nodes))


def provider_grants(state: ClusterState, grants: tuple[Grant, ...]) -> tuple[Grant, ...]:
    """Return the grants of an SSO sign-in, as they would have been migrated."""
    return tuple(part for grant in grants for part in _split_by_age(state, grant))[:GRANTS_MAX]


def _split_by_age(state: ClusterState, grant: Grant) -> Iterator[Grant]:
    known = SSO_TAGS.of(state)
    old = tuple(tag for tag in grant.tags if tag in known)
    if grant.role != "operator" or grant.run_as or not old:
        yield grant
        return
    users = {user for tag in old for user in known[tag].run_as}
    yield replace(grant, tags=old, run_as=_listed(users or {_NOBODY}))
    if new := tuple(tag for tag in grant.tags if tag not in known):
        yield replace(grant, tags=new)


def _with_run_as(state: ClusterState, grants: tuple[Grant, ...]) -> tuple[Grant, ...]:
    return tuple(_naming_its_users(state, grant) for grant in grants)


def _naming_its_users(state: ClusterState, grant: Grant) -> Grant:
    """Without `run_as`, a restricted grant allowed all users but the one that it would now get."""
    if grant.role != "operator" or grant.run_as or not (grant.tags or grant.run_on):
        return grant
    covered = (job for job in state.jobs.values() if grant.covers(job.spec.tags))
    users = _users_of(covered) - _users_of_nodes(state)
    return replace(grant, run_as=_listed(users or {_NOBODY}))


def _give_sources_run_as(state: ClusterState) -> None:
    sources = SOURCES.of(state)
    for name, source in list(sources.items()):
        run_as = _naming_its_users(state, source.spec.grant).run_as
        jobs = (state.jobs[it] for it in records_of(state, name) if it in state.jobs)
        if not run_as and (users := _users_of(jobs) - {"", DEFAULT_JOB_USER}):
            run_as = _listed({DEFAULT_JOB_USER, *users})
        if run_as != source.spec.run_as:
            spec = replace(source.spec, run_as=run_as)
            sources[name] = replace(source, spec=spec, revision=source.revision + 1)


def _users_of_nodes(state: ClusterState) -> set[str]:
    return {"", _ROOT, DEFAULT_JOB_USER, *(it.service_user for it in state.nodes.values())}


def _users_of(jobs: Iterable[Job]) -> set[str]:
    return {job.spec.user for job in jobs}


def _listed(users: Collection[str]) -> tuple[str, ...]:
    return tuple(sorted(users))[:RUN_AS_MAX]
