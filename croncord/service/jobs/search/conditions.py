"""The conditions of a search that depend only on a job's definition."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.domain.jobs.credentials import masked_job
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.errors import FieldError, Invalid
from croncord.operations.jobs import JobsQuery
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_credentials, visibility_key
from croncord.service.filters import values_of
from croncord.state.state import ClusterState

SEARCHED_SCRIPT_CHARACTERS: Final = 4096


class JobFilter(NamedTuple):
    """A job must meet all of these conditions."""

    words: Sequence[str]
    """In lower case."""
    nodes: Sequence[Node]
    paused: bool | None
    without_tags: frozenset[str]
    owners: frozenset[str]
    """In lower case."""
    caller: Caller

    @property
    def is_empty(self) -> bool:
        """Whether every job matches."""
        return (
            not (self.words or self.nodes or self.without_tags or self.owners)
            and self.paused is None
        )

    def stamp(self, state: ClusterState) -> object:
        """Return a cache stamp for what `matching` reads besides the jobs."""
        return self[:-1], visibility_key(self.caller), state.secrets.digest if self.nodes else None

    def matching(self, state: ClusterState, jobs: Sequence[Job]) -> list[Job]:
        words, nodes, paused, without_tags, owners, caller = self
        return [
            job
            for job in jobs
            if (not nodes or all(may_run(job, node, state.secrets) for node in nodes))
            and paused in (None, job.spec.paused)
            and without_tags.isdisjoint(job.spec.tags)
            and (not owners or job.spec.owner.lower() in owners)
            and (not words or has_words(caller, job, words))
        ]


def has_words(caller: Caller, job: Job, words: Sequence[str]) -> bool:
    """Whether the words are in text that the caller sees: a search must not reveal a password."""
    # Masking is slow, so only the jobs that match are masked.
    if not _has_words(job.spec, words):
        return False
    return sees_credentials(caller, job) or _has_words(masked_job(job.spec), words)


def _has_words(spec: JobSpec, words: Sequence[str]) -> bool:
    arguments = spec.container.command or spec.container.args
    script = (spec.script or " ".join(arguments))[:SEARCHED_SCRIPT_CHARACTERS]
    facts = (spec.name, spec.description, spec.owner, *spec.tags, *spec.schedule, spec.timezone)
    text = "\n".join((*facts, spec.container.image, script)).lower()
    return all(word in text for word in words)


def filter_of(state: ClusterState, caller: Caller, query: JobsQuery) -> JobFilter:
    """Return the query's conditions on job definitions. Raises Invalid for an unknown node."""
    nodes = []
    for name in values_of(query.node):
        if name not in state.nodes:
            raise Invalid([FieldError("node", f"node {name[:128]!r} not found")])
        nodes.append(state.nodes[name])
    return JobFilter(
        words=query.q.lower().split(),
        nodes=nodes,
        paused=query.paused,
        without_tags=frozenset(values_of(query.without_tag)),
        owners=frozenset(it.lower() for it in values_of(query.owner)),
        caller=caller,
    )
