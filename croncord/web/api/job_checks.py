"""Endpoints that check job changes and list a job's warnings."""

from aiohttp import web

from croncord.operations import View
from croncord.service.jobs.check import ChangesReport, JobChanges
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response
from croncord.web.api.jobs import JOB, JOBS

_CHANGES_BYTES_MAX = 16 * 2**20


class JobWarningList(View, frozen=True, kw_only=True):
    """The warnings that currently apply to a saved job."""

    warnings: list[str]


async def check(call: Call[NoQuery]) -> web.Response:
    changes = await call.body(JobChanges, at_most=_CHANGES_BYTES_MAX)
    return json_response(await call.services.jobs.checks.changes(call.caller, changes))


async def warnings(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    found = await call.services.jobs.checks.warnings(call.caller, call.part("job"), stale=stale)
    return json_response(JobWarningList(warnings=found))


ENDPOINTS = (
    Endpoint(
        method="POST",
        path=JOBS + ":check",
        handler=check,
        summary="Check a sequence of job changes (at most 16 MiB) without saving them. Each change "
        "is checked as if the earlier valid ones had been saved",
        body=JobChanges,
        answer=ChangesReport,
    ),
    Endpoint(
        method="GET",
        path=JOB + "/warnings",
        handler=warnings,
        summary="List the warnings that currently apply to a job, such as a missing upstream job",
        query=ReadQuery,
        answer=JobWarningList,
    ),
)
