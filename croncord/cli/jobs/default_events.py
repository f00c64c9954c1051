"""The cluster's default events, from which `job edit` starts for a job without its own."""

from typing import Final

from croncord.cli.output import note
from croncord.client.http import Transport
from croncord.domain.notifications.model import DEFAULT_KINDS
from croncord.errors import Forbidden, NotFound
from croncord.operations import Operation, ReadInput, View
from croncord.operations import jobs as ops


class _Settings(View, frozen=True, kw_only=True):
    on: list[str]


_GET_SETTINGS: Final = Operation("GET /api/v1/notifications/settings", ReadInput, _Settings, "")
"""The part of the notification feature's operation that is needed here."""


async def default_events(client: Transport, job_id: str) -> list[str]:
    """Return the default events. `job_id` is that of any job that the caller can see."""
    try:
        reply = await client.call(ops.LIST_JOB_WARNINGS, ops.JobQuery(job=job_id))
    except NotFound:
        return await _from_earlier_release(client)
    events = reply.value.default_events
    return await _from_earlier_release(client) if events is None else events


async def _from_earlier_release(client: Transport) -> list[str]:
    try:
        return (await client.call(_GET_SETTINGS, ReadInput())).value.on
    except Forbidden:
        note(
            "note: the node runs an older release, which shows the cluster's default events only "
            f"to admins. This command assumes that they are {', '.join(DEFAULT_KINDS)}."
        )
        return list(DEFAULT_KINDS)
