"""The kinds of open problems. To add one, write its function and add a row to `KINDS`."""

import shlex
import zlib
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from types import MappingProxyType
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from croncord.domain.feature_level import Rule
from croncord.domain.health import Verdict, named
from croncord.domain.jobs.failures import OpenFailure, describe_failures
from croncord.domain.jobs.result import Acknowledgment
from croncord.domain.model import Job
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.model import AlertState, JobKind, Notification
from croncord.domain.notifications.routing import (
    deadline_in_alert,
    is_below_threshold,
    kinds_of,
    late_since,
)
from croncord.domain.notifications.text import is_about_abandoned_entry
from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.status import status
from croncord.service.adoption_status import unsettled_adoptions
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, sees_job_id
from croncord.service.jobs.heartbeats import next_ping
from croncord.service.problems.expiries import is_lapsed_token
from croncord.service.source_status import without_user_name
from croncord.state.adoptions.alerts import notified_job
from croncord.state.adoptions.table import Adoption
from croncord.state.failures.reading import still_failing
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.deliveries import CHANNEL_ERRORS
from croncord.state.notifications.node_alerts import NODE_ALERTS, is_down, unreported_nodes
from croncord.state.notifications.open_alerts import overdue_run
from croncord.state.notifications.reports import ProblemAcknowledgment
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

CHANNEL_FAILS_AFTER: Final = 3
"""Consecutive failed attempts, which take about a minute."""
_NOTHING: Final = AlertState()


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """Something that is wrong now."""

    key: str
    """The kind, then a slash and the subject if there can be several."""
    name: str
    """Of the job, or for example "the calendar holidays"."""
    summary: str
    """Completes a sentence that begins with the name. It quotes no input and no output."""
    label: str = ""
    """Replaces that of its kind."""
    detail: str = ""
    advice: str = ""
    """The command to try first."""
    path: str = "/"
    """The page that leads to the fix."""
    job_id: str = ""
    run_id: str = ""
    since: datetime | None = None
    worsened_at: datetime | None = None
    """When it last spread to more work."""
    cause: str = ""
    """Changes when the problem needs attention again. That of a failure is in its run record."""
    is_silent: bool = False
    """Whether the notification settings exclude it, or its alert is not due yet."""
    is_critical: bool = False
    """Whether its health check fails, whatever the verdict of its kind."""
    acknowledgment: Acknowledgment | ProblemAcknowledgment | None = None

    @property
    def kind(self) -> str:
        return self.key.partition("/")[0]

    @property
    def occurrence(self) -> str:
        """An acknowledgment lasts while this stays the same."""
        return f"{self.since.timestamp() if self.since else ''}/{self.cause}"


def _of_job(state: ClusterState, job: Job, kind: str, event: JobKind, summary: str) -> Problem:
    return Problem(
        key=f"{kind}/{job.id}",
        name=job.name,
        summary=summary,
        advice=f"croncord job why {shlex.quote(job.name)}",
        path=f"/jobs/{job.id}",
        job_id=job.id,
        is_silent=event not in kinds_of(job, state.notify_rule),
    )


