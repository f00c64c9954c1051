"""Who saved the parts of a job, and whether their grants allow what an adoption makes of them."""

from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import Job, JobSpec, Target
from croncord.domain.node_model import Node
from croncord.domain.runs.placement import matches
from croncord.domain.source_model import SOURCE_ACTOR
from croncord.features.discovery.adopted_jobs import is_edited
from croncord.features.discovery.messages import Difference
from croncord.features.imports.crontab.origin import CODE_FIELDS, own_code
from croncord.service import Caller, Services
from croncord.service.auth.dependency_permissions import grant_holders
from croncord.service.plans.source_rules import source_caller
from croncord.state.auth.accounts import is_at_level_7
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

_CONFIRMED: Final = "confirmed"
"""In `origin.imported`: the digest of the user and the code that an admin has confirmed."""


class Part(NamedTuple):
    """A field of a job, or one of its variables."""

    field: str
    variable: str = ""

    def of(self, spec: JobSpec) -> object:
        if self.variable:
            return spec.environment.get(self.variable)
        return getattr(spec, self.field)


class Save(NamedTuple):
    """The oldest retained version in which a part had its current value."""

    version: Job
    is_first: bool
    """False if an earlier version, which is no longer retained, may have had the value too."""


class Review(NamedTuple):
    spec: JobSpec
    question: Difference | None


class Authors:
    """Reads the retained versions of jobs, and the current grants of the accounts that saved them."""

    def __init__(self, services: Services) -> None:
        self._services = services

    @property
    def _state(self) -> ClusterState:
        return self._services.replica.state

    def of_false_origin(self, job: Job, user: str, node: str) -> str:
        """Return who saved the job's `origin`, if they cannot define a job for that user and node."""
        host = self._state.nodes.get(node)
        if host is None or _could_act_as(job.spec, user, host):
            return ""
        version = self._save(job, Part("origin")).version
        if _could_act_as(version.spec, user, host):
            return ""
        author = self._author(version)
        of_entry = replace(job.spec, user=user, target=Target(labels=host.labels), heartbeat=False)
        return "" if author and author.may_define(of_entry) else version.updated_by

    def has_unconfirmed_code(self, job: Job) -> bool:
        """Whether the job has code of its own by an author who could not have chosen its user.

        If the author is no longer among the retained versions, that is so only while a restricted
        account could have been the author.
        """
        spec = job.spec
        # Without digests, a job never follows its host.
        if not spec.origin.imported or spec.origin.imported.get(_CONFIRMED) == _code_digest(spec):
            return False
        fields = [name for name in CODE_FIELDS if is_edited(spec, name)]
        return not all(self._was_allowed(job, part) for part in _parts(spec, fields))

    def review(self, job: Job, updated: JobSpec, of_host: JobSpec) -> Review:
        """Return how to save the job as `updated`, and what an admin must confirm first."""
        is_unconfirmed = self.has_unconfirmed_code(job)
        parts = _parts(updated, own_code(updated, of_host))
        own = [it for it in parts if it.of(updated) != it.of(of_host)]
        if own and (is_unconfirmed or updated.user != job.spec.user):
            return Review(_as_confirmed(updated), self._question(job, updated.user, own))
        # A confirmation outlasts changes of the host's own variables.
        if is_unconfirmed or _CONFIRMED in updated.origin.imported:
            return Review(_as_confirmed(updated), None)
        return Review(updated, None)

    def _question(self, job: Job, user: str, parts: list[Part]) -> Difference:
        shown = user or "the job user"
        runs = "already runs" if user == job.spec.user else "would run"
        lines = [
            f"the job {job.name} {runs} as {shown} with these parts, which are not from its host"
        ]
        for part in parts:
            lines += self._described(job, part)
        # The word is for this version only, so it never confirms an edit that came after the preview.
        kind = f"code-{digest_of((job.id, job.version, user))}"
        return Difference(kind=kind, text="\n".join(lines))

    def _described(self, job: Job, part: Part) -> Iterator[str]:
        version, is_first = self._save(job, part)
        title = f"variable {part.variable}" if part.variable else part.field
        saved = f"saved by {version.updated_by} at {iso_utc(version.updated_at)}"
        if is_first:
            yield f"{title}, {saved}:"
        else:
            yield f"{title}, {saved}, or by the author of a version before {version.version}:"
        value = part.of(job.spec)
        text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
        # The bar keeps a script from imitating a title.
        yield from (f"| {line}" for line in text.removesuffix("\n").split("\n"))

    def _was_allowed(self, job: Job, part: Part) -> bool:
        """Whether the author of the part could have chosen the job's current user."""
        version, is_first = self._save(job, part)
        if not is_first:
            return not self._has_limited_editor(job.spec)
        if _needed_user(version.spec, job.spec.user):
            return True
        author = self._author(version)
        return author is not None and author.is_granted_user(job.spec)

    def _has_limited_editor(self, spec: JobSpec) -> bool:
        state = self._state
        editors = [it for it in grant_holders(state) if it.may_job("edit", spec.tags)]
        roles = {it.role for it in state.users.values()} | {it.role for it in state.tokens.values()}
        if "operator" in roles:
            editors.append(Caller("", "operator", "", is_at_level_7=is_at_level_7(state)))
        return not all(it.is_granted_user(spec) for it in editors)

    def _save(self, job: Job, part: Part) -> Save:
        versions = self._state.versions.get(job.id, ())
        value = part.of(job.spec)
        # Not the latest change of the part: restoring a version does not make an admin its author.
        found = next((it for it in versions if part.of(it.spec) == value), job)
        has_predecessor = any(it.version == found.version - 1 for it in versions)
        return Save(found, is_first=found.version == 1 or has_predecessor)

    def _author(self, version: Job) -> Caller | None:
        """Return the account or source that saved a version; None if it no longer exists."""
        name = version.updated_by
        if not name.startswith(SOURCE_ACTOR):
            return self._services.access.maker(name, version.updated_at)
        source = SOURCES.of(self._state).get(name.removeprefix(SOURCE_ACTOR))
        return source_caller(self._state, source) if source else None


def _needed_user(spec: JobSpec, user: str) -> bool:
    """Whether saving the definition needed the right to that user, or a greater one."""
    return not spec.heartbeat and spec.user in (user, "root", "")


def _could_act_as(spec: JobSpec, user: str, node: Node) -> bool:
    return _needed_user(spec, user) and matches(spec.target, node)


def _as_confirmed(spec: JobSpec) -> JobSpec:
    imported = spec.origin.imported | {_CONFIRMED: _code_digest(spec)}
    return replace(spec, origin=replace(spec.origin, imported=imported))


def _code_digest(spec: JobSpec) -> str:
    return digest_of([getattr(spec, name) for name in ("user", *CODE_FIELDS)])


def _parts(spec: JobSpec, fields: list[str]) -> Iterator[Part]:
    for name in fields:
        if name == "environment":
            yield from (Part(name, variable) for variable in sorted(spec.environment))
        else:
            yield Part(name)
