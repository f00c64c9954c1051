"""Job endpoints: `/api/v1/jobs`."""

import re
from typing import Annotated, Any, Final
from urllib.parse import quote

import msgspec
from aiohttp import web

from croncord.domain.model import SCRIPT_BYTES_MAX, JobSpec, Value
from croncord.errors import NotFound, VersionChanged
from croncord.operations import Json
from croncord.operations.runs import RunView, RunWithOutcome
from croncord.service.runs.views import with_outcome
from croncord.web.api.answers import JobAnswer, JobPage, JobVersions, Report
from croncord.web.api.body import read_bytes
from croncord.web.api.conditions import ANY, tags_in
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response, no_content
from croncord.web.api.start_body import read_start
from croncord.web.api.waiting import WaitQuery, wait_for_end

JOBS = "/api/v1/jobs"
JOB = JOBS + "/{job}"
_VERSION: Final = re.compile(r"[1-9]\d{0,17}", re.ASCII)


class JobsQuery(ReadQuery, frozen=True, kw_only=True):
    """Filters, sort order and pagination for the job list."""

    q: str = ""
    """Words that must all occur in name, description, owner, tags, schedule, time zone or script."""
    tag: tuple[str, ...] = ()
    """Jobs that have all of these tags."""
    state: tuple[str, ...] = ()
    """Jobs in any of these states."""
    node: tuple[str, ...] = ()
    """Jobs that may run on each of these nodes."""
    paused: bool | None = None
    scripts: bool = False
    """Include each job's `script`. A page then ends early if its scripts exceed 2 MiB."""
    sort: str = "name"
    """`name`, `next_run`, `last_run` or `updated_at`. A leading `-` reverses the order."""
    limit: int = 100
    cursor: str = ""


class DeleteQuery(Value, frozen=True, kw_only=True):
    """Options for deleting a job."""

    kill: bool = False
    """Also kill the running runs."""


class RunBody(Value, frozen=True, kw_only=True):
    """Options for a manual run.

    `at` delays the run until that time, which is in the job's time zone unless it has an offset.
    `fire_dependents` sets whether the run triggers downstream jobs.
    """

    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Variables for this run only."""
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)
    """Parameter values by name. Omitted parameters use their defaults."""
    node: str = ""
    idempotency_key: str = ""
    fire_dependents: bool = True
    at: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For example `2027-01-31T22:00`."""


async def list_jobs(call: Call[JobsQuery]) -> web.Response:
    query = call.query
    page = await call.services.jobs.list(
        call.caller,
        q=query.q,
        tag=query.tag,
        state=query.state,
        node=query.node,
        paused=query.paused,
        sort=query.sort,
        limit=query.limit,
        cursor=query.cursor,
        with_scripts=query.scripts,
        stale=bool(query.stale),
    )
    return json_response(page)


async def create(call: Call[NoQuery]) -> web.Response:
    job = await call.services.jobs.create(call.caller, await call.fields())
    return _job(job, status=201)


async def validate(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.jobs.validate(call.caller, await call.fields()))


async def try_job(call: Call[NoQuery]) -> web.Response:
    run = await call.services.trials.start(call.caller, await call.fields())
    return json_response(run, status=202, headers={"Location": f"/api/v1/runs/{run.id}"})