def _failure(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    failures = still_failing(state, job, now)
    if not failures:
        return None
    failures = [it for it in failures if it.acknowledgment is None] or failures
    alerting = [it for it in failures if _causes_alert(state, job, it)]
    # A run that went wrong explains more than those that were dropped because of it.
    shown = max(
        alerting or failures,
        key=lambda it: (status(it.run).job == "failure", not it.silence, it.failed_at, it.run.id),
    )
    option = " --acknowledged" if shown.acknowledgment else ""
    return msgspec.structs.replace(
        _of_job(state, job, "failure", "failure", describe_failures(failures)),
        advice=f"croncord failure list --job {shlex.quote(job.name)}{option}",
        label="No result" if all(it.run.state == "lost" for it in failures) else "",
        run_id=shown.run.id,
        since=min(it.since for it in failures),
        worsened_at=max(it.since for it in alerting or failures),
        is_silent=not alerting,
        acknowledgment=shown.acknowledgment,
    )


def _causes_alert(state: ClusterState, job: Job, failure: OpenFailure) -> bool:
    row = status(failure.run)
    if row.broke != "no" and is_below_threshold(job, failure.work):
        return False
    # Such a step is a failure only if its upstream run has succeeded after all.
    is_owed_step = failure.run.reason is Reason.DEPENDENCY_FAILED
    event = "missed" if is_owed_step or row.alert in ("dropped", "stopped") else row.alert
    return event in kinds_of(job, state.notify_rule)


def _auto_pause(state: ClusterState, job: Job, _now: datetime) -> Problem | None:
    if not job.is_auto_paused:
        return None
    summary = "was paused after too many failures, and does not run until it is resumed"
    return msgspec.structs.replace(
        _of_job(state, job, "auto_pause", "failure", summary),
        advice=f"croncord job resume {shlex.quote(job.name)}",
        since=job.paused_at,
    )


def _late(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    since = late_since(job, state.watches.get(job.id, _NOTHING), now)
    if since is None:
        return None
    limit = span(job.spec.late_after_seconds or 0)
    summary = f"is late: no successful run for more than {limit}"
    if job.spec.has_ping_schedule:
        summary = "is late: an expected success ping has not arrived"
        if (ping := next_ping(state, job)) and ping.late_at <= now:
            since = ping.late_at
    return msgspec.structs.replace(_of_job(state, job, "late", "late", summary), since=since)


def _deadline(state: ClusterState, job: Job, _now: datetime) -> Problem | None:
    alert_state = state.watches.get(job.id, _NOTHING)
    missed = (
        alert_state.missed_deadline
        if state.has(Rule.PROBLEM_REPORTS)
        else deadline_in_alert(alert_state)
    )
    if not job.spec.must_end_by or not (missed or alert_state.deadlines):
        return None
    is_missed = bool(missed) or any(alert_state.deadlines.values())
    summary = "missed its deadline" if is_missed else "is likely to miss its deadline"
    problem = _of_job(state, job, "deadline", "too_long", summary)
    label = "Missed deadline" if is_missed else "Deadline at risk"
    return msgspec.structs.replace(problem, label=label, since=missed, cause=f"{label} {missed}")


def _too_long(state: ClusterState, job: Job, now: datetime) -> Problem | None:
    found = overdue_run(state, job, now)
    if found is None:
        return None
    (since, run_id), seconds = found, job.spec.notify.too_long_seconds or 0
    summary = f"has been running for more than {span(seconds)}"
    problem = _of_job(state, job, "too_long", "too_long", summary)
    path = f"/runs/{run_id}" if run_id else problem.path
    return msgspec.structs.replace(problem, since=since, run_id=run_id, path=path)


def _nodes(state: ClusterState, _now: datetime) -> Iterator[Problem]:
    for name, node in unreported_nodes(state).items():
        problem = nodes_problem(f"nodes/{name}", [name], node.changed_at)
        yield msgspec.structs.replace(problem, is_silent=True)
    for alert in NODE_ALERTS.of(state).values():
        if alert.outage and (names := [it for it in alert.outage.nodes if is_down(state, it)]):
            yield nodes_problem(problem_key(alert), names, alert.since)


def nodes_problem(key: str, names: list[str], since: datetime | None) -> Problem:
    return Problem(
        key=key,
        name=f"{'node' if len(names) == 1 else 'nodes'} {named(names)}",
        summary="is down" if len(names) == 1 else "are down",
        advice="croncord node list",
        path="/nodes",
        since=since,
    )


def _channels(state: ClusterState, _now: datetime) -> Iterator[Problem]:
    for name, errors in CHANNEL_ERRORS.of(state).items():
        if errors.count >= CHANNEL_FAILS_AFTER:
            yield Problem(
                key=f"channel/{name}",
                name=f"the channel {name}",
                summary="does not accept notifications",
                detail=errors.last,
                advice=f"croncord notification test {name}",
                path="/settings/notifications",
                since=errors.since,
            )


def _redact_channel(_state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    if caller.may("admin"):
        return problem
    return msgspec.structs.replace(problem, detail="", advice="") if sees_all(caller) else None


def _source(alert: Notification) -> Problem:
    return Problem(
        key=problem_key(alert),
        name=f"the git source {alert.git_source}",
        summary="cannot be synced",
        detail=alert.detail,
        cause=alert.detail,
        advice=f"croncord source show {shlex.quote(alert.git_source)}",
        path=f"/sources/{quote(alert.git_source, safe='')}",
    )


def _sources_before_alert(state: ClusterState, now: datetime) -> Iterator[Problem]:
    for name, it in SOURCES.of(state).items():
        if it.fetch_error and not it.alert:
            alert = Notification(
                kind="source_failure", at=now, git_source=name, detail=it.fetch_error
            )
            yield msgspec.structs.replace(_source(alert), is_silent=True)


def _redact_source(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    if caller.may_plan_source(SOURCES.of(state)[problem.key.partition("/")[2]].spec.tags):
        return msgspec.structs.replace(problem, detail=without_user_name(problem.detail, caller))
    return _without_cause(problem, "") if sees_all(caller) else None


def _without_cause(problem: Problem, path: str) -> Problem:
    detail = problem.detail and "An admin can see the cause."
    return msgspec.structs.replace(problem, detail=detail, advice="", path=path)


def _calendar(alert: Notification) -> Problem:
    return Problem(
        key=problem_key(alert),
        name=f"the calendar {alert.calendar}",
        summary="cannot be fetched from its URL",
        detail=alert.detail,
        advice=f"croncord calendar show {shlex.quote(alert.calendar)}",
        path=f"/calendar/{quote(alert.calendar, safe='')}",
    )


def _adoption(alert: Notification) -> Problem:
    if alert.reason == "changed":
        return Problem(
            key=problem_key(alert),
            name=alert.job,
            summary=f"no longer matches its entry on {alert.node}",
            detail=alert.detail,
            cause=f"changed {zlib.crc32(alert.detail.encode())}",
            advice=f"croncord discover update {shlex.quote(alert.job)}",
            path=f"/discover/changes?job={quote(alert.job, safe='')}",
            job_id=alert.job_id,
        )
    is_conflict = alert.reason == "conflict"
    if is_about_abandoned_entry(alert):
        return Problem(
            key=problem_key(alert),
            name=alert.adoption,
            summary=f"is disabled on {alert.node}, and no job runs it",
            detail=alert.detail,
            cause="abandoned",
            advice=f"croncord discover release {shlex.quote(alert.adoption)}",
            path=f"/discover?node={quote(alert.node, safe='')}",
        )
    how = "is in conflict with cron or systemd" if is_conflict else "has an unfinished handover"
    return Problem(
        key=problem_key(alert),
        name=alert.job or "an adopted entry",
        summary=f"{how} on {alert.node}",
        detail=alert.detail,
        cause=alert.reason,
        advice=f"croncord discover list --node {shlex.quote(alert.node)}",
        path=f"/discover?node={quote(alert.node, safe='')}",
        job_id=alert.job_id,
    )


def _unowned_entries(state: ClusterState, _now: datetime) -> Iterator[Problem]:
    """Yield the adopted entries that nothing may run. A user caused that, so it sends no alert."""
    for it in unsettled_adoptions(state):
        if it.alert or (it.key in state.jobs and it.node in state.nodes):
            continue
        if (job := notified_job(state, it.key)) and (problem := _unowned_entry(state, it, job)):
            yield problem


def _unowned_entry(state: ClusterState, adoption: Adoption, job: Job) -> Problem | None:
    node, is_adopted = adoption.node, adoption.phase == "adopted"
    if job.id in state.jobs:
        is_pinned = job.spec.target.nodes == (node,)
        applies = adoption.is_unconfirmed or (is_adopted and is_pinned and not job.spec.paused)
        summary = f"may have a disabled entry on {node}, which is no longer in the cluster"
        detail = "Join the node again, or release the entry there as root and delete the job."
        options = "--local"
    else:
        applies = is_adopted and node in state.nodes
        summary = f"was deleted, but its entry on {node} is still disabled, so nothing runs it"
        detail = "Restore the job, or release the entry. If you need neither, purge the job."
        options = f"--job {shlex.quote(job.name)}"
    if not applies:
        return None
    return Problem(
        key=f"adoption/{job.id}/unowned",
        name=job.name,
        summary=summary,
        detail=detail,
        cause=summary,
        advice=f"croncord discover release {options}",
        path=_job_path(state, job.id),
        job_id=job.id,
        is_silent=True,
    )


def _job_path(state: ClusterState, job_id: str) -> str:
    return f"/{'jobs' if job_id in state.jobs else 'deleted-jobs'}/{job_id}"


def _redact_adoption(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    """Only admins get the text of an alert, because it names a file."""
    if caller.may("admin"):
        return problem
    if not problem.job_id or not sees_job_id(state, caller, problem.job_id):
        return None
    path = _job_path(state, problem.job_id)
    return problem if problem.is_silent else _without_cause(problem, path)


def _delay(alert: Notification) -> Problem:
    return Problem(
        key=problem_key(alert),
        name="the cluster",
        summary="has repeatedly delayed or skipped scheduled runs",
        advice="croncord doctor",
        path="/nodes",
        since=alert.at,
    )


def cluster_problem(alert: Notification) -> Problem:
    """Describe an expiry, or a problem from `Vitals.problems`."""
    it = alert.cluster_problem
    assert it is not None, "the alert's key comes from it"
    return Problem(
        key=it.key,
        name=it.name,
        summary=it.summary,
        detail=it.detail,
        advice=it.advice,
        path="/nodes",
        since=alert.since,
        cause=it.stage,
        is_critical=it.is_critical,
    )


def _redact_token(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    """Add the names for admins. The stored problem has none, because channels receive it."""
    if not caller.may("admin"):
        return msgspec.structs.replace(problem, advice="", path="") if sees_all(caller) else None
    stored = CLUSTER_ALERTS.of(state)[problem.key].cluster_problem
    ids = stored.subjects if stored else ()
    names = sorted(state.tokens[it].name for it in ids if it in state.tokens)
    name = f"the API token{'s' if len(names) > 1 else ''} {named(names)}"
    return msgspec.structs.replace(problem, name=name, path="/settings/tokens") if names else None


class ProblemKind(NamedTuple):
    """Each kind has at least one of the three ways to find its problems."""

    label: str
    verdict: Verdict
    ended: str
    """Replaces the summary when the problem has ended."""
    check: str
    """Its health check, which needs a row in docs/reference/doctor.md."""
    noun: str = "job"
    """What a heading counts."""
    of_job: Callable[[ClusterState, Job, datetime], Problem | None] | None = None
    """Called for the jobs with an open failure, an open alert or an automatic pause."""
    of_cluster: Callable[[ClusterState, datetime], Iterator[Problem]] | None = None
    of_alert: Callable[[Notification], Problem] | None = None
    """Describes one of `standing_alerts`."""
    redact: Callable[[ClusterState, Caller, Problem], Problem | None] | None = None
    """Returns what a caller may know. The problems from `of_job` are visible with their jobs."""
    action: str = ""
    """The last segment of the job's form that ends the problem."""
    has_stages: bool = False
    """Whether it is announced again when its cause changes, and gets no reminders in between."""


def _expiry_kind(label: str, ended: str, check: str) -> ProblemKind:
    return ProblemKind(
        label, "warning", ended, check, "problem", of_alert=cluster_problem, has_stages=True
    )


KINDS: Final[Mapping[str, ProblemKind]] = MappingProxyType(
    {
        "nodes": ProblemKind(
            "Node down", "bad", "came back", "nodes", "problem", of_cluster=_nodes
        ),
        "delay": ProblemKind(
            "Delays", "bad", "starts runs on time again", "delay", "problem", of_alert=_delay
        ),
        "failure": ProblemKind("Failed", "warning", "has no open failure", "jobs", of_job=_failure),
        "auto_pause": ProblemKind(
            "Auto-paused",
            "warning",
            "was resumed",
            "automatic pauses",
            of_job=_auto_pause,
            action="resume",
        ),
        "deadline": ProblemKind(
            "Deadline", "warning", "has no open deadline", "deadlines", of_job=_deadline
        ),
        "late": ProblemKind("Late", "warning", "is no longer late", "late jobs", of_job=_late),
        "too_long": ProblemKind(
            "Too long", "warning", "is no longer running too long", "long runs", of_job=_too_long
        ),
        "channel": ProblemKind(
            "Channel",
            "warning",
            "no longer fails",
            "channels",
            "channel",
            of_cluster=_channels,
            redact=_redact_channel,
        ),
        "source": ProblemKind(
            "Git source",
            "warning",
            "no longer fails",
            "sources",
            "git source",
            of_cluster=_sources_before_alert,
            of_alert=_source,
            redact=_redact_source,
        ),
        "calendar": ProblemKind(
            "Calendar", "warning", "no longer fails", "calendars", "calendar", of_alert=_calendar
        ),
        "adoption": ProblemKind(
            "Adoption",
            "warning",
            "no longer has a problem with its adopted entry",
            "adoptions",
            "adoption",
            of_cluster=_unowned_entries,
            of_alert=_adoption,
            redact=_redact_adoption,
        ),
        "backup": ProblemKind(
            "Backup", "warning", "no longer fail", "backups", "problem", of_alert=cluster_problem
        ),
        "empty_cluster": ProblemKind(
            "Empty cluster",
            "warning",
            "no longer awaits a restore",
            "empty cluster",
            "problem",
            of_alert=cluster_problem,
        ),
        "secret": ProblemKind(
            "Cluster secret",
            "warning",
            "decrypts all stored secrets",
            "stored secrets",
            "problem",
            of_alert=cluster_problem,
        ),
        "ca": _expiry_kind("CA", "got renewed or replaced", "CA"),
        "certificate": _expiry_kind("Certificate", "got renewed or removed", "certificates"),
        "token": _expiry_kind("API token", "got replaced or revoked", "API tokens")._replace(
            redact=_redact_token
        ),
    }
)
"""In the order in which a message names them."""
JOB_STATE_KINDS: Final = tuple(
    name for name, it in KINDS.items() if it.of_job and name != "failure"
)
"""Shown and filtered like job states. A failure has the state of its run."""


def label_of(problem: Problem) -> str:
    return problem.label or KINDS[problem.kind].label


def end_summary(key: str, ended_at: datetime) -> str:
    if is_lapsed_token(key, ended_at):
        return "stayed expired for a week, so the alert ends; requests with an expired token still fail"
    return KINDS[key.partition("/")[0]].ended
