# Replicated state: CONTRIBUTING.md says how to change it.
"""The command that repeats a step in its workflow run: a resume or a rerun."""

from typing import Annotated, ClassVar

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.domain.runs.record import NOTHING_INHERITED, Flow, GivenFiles, GivenSecret, Inherited
from croncord.state.command import Command


class ContinueFlow(Command, frozen=True, kw_only=True, tag="ContinueFlow"):
    """Run a job again in the same workflow run. Resuming from the same run twice creates one run.

    The state may no longer hold the earlier run, so the command carries what must stay the same.
    """

    needs_level: ClassVar[int] = 2

    job_id: str
    failed_run: str
    flow: str
    nominal_time: Instant
    environment: dict[str, str] = {}  # noqa: RUF012  # a struct: each gets a copy
    secrets: tuple[GivenSecret, ...] = ()
    given: GivenFiles | None = None
    target: str = ""
    shard_index: int = 0
    shard_count: int = 1
    upstream: str = ""
    joined: tuple[str, ...] = ()
    fire_dependents: bool = True
    rerun_id: Annotated[str, since(4)] = ""
    """ID of the new run, for a rerun. `failed_run` may then have succeeded and can be rerun
    repeatedly."""
    inherited: Annotated[Inherited, since(4)] = NOTHING_INHERITED
    ends: Annotated[Flow | None, since(4)] = None
    """The results that joins wait for, from the run history, in case the state has forgotten them."""
