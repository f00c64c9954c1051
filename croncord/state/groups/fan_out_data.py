# Replicated state: CONTRIBUTING.md says how to change it.
"""Passes item lists, and the outputs and artifacts of group members, to the next step.

The state retains only a few finished runs of a job, so a table holds each member's share until its
group ends.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import FanOutData, Run
from croncord.state.state import ClusterState, FeatureTable
from croncord.text.script_outputs import IN_ITEMS, ITEMS_MAX, TOO_MANY_ITEMS

FAN_OUT_DATA = FeatureTable("group_handovers", FanOutData)
"""By `GROUP/INDEX`."""


def fan_out_data_of(run: Run) -> FanOutData | None:
    """Return what a finished run, or the record that stands for a group, passes on."""
    messages = run.messages
    found = FanOutData(members=messages.members)
    if run.did_work:
        found = replace(found, items=messages.items, items_error=messages.items_error)
    return None if found == FanOutData() else found


def member_fan_out_data(run: Run) -> FanOutData | None:
    """List the member if the next step needs its record, also for the credentials in its items."""
    found = fan_out_data_of(run)
    messages = run.messages
    has_outputs = messages.outputs or messages.rejected_outputs
    passes_credentials = messages.items and IN_ITEMS in messages.sealed_outputs
    if has_outputs or passes_credentials or run.files.count or run.files.left_out:
        return replace(found or FanOutData(), members=(run.id,))
    return found


def member_fan_out_data_at_level_7(run: Run) -> FanOutData | None:
    found = fan_out_data_of(run)
    messages = run.messages
    if messages.outputs or messages.rejected_outputs or run.files.count or run.files.left_out:
        return replace(found or FanOutData(), members=(run.id,))
    return found


def combined(member_data: Iterable[FanOutData | None]) -> FanOutData:
    parts = [it for it in member_data if it]
    items = tuple(dict.fromkeys(item for it in parts for item in it.items))
    errors = (it.items_error for it in parts if it.items_error)
    error = next(errors, TOO_MANY_ITEMS if len(items) > ITEMS_MAX else "")
    return FanOutData(
        items=() if error else items,
        items_error=error,
        members=tuple(run for it in parts for run in it.members),
    )


def with_fan_out_data(result: Run, of_members: Iterable[FanOutData | None]) -> Run:
    """Return the record that stands for a group with what all members pass on."""
    found = combined(of_members)
    messages = replace(
        result.messages, items=found.items, items_error=found.items_error, members=found.members
    )
    return replace(result, messages=messages)


def store_fan_out_data(
    state: ClusterState, group: str, index: int, data: FanOutData | None
) -> None:
    if data is None:
        FAN_OUT_DATA.of(state).pop(f"{group}/{index}", None)
    else:
        FAN_OUT_DATA.of(state)[f"{group}/{index}"] = data


def stored_fan_out_data(state: ClusterState, group: str, size: int) -> list[FanOutData | None]:
    return [FAN_OUT_DATA.of(state).get(f"{group}/{index}") for index in range(size)]


def drop_fan_out_data(state: ClusterState, group: str, size: int) -> None:
    for index in range(size):
        store_fan_out_data(state, group, index, None)


def has_fan_out_data(state: ClusterState, flow_id: str) -> bool:
    """Whether the results that a workflow run's joins wait for include lists, which can be large."""
    flow = state.flows.get(flow_id)
    return flow is not None and any(it.handover for end in flow.ends.values() for it in end.steps)


def evict_finished(state: ClusterState, flow_id: str) -> None:
    """Evict such a workflow run as soon as it has ended. A resume restores it."""
    if state.runs_of_flow(flow_id) or not has_fan_out_data(state, flow_id):
        return
    if all(run.flow_id != flow_id for run in state.lost.values()):
        del state.flows[flow_id]


def with_checked_items(state: ClusterState, run: Run) -> Run:
    """Fail a successful attempt whose item list is invalid, if a downstream job needs that list."""
    job = state.jobs.get(run.job_id)
    error = run.messages.items_error
    if job is None or not error or not run.did_work:
        return run
    if all(it.spec.for_each.from_job != job.name for it in state.jobs_after(job.name)):
        return run
    detail = f"invalid ::item lines: {error}. Fix the cause, then rerun this job."
    return replace(run, state=RunState.FAILED, reason=None, detail=detail)
