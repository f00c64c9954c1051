"""Job endpoints that need conditional requests, response headers, uploads or waiting."""

import asyncio
import re
from typing import Any, Final, Literal
from urllib.parse import quote

import msgspec
from aiohttp import web

from croncord.domain.jobs.schedule_preview import Preview
from croncord.domain.model import SCRIPT_BYTES_MAX
from croncord.errors import Malformed, NotFound, VersionChanged
from croncord.operations import jobs as ops
from croncord.operations.timeline import PREVIEW_SCHEDULE, PreviewQuery
from croncord.service import Caller
from croncord.service.runs.views import with_outcome
from croncord.service.state_client import NameTaken
from croncord.web.api.body import read_bytes
from croncord.web.api.endpoint import Call, handles, json_response, no_content
from croncord.web.api.job_form import read_script_form
from croncord.web.api.start_body import read_start
from croncord.web.api.waiting import wait_for_end
from croncord.web.forms import MULTIPART

_VERSION: Final = re.compile(r"[1-9]\d{0,17}", re.ASCII)
ANY: Final = "*"
Header = Literal["If-Match", "If-None-Match"]
_TAG: Final = re.compile(r'(?:W/)?"([^"]*)"')
"""Weak ETags count as strong ones, because a compressing proxy turns `"3"` into `W/"3"`."""
_CLI_BEFORE_0_4: Final = re.compile(r"croncord/0\.[123]\.")


@handles(ops.LIST_JOBS)
async def list_jobs(call: Call[ops.JobsQuery]) -> web.Response:
    page = await call.services.jobs.list(call.caller, call.input)
    if _is_old_cli(call):
        page = msgspec.structs.replace(page, items=[_for_client(call, it) for it in page.items])
    return json_response(page)


def _for_client(call: Call[Any], job: ops.JobAnswer) -> ops.JobAnswer:
    """Omit `managed_by` for an old CLI, which would take it for a part of the definition."""
    if job.managed_by and _is_old_cli(call):
        return msgspec.structs.replace(job, managed_by=None)
    return job


def _is_old_cli(call: Call[Any]) -> bool:
    return bool(_CLI_BEFORE_0_4.match(call.request.headers.get("User-Agent", "")))


async def _saved(call: Call[Any], job: ops.JobAnswer, *, status: int = 200) -> web.Response:
    """Respond with a saved job and the warnings about its script, which an old CLI cannot read."""
    if not _is_old_cli(call):
        warnings = await call.services.jobs.checks.script_warnings(call.caller, job)
        job = msgspec.structs.replace(job, warnings=warnings)
    return _job(job, status=status)


@handles(ops.CREATE_JOB)
async def create(call: Call[ops.JobFields]) -> web.Response:
    job = await call.services.jobs.create(call.caller, call.input.body)
    return await _saved(call, job, status=201)


@handles(ops.TRY_JOB)
async def try_job(call: Call[ops.JobFields]) -> web.Response:
    run = await call.services.trials.start(call.caller, call.input.body)
    return json_response(run, status=202, headers={"Location": f"/api/v1/runs/{run.id}"})


@handles(ops.GET_JOB)
async def get(call: Call[ops.JobQuery]) -> web.Response:
    stale = bool(call.input.stale)
    job = await call.services.jobs.get(call.caller, call.input.job, stale=stale)
    known = tags_in(call.request, "If-None-Match")
    if known and known & {ANY, str(job.version)}:
        return web.Response(status=304, headers={"ETag": _tag(job)})
    return _job(_for_client(call, job))


@handles(ops.PUT_JOB)
async def replace(call: Call[ops.JobUpdate]) -> web.Response:
    ref, fields, version = call.input.job, call.input.body, await _version_to_change(call)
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
    ref, fields, version = call.input.job, call.input.body, await _version_to_change(call)
    job = await call.services.jobs.patch(_editor(call), ref, fields, if_match=version)
    return await _saved(call, job)


@handles(ops.PUT_SCRIPT)
async def set_script(call: Call[ops.JobEdit]) -> web.Response:
    if call.request.content_type == MULTIPART:
        data = await read_script_form(call.request)
    else:
        data = await read_bytes(call.request, at_most=SCRIPT_BYTES_MAX, what="the script")
    ref, version = call.input.job, await _version_to_change(call)
    job = await call.services.jobs.set_script(_editor(call), ref, data, if_match=version)
    return await _saved(call, job)


