"""Composes the leader's notifications: changes of problems, and the missing ends of alerts."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.incidents import ENDED_BY, incident_key
from croncord.domain.notifications.model import Kind, Notification, Outage
from croncord.domain.notifications.problem_text import OUTAGE
from croncord.domain.notifications.routing import channels_of
from croncord.domain.runs.record import run_id
from croncord.domain.runs.status import status
from croncord.features.notifications.problems.findings import NODES
from croncord.service.problems.kinds import KINDS, end_summary
from croncord.state.failures.giving_up import was_given_up
from croncord.state.notifications.alerts import result_notification
from croncord.state.notifications.incidents import has_ended
from croncord.state.notifications.outbox import INCIDENTS, problem_start
from croncord.state.notifications.reports import ProblemMessage, Reported
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

NAMED_MAX: Final = 100
_STATUS_ORDER: Final = ("new", "unstable", "changed", "ended", "open")
_KIND_ORDER: Final = tuple(KINDS)


def in_order(rows: Sequence[Reported]) -> list[Reported]:
    """Sort the rows of a message. The first gives it its headline."""
    sizes = Counter(it.group for it in rows)  # a common cause must not push out a rare one

    def rank(row: Reported) -> tuple[bool, int, int, int, str]:
        it, kind = row.problem, row.problem.key.partition("/")[0]
        by_status, is_common = _STATUS_ORDER.index(it.status), sizes[row.group] > NAMED_MAX // 10
        return kind != NODES, by_status, is_common, _KIND_ORDER.index(kind), it.name

    return sorted(rows, key=rank)


def compose(rows: Sequence[Reported], alert: Notification | None, now: datetime) -> Notification:
    """Return one message for sorted rows. `alert` describes the first of them in full."""
    changes = [it.problem for it in rows]
    first, groups = changes[0], {it.group for it in rows}
    is_one_subject = len({it.job_id or it.key for it in changes}) == 1
    is_about_nodes = groups == {NODES} and not first.job_id
    counts = Counter(it.status for it in changes)
    kind: Kind = "recovery" if counts.keys() == {"ended"} else "problems"
    if groups == {OUTAGE} and first.status == "new":
        notification = Notification(
            kind=kind, at=now, reason=OUTAGE, since=min(it.since for it in changes)
        )
    elif alert is not None and first.status == "new" and (is_one_subject or len(groups) == 1):
        notification = alert
    elif is_about_nodes and first.status == "ended":
        notification = Notification(kind="node_up", at=now)
    elif is_one_subject and first.job_id:
        notification = Notification(kind=kind, at=now, job_id=first.job_id, job=first.name)
    else:
        notification = Notification(kind=kind, at=now)
    return replace(notification, problems=tuple(changes[:NAMED_MAX]), problem_counts=dict(counts))


def with_routed_jobs(state: ClusterState, channel: str, alert: Notification) -> Notification:
    """Let a node alert name only the channel's own jobs, and count the others."""
    if alert.outage is None:
        return alert
    jobs = filter(None, map(state.job_named, alert.outage.jobs))
    names = tuple(it.name for it in jobs if channel in channels_of(it, state.notify_rule))
    more = alert.outage.more_jobs + len(alert.outage.jobs) - len(names)
    return replace(alert, outage=replace(alert.outage, jobs=names, more_jobs=more))


def missing_ends(state: ClusterState, now: datetime) -> Iterator[ProblemMessage]:
    """Yield an event for each received alert that has ended without one, as in a mute."""
    ended = {key: it for key, it in INCIDENTS.of(state).items() if has_ended(state, it, now)}
    if not ended:
        return
    for it in state.deliveries.values():
        ended.pop(f"{it.channel}/{incident_key(it.notice)}", None)
    for key, alert in ended.items():
        yield ProblemMessage(
            id=run_id("cluster", now, "end", key),
            channel=key.partition("/")[0],
            notice=_end_of(state, alert, now),
            incident=key,
        )


def _end_of(state: ClusterState, alert: Notification, now: datetime) -> Notification:
    end = replace(alert, kind=ENDED_BY[alert.kind], at=now, detail="")
    if end.kind == "recovery":
        return _recovery(state, alert, now)
    if alert.outage is not None:
        nodes = tuple(it for it in alert.outage.nodes if it in state.nodes)
        removed = tuple(it for it in alert.outage.nodes if it not in nodes)
        return replace(end, outage=Outage(id=alert.outage.id, nodes=nodes, removed=removed))
    if it := alert.cluster_problem:
        summary = end_summary(it.key, now)
        return replace(end, cluster_problem=replace(it, summary=summary))
    if alert.adoption:
        return replace(end, detail="the alert no longer applies")
    exists = alert.calendar in state.calendars or alert.git_source in SOURCES.of(state)
    return end if exists or end.kind == "on_time" else replace(end, reason="deleted")


def _recovery(state: ClusterState, alert: Notification, now: datetime) -> Notification:
    end = Notification(
        kind="recovery", at=now, job_id=alert.job_id, job=alert.job, since=problem_start(alert)
    )
    job = state.jobs.get(alert.job_id)
    if job is None:
        return replace(end, reason="deleted")
    if was_given_up(state, job.id, problem_start(alert)):
        return replace(end, is_given_up=True)
    for run in reversed(state.recent.get(job.id, ())):
        if status(run).job == "success" and (run.finished_at or now) >= alert.at:
            return replace(result_notification(state, job, run, now, "recovery"), since=end.since)
    return replace(end, reason="resumed" if alert.is_paused else "closed")