async def get(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    job = await call.services.jobs.get(call.caller, call.part("job"), stale=stale)
    known = tags_in(call.request, "If-None-Match")
    if known and known & {ANY, str(job["version"])}:
        return web.Response(status=304, headers={"ETag": _tag(job)})
    return _job(job)


async def replace(call: Call[NoQuery]) -> web.Response:
    ref, fields, version = call.part("job"), await call.fields(), await _version_to_change(call)
    try:
        job = await call.services.jobs.replace(call.caller, ref, fields, if_match=version)
    except VersionChanged:
        if version != 0:
            raise
        hint = "Omit the If-None-Match header to replace the job."
        raise VersionChanged("the job already exists", hint=hint) from None
    return _job(job, status=201 if job["version"] == 1 else 200)


async def patch(call: Call[NoQuery]) -> web.Response:
    ref, fields, version = call.part("job"), await call.fields(), await _version_to_change(call)
    return _job(await call.services.jobs.patch(call.caller, ref, fields, if_match=version))


async def set_script(call: Call[NoQuery]) -> web.Response:
    data = await read_bytes(call.request, at_most=SCRIPT_BYTES_MAX, what="the script")
    ref, version = call.part("job"), await _version_to_change(call)
    return _job(await call.services.jobs.set_script(call.caller, ref, data, if_match=version))


async def delete(call: Call[DeleteQuery]) -> web.Response:
    ref, version = call.part("job"), await _version_to_change(call)
    await call.services.jobs.delete(call.caller, ref, kill=call.query.kill, if_match=version)
    return no_content()


async def pause(call: Call[NoQuery]) -> web.Response:
    await _require_conditions(call)
    return _job(await call.services.jobs.pause(call.caller, call.part("job")))


async def resume(call: Call[NoQuery]) -> web.Response:
    await _require_conditions(call)
    return _job(await call.services.jobs.resume(call.caller, call.part("job")))


async def run(call: Call[WaitQuery]) -> web.Response:
    wanted, files = await read_start(call, RunBody)
    key = wanted.idempotency_key or call.request.headers.get("Idempotency-Key", "")
    started = await call.services.jobs.run(
        call.caller,
        call.part("job"),
        environment=wanted.environment,
        parameters=wanted.parameters,
        files=files,
        node=wanted.node,
        idempotency_key=key,
        fire_dependents=wanted.fire_dependents,
        at=wanted.at,
    )
    headers = {"Location": f"/api/v1/runs/{started.id}"}
    if call.query.wait:
        await wait_for_end(call, started.id, call.query.wait)
    group = call.services.flows.group(started.id)
    if call.query.wait:
        started = await call.services.runs.get(call.caller, group.run.id)
    status = 200 if call.query.wait and not group.is_open else 202
    return json_response(with_outcome(started, group), status=status, headers=headers)


async def versions(call: Call[NoQuery]) -> web.Response:
    return json_response(
        {"items": await call.services.jobs.versions(call.caller, call.part("job"))}
    )


async def restore(call: Call[NoQuery]) -> web.Response:
    text = call.part("version")
    if not (text.isascii() and text.isdecimal()) or len(text) > 9:
        raise NotFound(
            f"{text[:64]!r} is not a valid version number", hint="Check the job's version history."
        )
    ref, version = call.part("job"), await _version_to_change(call)
    return _job(await call.services.jobs.restore(call.caller, ref, int(text), if_match=version))


async def _version_to_change(call: Call[Any]) -> int | None:
    """Return the version that the preconditions require: None for any, 0 for a new job.

    The cluster compares it when it applies the change. Raises VersionChanged if the preconditions
    cannot hold.
    """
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
    if version is not None and version != await _current_version(call):
        raise VersionChanged(
            "the job's current version does not match the request's precondition",
            hint="Fetch the job again to get its current ETag.",
        )


async def _current_version(call: Call[Any]) -> int:
    """Return the job's current version, or 0 if the job does not exist."""
    try:
        job = await call.services.jobs.get(call.caller, call.part("job"))
    except NotFound:
        return 0
    return int(job["version"])


def _job(job: Json, *, status: int = 200) -> web.Response:
    headers = {"ETag": _tag(job)}
    if status == web.HTTPCreated.status_code:
        headers["Location"] = f"{JOBS}/{quote(job['name'], safe='')}"
    return json_response(job, status=status, headers=headers)


def _tag(job: Json) -> str:
    """Return the ETag. It identifies the definition only, not the job's status or runs."""
    return f'"{job["version"]}"'


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=JOBS,
        handler=list_jobs,
        summary="List jobs, without their scripts",
        query=JobsQuery,
        answer=JobPage,
    ),
    Endpoint(
        method="POST",
        path=JOBS,
        handler=create,
        summary="Create a job",
        role="operator",
        body=JobSpec,
        answer=JobAnswer,
        status=201,
    ),
    Endpoint(
        method="POST",
        path=JOBS + ":validate",
        handler=validate,
        summary="Validate a job definition without saving it",
        body=JobSpec,
        answer=Report,
    ),
    Endpoint(
        method="POST",
        path=JOBS + ":try",
        handler=try_job,
        summary="Start a test run of a job definition without saving it",
        role="operator",
        body=JobSpec,
        answer=RunView,
        status=202,
    ),
    Endpoint(
        method="GET",
        path=JOB,
        handler=get,
        summary="Get a job by name or ID. With `If-None-Match`, returns 304 if the job's version "
        "is unchanged",
        query=ReadQuery,
        answer=JobAnswer,
    ),
    Endpoint(
        method="PUT",
        path=JOB,
        handler=replace,
        summary="Create or replace a job. Supports `If-Match`. Send `If-None-Match: *` to fail "
        "if the job already exists",
        role="operator",
        body=JobSpec,
        answer=JobAnswer,
        other_status=201,
    ),
    Endpoint(
        method="PATCH",
        path=JOB,
        handler=patch,
        summary="Update fields of a job with a JSON merge patch. Supports `If-Match`",
        role="operator",
        body=JobSpec,
        answer=JobAnswer,
    ),
    Endpoint(
        method="DELETE",
        path=JOB,
        handler=delete,
        summary="Delete a job. Supports `If-Match`",
        role="operator",
        query=DeleteQuery,
        status=204,
    ),
    Endpoint(
        method="PUT",
        path=JOB + "/script",
        handler=set_script,
        summary="Replace a job's script with the request body (at most 1 MiB). Supports `If-Match`",
        role="operator",
        body=bytes,
        answer=JobAnswer,
    ),
    Endpoint(
        method="POST",
        path=JOB + "/pause",
        handler=pause,
        summary="Pause a job. Its scheduled runs are skipped until you resume it",
        role="operator",
        answer=JobAnswer,
    ),
    Endpoint(
        method="POST",
        path=JOB + "/resume",
        handler=resume,
        summary="Resume a paused job",
        role="operator",
        answer=JobAnswer,
    ),
    Endpoint(
        method="POST",
        path=JOB + "/run",
        handler=run,
        summary="Start a manual run, now or at a later time. To upload input files, send "
        "`multipart/form-data` with one part per file parameter and the JSON body in a "
        "part named `run.json`. If you reuse an idempotency key, the original run is returned. "
        "Returns 200 if you set `wait` and the run finishes within `wait` seconds, and 202 "
        "otherwise. With `wait`, a job that runs on every node returns the run with the worst state",
        role="operator",
        query=WaitQuery,
        body=RunBody,
        form="run",
        answer=RunWithOutcome,
        status=202,
        other_status=200,
    ),
    Endpoint(
        method="GET",
        path=JOB + "/versions",
        handler=versions,
        summary="List the retained versions of a job, newest first",
        answer=JobVersions,
    ),
    Endpoint(
        method="POST",
        path=JOB + "/versions/{version}/restore",
        handler=restore,
        summary="Restore an earlier version of a job by saving it as a new version. Supports "
        "`If-Match`",
        role="operator",
        answer=JobAnswer,
    ),
)