@handles(ops.DELETE_JOB)
async def delete(call: Call[ops.JobDeletion]) -> web.Response:
    ref, version = call.input.job, await _version_to_change(call)
    await call.services.jobs.delete(_editor(call), ref, kill=call.input.kill, if_match=version)
    return no_content()


@handles(ops.PAUSE_JOB)
async def pause(call: Call[ops.JobRef]) -> web.Response:
    await _require_conditions(call)
    return _job(await call.services.jobs.pause(call.caller, call.input.job))


@handles(ops.RESUME_JOB)
async def resume(call: Call[ops.JobRef]) -> web.Response:
    await _require_conditions(call)
    return _job(await call.services.jobs.resume(call.caller, call.input.job))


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
    return json_response(with_outcome(started, group), status=status, headers=headers)


@handles(ops.RESTORE_VERSION)
async def restore(call: Call[ops.VersionRef]) -> web.Response:
    text = call.input.version
    if not (text.isascii() and text.isdecimal()) or len(text) > 9:
        raise NotFound(
            f"{text[:64]!r} is not a valid version number", hint="Check the job's version history."
        )
    ref, version = call.input.job, await _version_to_change(call)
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


async def _version_to_change(call: Call[Any]) -> int | None:
    """Return the version that the preconditions require: None for any, 0 for a new job.

    The cluster compares it when it applies the change. Raises VersionChanged if the preconditions
    cannot hold.
    """
    try:
        return await _required_version(call)
    except VersionChanged:
        if call.services.jobs.has_applied_request():
            return None
        raise


async def _required_version(call: Call[Any]) -> int | None:
    wanted, unwanted = (tags_in(call.request, name) for name in ("If-Match", "If-None-Match"))
    if unwanted and ANY in unwanted:
        return 0
    if unwanted and str(await _current_version(call)) in unwanted:
        raise VersionChanged(
            "the job's current version matches If-None-Match", hint="Omit the If-None-Match header."
        )
    if wanted is None:
        return None
    if ANY in wanted:
        if not await _current_version(call):
            raise VersionChanged("the job does not exist", hint="Omit the If-Match header.")
        return None
    versions = {int(tag) for tag in wanted if _VERSION.fullmatch(tag)}
    if not versions:
        raise VersionChanged(
            "the ETag in If-Match is not a version of this job",
            hint="Fetch the job again to get its current ETag.",
        )
    present = await _current_version(call) if len(versions) > 1 else 0
    return present if present in versions else max(versions)


async def _require_conditions(call: Call[Any]) -> None:
    """Raise VersionChanged if the preconditions fail. For changes that create no version."""
    version = await _version_to_change(call)
    if version is None or version == await _current_version(call):
        return
    if not call.services.jobs.has_applied_request():
        raise VersionChanged(
            "the job's current version does not match the request's precondition",
            hint="Fetch the job again to get its current ETag.",
        )


async def _current_version(call: Call[Any]) -> int:
    """Return the job's current version, or 0 if the job does not exist."""
    try:
        job = await call.services.jobs.get(call.caller, call.input.job)
    except NotFound:
        return 0
    return job.version


def _job(job: ops.JobAnswer, *, status: int = 200) -> web.Response:
    headers = {"ETag": _tag(job)}
    if status == web.HTTPCreated.status_code:
        headers["Location"] = f"{ops.LIST_JOBS.path}/{quote(job.name, safe='')}"
    return json_response(job, status=status, headers=headers)


def _tag(job: ops.JobAnswer) -> str:
    """Return the ETag. It identifies the definition only, not the job's status or runs."""
    return f'"{job.version}"'


def tags_in(request: web.Request, header: Header) -> frozenset[str] | None:
    """Return the header's ETags, {ANY} for `*`, or None if it is absent. Raises Malformed."""
    if header not in request.headers:
        return None
    text = ",".join(request.headers.getall(header)).strip()
    if text == ANY:
        return frozenset({ANY})
    tags = _TAG.findall(text)
    if not tags or _TAG.sub("", text).strip(", \t"):
        raise Malformed(
            f"{header}: {text[:64]!r} is not a valid list of ETags",
            hint='Send the ETag from a GET response, including the quotes, for example "3".',
        )
    return frozenset(tags)
