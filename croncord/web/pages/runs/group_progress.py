"""The progress of a run group, for the run page and the job page."""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import msgspec

from croncord.domain.runs.group_verdict import tally_of
from croncord.domain.runs.outcome import GroupOutcome, group_outcome, member_order
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import shown_state
from croncord.operations.runs import RunView
from croncord.service import Caller, Services
from croncord.service.auth.redaction import redact_run
from croncord.service.auth.visibility import visibility_key
from croncord.service.runs.stamps import workflow_stamp
from croncord.service.runs.views import run_view
from croncord.service.runs.workflows import run_record

_FIRST_PAGE: Final = 10
_LATER_PAGES: Final = 50
_MEMBER_BYTES: Final = 2000


class GroupProgress(NamedTuple):
    summary: str
    """Of all current runs of the job in the workflow run, which may be in several groups."""
    state: str
    counts: str
    canaries: str
    finished: int
    size: int
    members: list[RunView]
    """One page of them, failures first."""
    offset: int


def group_progress(
    services: Services, caller: Caller, run_id: str, start: str = ""
) -> GroupProgress | None:
    """Return None if the run is in no current group. `start` is the offset from the URL.

    The caller must be allowed to see the run. Raises NotFound.
    """
    state = services.replica.state
    run_history = services.run_history
    run = run_record(state, run_history, run_id)
    if not run.group:
        return None
    offset = int(start[:9]) if start.isdecimal() else 0
    return services.cache.get(
        ("group progress", run.flow_id, run.group, offset, visibility_key(caller)),
        workflow_stamp(state, run_history, run.flow_id),
        lambda: _progress(
            services.flows.group(run_id),
            run.group,
            offset,
            partial(redact_run, state, run_history, caller),
        ),
        lambda it: _MEMBER_BYTES * len(it.members) + len(msgspec.msgpack.encode(it)) if it else 0,
    )


def _progress(
    whole: GroupOutcome, group: str, offset: int, redact: Callable[[Run], Run]
) -> GroupProgress | None:
    runs = sorted((it for it in whole.runs if it.group == group), key=member_order)
    if not runs:
        return None
    outcome = group_outcome(runs) if len(runs) < len(whole.runs) else whole
    offset = min(offset, len(runs) - 1)
    page = runs[offset:][: _LATER_PAGES if offset else _FIRST_PAGE]
    canaries = [run for run in runs if run.turn and run.turn.is_canary]
    return GroupProgress(
        summary=whole.text,
        state=shown_state(outcome.status, outcome.run.reason),
        counts=outcome.counts,
        canaries=tally_of(it for it in canaries if not it.is_open).text
        or ("not finished yet" if canaries else ""),
        finished=sum(not run.is_open for run in runs),
        size=len(runs),
        members=[run_view(redact(it)) for it in page],
        offset=offset,
    )
