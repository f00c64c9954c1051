"""The status of git sources for the API, the overview and metrics, from the replicated state."""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple, get_args

from croncord.clock.pacing import paced
from croncord.domain.source_model import ManagedState, Source, SourceState, short_commit
from croncord.metrics import Family, gauges
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState
from croncord.text.format import plural


class SourceStatus(NamedTuple):
    """A source's state with its cause and the next step."""

    source: Source
    jobs: Counter[ManagedState]
    state: SourceState
    message: str
    hint: str

    @property
    def is_failing(self) -> bool:
        return self.state in ("failed", "held", "unreachable")


async def source_statuses(state: ClusterState, caller: Caller) -> dict[str, SourceStatus]:
    """Return the statuses, sorted by name; none for a caller who cannot see all jobs."""
    if not sees_all(caller):
        return {}
    sources = sorted(SOURCES.of(state).items())
    jobs: dict[str, Counter[ManagedState]] = {name: Counter() for name, _ in sources}
    async for record in paced(list(MANAGED_JOBS.of(state).values())):
        if record.source in jobs:
            jobs[record.source][record.state] += 1
    return {name: SourceStatus(it, jobs[name], *_judge(it, jobs[name])) for name, it in sources}


def confirmation_hint(name: str, commit: str) -> str:
    return (
        f"Review the deletions with `croncord source show {name}`, then confirm them with "
        f"`croncord source sync {name} --commit {commit} --allow-deletes`."
    )


def _judge(source: Source, jobs: Counter[ManagedState]) -> tuple[SourceState, str, str]:
    sync, applied = f"croncord source sync {source.name}", source.applied
    if source.fetch_error:
        return "unreachable", source.fetch_error, f"The jobs still run. Retry with `{sync}`."
    if not source.is_checked:
        return "pending", "the repository has not been fetched with these settings yet", ""
    if (pending := source.pending) is not None:
        hints = {
            "behind": f"Apply it with `{sync}`.",
            "held": confirmation_hint(source.name, pending.commit),
            "failed": "No job was changed. Fix the errors in the repository or in the cluster.",
        }
        return pending.state, pending.message, hints[pending.state]
    if applied is not None and applied.instead_of:
        message = (
            f"commit {short_commit(applied.commit)} is applied instead of "
            f"{short_commit(applied.instead_of)}, until branch {source.spec.branch} moves"
        )
        return "pinned", message, f"Push a commit, or return to the branch with `{sync}`."
    if jobs["drifted"]:
        message = f"overrides changed {plural(jobs['drifted'], 'job')}"
        return "drifted", message, f"Commit the changes, or discard them with `{sync} --reset`."
    return "synced", "", ""


def source_metrics(statuses: dict[str, SourceStatus]) -> Iterator[Family]:
    yield gauges(
        "croncord_source_state",
        "1 for the current state of each git source, and 0 for the other states",
        [
            ({"source": name, "state": state}, it.state == state)
            for name, it in statuses.items()
            for state in get_args(SourceState)
        ],
    )
    yield gauges(
        "croncord_source_jobs",
        "Number of jobs that a git source manages, by state",
        [
            ({"source": name, "state": state}, it.jobs[state])
            for name, it in statuses.items()
            for state in get_args(ManagedState)
        ],
    )
