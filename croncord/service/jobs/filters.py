"""Filters of the job list."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job, JobSpec, Node

SEARCHED_SCRIPT_CHARACTERS: Final = 4096


class JobFilter(NamedTuple):
    """The conditions that depend only on a job's definition. A job must meet all of them."""

    words: Sequence[str]
    """In lower case."""
    nodes: Sequence[Node]
    paused: bool | None

    @property
    def is_empty(self) -> bool:
        """Whether every job matches."""
        return not (self.words or self.nodes) and self.paused is None

    def matching(self, jobs: Sequence[Job]) -> list[Job]:
        words, nodes, paused = self
        return [
            job
            for job in jobs
            if (not nodes or all(may_run(job, node) for node in nodes))
            and paused in (None, job.spec.paused)
            and (not words or _has_words(job.spec, words))
        ]


def _has_words(spec: JobSpec, words: Sequence[str]) -> bool:
    script = spec.script[:SEARCHED_SCRIPT_CHARACTERS]
    facts = (spec.name, spec.description, spec.owner, *spec.tags, *spec.schedule, spec.timezone)
    text = "\n".join((*facts, script)).lower()
    return all(word in text for word in words)
