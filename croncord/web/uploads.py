"""The checks that precede a large upload of input files for a run."""

from aiohttp import web

from croncord.service import Caller
from croncord.web.app_keys import SERVICES
from croncord.web.forms import NO_FILES_LIMIT, has_input_files, limit_form


async def check_upload(request: web.Request, caller: Caller) -> None:
    """Allow a large form only if the caller may run the job and the job has a file parameter.

    Raises Forbidden, NotFound.
    """
    size = request.content_length
    is_small = size is not None and size <= NO_FILES_LIMIT.size
    if not has_input_files(request) or (is_small and "Content-Encoding" not in request.headers):
        return
    services, path = request.app[SERVICES], request.match_info
    ref = path.get("job") or (await services.runs.get(caller, path["run"])).job_id
    job = await services.jobs.get(caller, ref)
    caller.require_job("run", job.tags)
    if all(it.kind != "file" for it in job.parameters):
        limit_form(request, NO_FILES_LIMIT)
