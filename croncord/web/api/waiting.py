"""Long polling with `?wait=60`: respond when a run finishes or the timeout expires."""

from typing import Any, Final

from aiohttp import web

from croncord.service import Services
from croncord.web.api.endpoint import Call
from croncord.web.app_keys import has_disconnected
from croncord.web.bodies.middleware import release_body
from croncord.web.large_bodies import release_slots

_PAUSE_SECONDS: Final = 0.2
_CLOSING: web.AppKey[list[bool]] = web.AppKey("closing", list)


async def wait_for_end(
    call: Call[Any], run_id: str, seconds: int, *, workflow: bool = False
) -> None:
    """Wait at most `seconds` for the job to finish on all nodes, or for its whole `workflow`.

    Reads the local state, so leader changes do not interrupt the wait. Returns early if the client
    disconnects or the node shuts down.
    """
    await release_slots(call.request)
    await release_body(call.request)
    services = call.services
    clock = call.services.clock
    deadline = clock.monotonic() + seconds
    watched = run_id
    while clock.monotonic() < deadline:
        if services.runs.has_ended(watched):  # only then are the other runs read
            active = _active_run(services, run_id, workflow=workflow)
            if active is None:
                return
            watched = active
        if has_disconnected(call.request) or call.request.app[_CLOSING]:
            return
        await clock.sleep(_PAUSE_SECONDS)


def _active_run(services: Services, run_id: str, *, workflow: bool) -> str | None:
    if workflow:
        groups = [step.group for step in services.flows.workflow(run_id).steps if step.group]
    else:
        groups = [services.flows.group(run_id)]
    active = (run for group in groups for run in group.runs if run.is_open)
    last = max(active, key=lambda run: run.shard_index, default=None)  # it gets its turn last
    return last.id if last else None


def end_waits_on_shutdown(app: web.Application) -> None:
    """Make long-polling requests respond before the application shuts down."""
    closing: list[bool] = []
    app[_CLOSING] = closing

    async def end(_app: web.Application) -> None:
        closing.append(True)

    app.on_shutdown.append(end)
