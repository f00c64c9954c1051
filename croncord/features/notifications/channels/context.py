"""What the sender adds to a notification, so that the replicated state need not store it."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from croncord.domain.jobs.credentials import DefinitionMask, credentials_in_job
from croncord.domain.model import Job
from croncord.domain.notifications.model import (
    INCIDENT_TOOLS,
    Channel,
    Delivery,
    LateResult,
    Notification,
)
from croncord.domain.notifications.problem_text import TIMED_OUT, Timeouts
from croncord.domain.notifications.text import CUT_MARK, JobFacts
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError, ScheduleError
from croncord.net.addresses import is_wildcard
from croncord.protocol.log_frames import LogText
from croncord.protocol.ports import LogKey, RunHistory, RunLogs
from croncord.schedule.zones import zone_info
from croncord.service.runs.hints import hint_for_alert
from croncord.state.notifications.alerts import EXCERPT_CHARACTERS
from croncord.state.state import ClusterState
from croncord.text.credential_masking import MASK

READ_SECONDS: Final = 3.0
"""The channel's other notifications wait meanwhile."""
_CONTINUATION_BYTES: Final = bytes(range(0x80, 0xC0))
"""What a cut leaves of a character in UTF-8."""
_EXCERPT_LINES: Final = 10
_LONG: Final = (2000, 64 * 1024)
_SHORT: Final = (25, 3000)
"""The most lines and bytes of one run's output in a message."""
_BACKLOG_BYTES: Final = 512 * 1024
"""The results of a backlog share these."""

_Result = Notification | LateResult


def base_url(state: ClusterState, node: str) -> str:
    """Return the configured URL of the cluster, or else the node's if it names a host."""
    own = state.nodes[node].http if node in state.nodes else ""
    return state.notify_rule.reached_at or (
        "" if is_wildcard(urlsplit(own).hostname or "") else own
    )


def job_facts(state: ClusterState, notification: Notification) -> JobFacts:
    """Include the job's time zone, in which a message shows times, and the limit of a timeout."""
    job = state.jobs.get(notification.job_id)
    timeouts = _timeouts(state, notification)
    if job is None:
        return JobFacts(timeouts=timeouts)
    description = DefinitionMask(credentials_in_job(job.spec), MASK).description(
        job.spec.description
    )
    hint = hint_for_alert(state, notification)
    facts = JobFacts(job.spec.owner, description, timeouts=timeouts, hint=hint)
    with suppress(ScheduleError):  # time zone data can differ between nodes
        facts = facts._replace(zone=zone_info(job.spec.timezone))
    return facts


def _timeouts(state: ClusterState, notification: Notification) -> Timeouts:
    runs = {
        it.job_id: _last_timeout(state, it.job_id)
        for it in notification.problems
        if it.summary.startswith(TIMED_OUT)
    }
    if notification.state == RunState.TIMED_OUT:
        runs[notification.job_id] = state.run(notification.run_id)
    return {job_id: limit for job_id, run in runs.items() if (limit := _limit(state, job_id, run))}


def _last_timeout(state: ClusterState, job_id: str) -> Run | None:
    runs = (it for it in state.recent.get(job_id, ()) if it.state is RunState.TIMED_OUT)
    return max(runs, key=lambda it: it.finished_at or it.decided_at, default=None)


def _limit(state: ClusterState, job_id: str, run: Run | None) -> int | None:
    """Return the timeout of the run's version. Without the run, all versions have to agree."""
    versions: Iterable[Job | None] = (
        [state.job_version(job_id, run.job_version)] if run else state.versions.get(job_id, ())
    )
    # The detail of an external run says why it has timed out.
    limits = {it.spec.timeout_seconds for it in versions if it and not it.spec.heartbeat}
    return limits.pop() if len(limits) == 1 else None


async def with_output(
    delivery: Delivery, channel: Channel, history: RunHistory, logs: RunLogs
) -> Delivery:
    """Give an `output` event as much of the run's logs as suits the channel.

    If the logs cannot be read in `READ_SECONDS`, the message has the stored excerpt: the last 10
    lines, up to 1,000 characters. A mark says that the beginning is omitted.
    """
    notification = delivery.notice
    if notification.kind != "output" or channel.kind in INCIDENT_TOOLS:
        return delivery
    results: list[_Result] = [notification, *notification.other_results]
    lines_max, bytes_max = _LONG if channel.kind in ("email", "command") else _SHORT
    bytes_max = min(bytes_max, _BACKLOG_BYTES // len(results))
    texts = {it.run_id: CUT_MARK + it.excerpt for it in results if _may_be_cut(it.excerpt)}
    with suppress(TimeoutError):
        async with asyncio.timeout(READ_SECONDS):
            for it in (it for it in results if it.run_id in texts):
                with suppress(CronCordError):
                    end = await _log_end(it, history, logs, lines_max, bytes_max)
                    texts[it.run_id] = end or texts[it.run_id]
    others = tuple(
        replace(it, excerpt=texts.get(it.run_id, it.excerpt)) for it in notification.other_results
    )
    excerpt = texts.get(notification.run_id, notification.excerpt)
    return replace(delivery, notice=replace(notification, excerpt=excerpt, other_results=others))


def _may_be_cut(excerpt: str) -> bool:
    return len(excerpt) >= EXCERPT_CHARACTERS or excerpt.count("\n") + 1 >= _EXCERPT_LINES


async def _log_end(
    result: _Result, history: RunHistory, logs: RunLogs, lines_max: int, bytes_max: int
) -> str:
    while (run := history.get(result.run_id)) is not None and not run.log.bytes:
        await asyncio.sleep(0.1)  # a ping's log is attached after its result
    if run is None:
        return ""
    key = LogKey(run.id, result.attempt)
    holders = run.replicas
    offset = await logs.tail_offset(key, lines_max + 1, holders=holders)
    end = bytearray()
    text = LogText()
    async for chunk in logs.read(key, holders=holders, offset=offset, expected_bytes=run.log.bytes):
        if not chunk.is_preview:
            end += text.add(chunk.data, is_marker=chunk.is_gap)
        del end[: -2 * bytes_max]
    read = end.removesuffix(b"\n")
    kept = b"\n".join(read[-bytes_max:].split(b"\n")[-lines_max:])
    if not offset and kept == read:
        return kept.decode(errors="replace")
    return CUT_MARK + kept.lstrip(_CONTINUATION_BYTES).decode(errors="replace")
