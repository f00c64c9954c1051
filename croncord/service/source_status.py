"""The status of git sources for the API, the overview and metrics, from the replicated state."""

import re
from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple, get_args

from croncord.clock.pacing import paced
from croncord.domain.source_model import ManagedState, Source, SourceState, short_commit
from croncord.metrics import Family, gauges
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState
from croncord.text.format import plural

_URL_USER: Final = re.compile(r"https://[^/\s]*@")
_FAILED_HINT: Final = "No job was changed. Fix the errors in the repository or in the cluster."
_HINTS_WITHOUT_SYNC: Final[dict[SourceState, str]] = {
    "unreachable": "The jobs still run. If this lasts, ask an admin to check the source.",
    "behind": "Ask an admin to sync the source.",
    "held": "Push a fix, or ask an admin to confirm the commit.",
    "failed": _FAILED_HINT,
    "pinned": "Push a fix, or ask an admin to end the rollback.",
    "drifted": "Commit the changes, or ask an admin to discard them.",
}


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
    """Return the statuses of the sources that the caller may plan, sorted by name.

    A caller who sees all jobs also gets the other sources' states, without their causes.
    """
    sources = [
        it
        for _, it in sorted(SOURCES.of(state).items())
        if sees_all(caller) or caller.may_plan_source(it.spec.tags)
    ]
    if not sources:
        return {}
    jobs: dict[str, Counter[ManagedState]] = {it.name: Counter() for it in sources}
    async for record in paced(list(MANAGED_JOBS.of(state).values())):
        if record.source in jobs:
            jobs[record.source][record.state] += 1
    return {it.name: _status(it, jobs[it.name], caller) for it in sources}


def sync_state(source: Source, caller: Caller) -> tuple[SourceState, str]:
    """Return the state without regard to drift, and its cause if the caller may know it."""
    state, message = _state_and_cause(source)
    if not caller.may_plan_source(source.spec.tags):
        return state, ""
    return state, without_user_name(message, caller)


def without_user_name(text: str, caller: Caller) -> str:
    """Show the user names in HTTPS URLs only to admins, because some hosts take a token there."""
    return text if caller.may("admin") else _URL_USER.sub("https://", text)


def confirmation_hint(name: str, commit: str, *, is_head: bool = True) -> str:
    if not is_head:
        return (
            f"To confirm it, run `croncord source sync {name} --commit {commit} --allow-deletes`."
        )
    return (
        f"Review the changes with `croncord source show {name}`. If they are intended, confirm them with "
        f"`croncord source sync {name} --expect-commit {commit} --allow-deletes`."
    )


def _state_and_cause(source: Source) -> tuple[SourceState, str]:
    if source.fetch_error:
        return "unreachable", source.fetch_error
    if not source.is_checked:
        return "pending", "the repository has not been fetched with these settings yet"
    if source.pending is not None:
        return source.pending.state, source.pending.message
    if source.applied is not None and source.applied.instead_of:
        return "pinned", (
            f"commit {short_commit(source.applied.commit)} is applied instead of "
            f"{short_commit(source.skipped_commit)}, until the jobs on branch "
            f"{source.spec.branch} change"
        )
    return "synced", ""


def _status(source: Source, jobs: Counter[ManagedState], caller: Caller) -> SourceStatus:
    state, message = sync_state(source, caller)
    if state == "synced" and jobs["drifted"]:
        state = "drifted"
        message = f"overrides changed {plural(jobs['drifted'], 'job')}"
    hints = _hints_with_sync(source) if caller.may("operator") else _HINTS_WITHOUT_SYNC
    return SourceStatus(source, jobs, state, message, hints.get(state, ""))


def _hints_with_sync(source: Source) -> dict[SourceState, str]:
    sync = f"croncord source sync {source.name}"
    return {
        "unreachable": f"The jobs still run. Retry with `{sync}`.",
        "behind": f"Apply it with `{sync}`.",
        "held": confirmation_hint(source.name, source.pending.commit if source.pending else ""),
        "failed": _FAILED_HINT,
        "pinned": f"Push a fix, or return to the branch with `{sync}`.",
        "drifted": f"Commit the changes, or discard them with `{sync} --reset`.",
    }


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
