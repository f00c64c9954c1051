"""Job endpoints that need conditional requests, response headers, uploads or waiting."""

import asyncio
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from croncord.domain.jobs.schedule_preview import Preview
from croncord.domain.model import SCRIPT_BYTES_MAX
from croncord.errors import NotFound, VersionChanged
from croncord.operations import jobs as ops
from croncord.operations.timeline import PREVIEW_SCHEDULE, PreviewQuery
from croncord.service import Caller
from croncord.service.jobs.test_runs import JobTestService
from croncord.service.state_client import NameTaken
from croncord.web.api.body import read_bytes
from croncord.web.api.endpoint import Call, handles, json_response, no_content
from croncord.web.api.job_form import read_script_form
from croncord.web.api.preconditions import checked_ref, etag, is_known, target_of
from croncord.web.api.start_body import read_start
from croncord.web.api.waiting import wait_for_end
from croncord.web.forms import MULTIPART


@handles(ops.LIST_JOBS)
async def list_jobs(call: Call[ops.JobsQuery]) -> web.Response:
    return json_response(await call.services.jobs.list(call.caller, call.input))


async def _saved(call: Call[Any], job: ops.JobAnswer, *, status: int = 200) -> web.Response:
    """Respond with a saved job and the remarks about it."""
    checks = call.services.jobs.checks
    job = msgspec.structs.replace(
        job,
        warnings=await checks.saved_warnings(call.caller, job),
        schedule_summary=await checks.saved_schedule(job),
    )
    return _job(job, status=status)


@handles(ops.CREATE_JOB)
async def create(call: Call[ops.JobFields]) -> web.Response:
    job = await call.services.jobs.create(call.caller, call.input.body)
    return await _saved(call, job, status=201)


@handles(ops.TRY_JOB)
async def try_job(call: Call[ops.JobFields]) -> web.Response:
    run = await call.services.get(JobTestService).start(call.caller, call.input.body)
    return json_response(run, status=202, headers={"Location": f"/api/v1/runs/{run.id}"})


@handles(ops.GET_JOB)
async def get(call: Call[ops.JobQuery]) -> web.Response:
    stale = bool(call.input.stale)
    job = await call.services.jobs.get(call.caller, call.input.job, stale=stale)
    if is_known(call, job):
        return web.Response(status=304, headers={"ETag": etag(job)})
    return _job(job)


@handles(ops.PUT_JOB)
async def replace(call: Call[ops.JobUpdate]) -> web.Response:
    ref, version = await target_of(call)
    fields = call.input.body
    try:
        job, is_new = await call.services.jobs.put(_editor(call), ref, fields, if_match=version)
    except (VersionChanged, NameTaken):
        if version != 0:
            raise
        hint = "Omit the If-None-Match header to replace the job."
        raise VersionChanged("the job already exists", hint=hint) from None
    return await _saved(call, job, status=201 if is_new else 200)


@handles(ops.PATCH_JOB)
async def patch(call: Call[ops.JobUpdate]) -> web.Response:
    ref, version = await target_of(call)
    job = await call.services.jobs.patch(_editor(call), ref, call.input.body, if_match=version)
    return await _saved(call, job)


@handles(ops.PUT_SCRIPT)
async def set_script(call: Call[ops.JobEdit]) -> web.Response:
    if call.request.content_type == MULTIPART:
        data = await read_script_form(call.request)
    else:
        data = await read_bytes(call.request, at_most=SCRIPT_BYTES_MAX, what="the script")
    ref, version = await target_of(call)
    job = await call.services.jobs.set_script(_editor(call), ref, data, if_match=version)
    return await _saved(call, job)


@handles(ops.DELETE_JOB)
async def delete(call: Call[ops.JobDeletion]) -> web.Response:
    ref, version = await target_of(call)
    await call.services.jobs.delete(_editor(call), ref, kill=call.input.kill, if_match=version)
    return no_content()


@handles(ops.PAUSE_JOB)
async def pause(call: Call[ops.JobQuiet]) -> web.Response:
    ref = await checked_ref(call)
    return _job(await call.services.jobs.pause(call.caller, ref, call.input.body))


@handles(ops.RESUME_JOB)
async def resume(call: Call[ops.JobRef]) -> web.Response:
    return _job(await call.services.jobs.resume(call.caller, await checked_ref(call)))


@handles(ops.MUTE_JOB)
async def mute(call: Call[ops.JobQuiet]) -> web.Response:
    ref = await checked_ref(call)
    return _job(await call.services.jobs.mute(call.caller, ref, call.input.body))


@handles(ops.UNMUTE_JOB)
async def unmute(call: Call[ops.JobRef]) -> web.Response:
    return _job(await call.services.jobs.unmute(call.caller, await checked_ref(call)))


@handles(ops.RUN_JOB)
async def run(call: Call[ops.JobStart]) -> web.Response:
    wanted, files = await read_start(call, ops.RunBody)
    key = wanted.idempotency_key or call.request.headers.get("Idempotency-Key", "")
    started = await call.services.jobs.run(
        call.caller,
        call.input.job,
        environment=wanted.environment,
        parameters=wanted.parameters,
        files=files,
        node=wanted.node,
        idempotency_key=key,
        fire_dependents=wanted.fire_dependents,
        wait_for=wanted.wait_for,
        at=wanted.at,
        business_date=wanted.business_date,
    )
    headers = {"Location": f"/api/v1/runs/{started.id}"}
    if call.input.wait:
        await wait_for_end(call, started.id, call.input.wait)
    group = call.services.flows.group(started.id)
    if call.input.wait:
        started = await call.services.runs.get(call.caller, group.run.id)
    status = 200 if call.input.wait and not group.is_open else 202
    return json_response(
        call.services.runs.with_outcome(call.caller, started, group), status=status, headers=headers
    )


@handles(ops.RESTORE_VERSION)
async def restore(call: Call[ops.VersionRef]) -> web.Response:
    text = call.input.version
    if not (text.isascii() and text.isdecimal()) or len(text) > 9:
        raise NotFound(
            f"{text[:64]!r} is not a valid version number", hint="Check the job's version history."
        )
    ref, version = await target_of(call)
    job = await call.services.jobs.restore(_editor(call), ref, int(text), if_match=version)
    return await _saved(call, job)


@handles(PREVIEW_SCHEDULE)
async def preview(call: Call[PreviewQuery]) -> web.Response:
    return json_response(await preview_of(call, call.input))


async def preview_of(call: Call[Any], query: PreviewQuery) -> Preview:
    jobs = call.services.jobs
    business = await jobs.business_days(call.caller, query)
    # The first lookup of a time zone's distant years is slow.
    return await asyncio.to_thread(
        jobs.preview,
        query.expr,
        query.tz,
        after=query.after,
        n=query.n,
        dst=query.dst,
        business=business,
    )


def _editor(call: Call[Any]) -> Caller:
    return call.caller.overriding(call.input.override)


def _job(job: ops.JobAnswer, *, status: int = 200) -> web.Response:
    headers = {"ETag": etag(job)}
    if status == web.HTTPCreated.status_code:
        headers["Location"] = f"{ops.LIST_JOBS.path}/{quote(job.name, safe='')}"
    return json_response(job, status=status, headers=headers)
