"""What the sender adds to a notification, so that the replicated state need not store it."""

import asyncio
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import INCIDENT_TOOLS, Channel, Delivery, Notification
from croncord.domain.notifications.text import CUT_MARK, JobFacts
from croncord.errors import CronCordError, ScheduleError
from croncord.features.discovery.host.masking import masked
from croncord.features.imports.crontab.origin import imported_from
from croncord.net.addresses import is_wildcard
from croncord.protocol.ports import LogKey, RunHistory, RunLogs
from croncord.schedule.zones import zone_info
from croncord.service.problems.masking import JobMask
from croncord.state.notifications.alerts import EXCERPT_CHARACTERS
from croncord.state.state import ClusterState

READ_SECONDS: Final = 3.0
"""The channel's other notifications wait meanwhile."""
_EXCERPT_LINES: Final = 10
_LONG: Final = (2000, 64 * 1024)
_SHORT: Final = (25, 3000)
"""The most lines and bytes of output in a message."""


def base_url(state: ClusterState, node: str) -> str:
    """Return the configured URL of the cluster, or else the node's if it names a host."""
    own = state.nodes[node].http if node in state.nodes else ""
    return state.notify_rule.reached_at or (
        "" if is_wildcard(urlsplit(own).hostname or "") else own
    )


def job_facts(state: ClusterState, notification: Notification) -> JobFacts:
    job = state.jobs.get(notification.job_id)
    if job is None:
        return JobFacts()
    facts = JobFacts(job.spec.owner, JobMask([job]).text(_description(job.spec)))
    with suppress(ScheduleError):  # time zone data can differ between nodes
        facts = facts._replace(zone=zone_info(job.spec.timezone))
    return facts


def _description(spec: JobSpec) -> str:
    """Mask the crontab line that an import has quoted, but not a runbook's URL beside it."""
    _, line = imported_from(spec) or ("", "")
    if not line:
        return spec.description
    if line in spec.description:
        return spec.description.replace(line, masked(line))
    # The quoted line was cut off, or it has changed since the description was edited.
    return masked(spec.description) if spec.description.startswith("From ") else spec.description


async def with_output(
    delivery: Delivery, channel: Channel, history: RunHistory, logs: RunLogs
) -> Delivery:
    """Give an `output` event as much of the run's logs as suits the channel."""
    notification = delivery.notice
    if notification.kind != "output" or channel.kind in INCIDENT_TOOLS:
        return delivery
    excerpt = notification.excerpt
    if len(excerpt) < EXCERPT_CHARACTERS and excerpt.count("\n") + 1 < _EXCERPT_LINES:
        return delivery  # the excerpt is all of it
    text = CUT_MARK + excerpt
    with suppress(CronCordError, TimeoutError):
        async with asyncio.timeout(READ_SECONDS):
            limits = _LONG if channel.kind in ("email", "command") else _SHORT
            text = await _log_end(notification, history, logs, *limits) or text
    return replace(delivery, notice=replace(notification, excerpt=text))


async def _log_end(
    notification: Notification, history: RunHistory, logs: RunLogs, lines_max: int, bytes_max: int
) -> str:
    while (run := history.get(notification.run_id)) is not None and not run.log.bytes:
        await asyncio.sleep(0.1)  # a ping's log is attached after its result
    if run is None:
        return ""
    key, holders = LogKey(run.id, notification.attempt), run.replicas
    offset = await logs.tail_offset(key, lines_max + 1, holders=holders)
    end = bytearray()
    async for chunk in logs.read(key, holders=holders, offset=offset, expected_bytes=run.log.bytes):
        end += chunk.data
        del end[: -2 * bytes_max]
    read = end.removesuffix(b"\n")
    kept = b"\n".join(read[-bytes_max:].split(b"\n")[-lines_max:])
    return (CUT_MARK if offset or kept != read else "") + kept.decode(errors="replace")
