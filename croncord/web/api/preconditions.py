"""ETags of jobs, and the conditional requests that use them (RFC 9110, section 13)."""

import re
from typing import Any, Final, Literal, NamedTuple

from aiohttp import web

from croncord.errors import Malformed, NotFound, VersionChanged
from croncord.operations.jobs import JobAnswer
from croncord.web.api.endpoint import Call

_VERSION_AND_ID: Final = re.compile(r"(?P<version>[1-9]\d{0,17})(?:-(?P<id>.+))?", re.ASCII)
_NO_VERSION: Final = -1
ANY: Final = "*"
Header = Literal["If-Match", "If-None-Match"]
_TAG: Final = re.compile(r'(?:W/)?"([^"]*)"')
"""Weak ETags count as strong ones, because a compressing proxy turns `"3"` into `W/"3"`."""
_FETCH_HINT: Final = "Fetch the job again to get its current ETag."


class Target(NamedTuple):
    """What a request may change. The cluster compares the version when it applies the change."""

    ref: str
    version: int | None
    """None for any version, 0 for a new job."""


def etag(job: JobAnswer) -> str:
    """Return the ETag. It identifies the definition only, not the job's status or runs."""
    return f'"{_full_tag(job)}"'


def is_known(call: Call[Any], job: JobAnswer) -> bool:
    """Check whether If-None-Match names the job's current version."""
    return _matches(job, _tags_in(call.request, "If-None-Match") or frozenset())


async def target_of(call: Call[Any]) -> Target:
    """Return what the preconditions require. Raises VersionChanged if they cannot hold."""
    try:
        return await _required_target(call)
    except VersionChanged:
        if call.services.jobs.has_applied_request():
            return Target(call.input.job, None)
        raise


async def checked_ref(call: Call[Any]) -> str:
    """Return the job for a change that creates no version. Raises VersionChanged."""
    ref, version = await target_of(call)
    if version is None:
        return ref
    job = await _current(call)
    if version == (job.version if job else 0) or call.services.jobs.has_applied_request():
        return ref
    raise VersionChanged(
        "the job's current version does not match the request's precondition", hint=_FETCH_HINT
    )


async def _required_target(call: Call[Any]) -> Target:
    ref = call.input.job
    wanted, unwanted = (_tags_in(call.request, name) for name in ("If-Match", "If-None-Match"))
    if unwanted and ANY in unwanted:
        return Target(ref, 0)
    if unwanted and (job := await _current(call)) and _matches(job, unwanted):
        raise VersionChanged(
            "the job's current version matches If-None-Match", hint="Omit the If-None-Match header."
        )
    if wanted is None:
        return Target(ref, None)
    if ANY in wanted:
        if await _current(call) is None:
            raise VersionChanged("the job does not exist", hint="Omit the If-Match header.")
        return Target(ref, None)
    return await _matching_target(call, wanted)


async def _matching_target(call: Call[Any], tags: frozenset[str]) -> Target:
    known = [found for tag in tags if (found := _VERSION_AND_ID.fullmatch(tag))]
    if len(known) == 1 and not known[0]["id"]:
        return Target(call.input.job, int(known[0]["version"]))
    job = await _current(call)
    versions = {int(it["version"]) for it in known if job is None or it["id"] in (None, job.id)}
    if not versions:
        raise VersionChanged("the ETag in If-Match is not a version of this job", hint=_FETCH_HINT)
    if job is None:
        # The service reports the missing job, and one that is created meanwhile must not match.
        return Target(call.input.job, _NO_VERSION)
    # The name could pass to another job before the change is applied.
    return Target(job.id, job.version if job.version in versions else max(versions))


async def _current(call: Call[Any]) -> JobAnswer | None:
    try:
        return await call.services.jobs.get(call.caller, call.input.job)
    except NotFound:
        return None


def _full_tag(job: JobAnswer) -> str:
    return f"{job.version}-{job.id}"


def _matches(job: JobAnswer, tags: frozenset[str]) -> bool:
    return bool(tags & {ANY, _full_tag(job), str(job.version)})


def _tags_in(request: web.Request, header: Header) -> frozenset[str] | None:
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
