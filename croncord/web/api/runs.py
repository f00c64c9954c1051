"""Run endpoints: `/api/v1/runs`."""

from datetime import datetime
from typing import Annotated, Literal

import msgspec
from aiohttp import web

from croncord.domain.model import Value
from croncord.operations.runs import RunPage, RunView, RunWithOutcome, WaitSeconds
from croncord.service.runs.outcomes import with_outcome
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response
from croncord.web.api.waiting import wait_for_end

RUNS = "/api/v1/runs"
RUN = RUNS + "/{run}"


class RunQuery(ReadQuery, frozen=True, kw_only=True):
    """Options for reading a run."""

    wait: WaitSeconds = 0
    """Respond when the run has finished, after this many seconds at most."""


class RunsQuery(ReadQuery, frozen=True, kw_only=True):
    """Filters and pagination for the run history."""

    job: str = ""
    """Name or ID."""
    state: tuple[str, ...] = ()
    reason: tuple[str, ...] = ()
    node: tuple[str, ...] = ()
    trigger: tuple[str, ...] = ()
    since: datetime | None = None
    """Scheduled time, inclusive."""
    until: datetime | None = None
    """Scheduled time, exclusive."""
    skipped: Literal["all", "none", "series", "unpaused"] = "all"
    """Handling of skipped runs: `all` lists them, `none` omits them, and `series` summarizes long
    series in the response's `skipped`. `unpaused` is `series` without the runs of paused jobs."""
    limit: int = 100
    cursor: str = ""


class KillBody(Value, frozen=True, kw_only=True):
    """Options for killing a run.

    `grace_seconds` is the time between SIGTERM and SIGKILL, and defaults to the job's setting.
    """

    grace_seconds: Annotated[int, msgspec.Meta(ge=0, le=3600)] | None = None


class ResolveBody(Value, frozen=True, kw_only=True):
    """The actual result of a lost run, as determined by the user who resolves it."""

    state: Literal["succeeded", "failed"]
    note: Annotated[str, msgspec.Meta(max_length=1000)] = ""


class RefuseBody(Value, frozen=True, kw_only=True):
    """An optional note that explains why the run is rejected."""

    note: Annotated[str, msgspec.Meta(max_length=1000)] = ""


async def list_runs(call: Call[RunsQuery]) -> web.Response:
    query = call.query
    page = await call.services.runs.list(
        call.caller,
        job=query.job,
        state=query.state,
        reason=query.reason,
        node=query.node,
        trigger=query.trigger,
        since=query.since,
        until=query.until,
        skipped=query.skipped,
        limit=query.limit,
        cursor=query.cursor,
        stale=bool(query.stale),
    )
    return json_response(page)


async def get(call: Call[RunQuery]) -> web.Response:
    runs, run_id, stale = call.services.runs, call.part("run"), bool(call.query.stale)
    run = await runs.get(call.caller, run_id, stale=stale)
    if call.query.wait:
        await wait_for_end(call, run_id, call.query.wait)
        run = await runs.get(call.caller, run_id, stale=stale)
    return json_response(with_outcome(run, call.services.flows.group(run_id)))


async def kill(call: Call[NoQuery]) -> web.Response:
    body = await call.body(KillBody, optional=True)
    run = await call.services.runs.kill(
        call.caller, call.part("run"), grace_seconds=body.grace_seconds
    )
    return json_response(run, status=202)


async def approve(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.approvals.approve(call.caller, call.part("run")))


async def refuse(call: Call[NoQuery]) -> web.Response:
    body = await call.body(RefuseBody, optional=True)
    run = await call.services.approvals.refuse(call.caller, call.part("run"), body.note)
    return json_response(run)


async def rerun(call: Call[NoQuery]) -> web.Response:
    run = await call.services.reruns.rerun(call.caller, call.part("run"))
    return json_response(run, status=202, headers={"Location": f"{RUNS}/{run['id']}"})


async def resolve(call: Call[NoQuery]) -> web.Response:
    body = await call.body(ResolveBody)
    run = await call.services.runs.resolve(
        call.caller, call.part("run"), state=body.state, note=body.note
    )
    return json_response(run)


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=RUNS,
        handler=list_runs,
        summary="List active and finished runs, sorted by scheduled time, newest first",
        query=RunsQuery,
        answer=RunPage,
    ),
    Endpoint(
        method="GET",
        path=RUN,
        handler=get,
        summary="Get a run, including the nodes that store its logs. Set `wait` to wait up to "
        "that many seconds for the job to finish on all nodes",
        query=RunQuery,
        answer=RunWithOutcome,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/kill",
        handler=kill,
        summary="Kill a running run or cancel a queued run. Repeating the request has no further "
        "effect",
        role="operator",
        body=KillBody,
        answer=RunView,
        status=202,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/approve",
        handler=approve,
        summary="Approve a run that is waiting for approval. A token needs the scope `approve`. "
        "You cannot approve a run that you or a token that you created started",
        role="operator",
        answer=RunView,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/refuse",
        handler=refuse,
        summary="Reject a run that is waiting for approval",
        role="operator",
        body=RefuseBody,
        answer=RunView,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/rerun",
        handler=rerun,
        summary="Run the job again with the same inputs: parameters, scheduled time and upstream "
        "results. The new run supersedes this one in its workflow run, and downstream jobs follow",
        role="operator",
        answer=RunView,
        status=202,
    ),
    Endpoint(
        method="POST",
        path=RUN + "/resolve",
        handler=resolve,
        summary="Resolve a lost run by marking it as succeeded or failed",
        role="operator",
        body=ResolveBody,
        answer=RunView,
    ),
)
