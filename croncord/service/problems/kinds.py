"""The kinds of open problems.

To add one, write its function and add a row to `KINDS`. For a health check, add a row to `LASTING`.
"""

import shlex
import zlib
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from types import MappingProxyType
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from croncord.domain.health import Verdict, named
from croncord.domain.model import Job
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.model import MISSING_ENTRIES, MISSING_ENTRY, Notification
from croncord.domain.notifications.text import is_about_abandoned_entry
from croncord.operations.check_table import AWAITED, LASTING, Lasting
from croncord.operations.nodes import return_command
from croncord.service.adoption_status import unsettled_adoptions
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, sees_job_id
from croncord.service.problems import of_channels, of_jobs
from croncord.service.problems.expiries import is_lapsed_token
from croncord.service.problems.problem import NOT_DUE, Problem
from croncord.service.source_status import without_user_name
from croncord.state.adoptions.alerts import notified_job
from croncord.state.adoptions.table import Adoption
from croncord.state.cluster.awaited import awaited_node
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS, is_from_before_upgrade
from croncord.state.notifications.node_alerts import NODE_ALERTS, is_down, unreported_nodes
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

AWAITED_KIND: Final = LASTING[AWAITED].kind
OUTAGE_KINDS: Final = ("nodes", AWAITED_KIND)
"""The kinds that are about absent nodes, and so can be the cause of other problems."""


def _nodes(state: ClusterState, _now: datetime) -> Iterator[Problem]:
    for name, node in unreported_nodes(state).items():
        problem = nodes_problem(f"nodes/{name}", [name], node.changed_at)
        yield msgspec.structs.replace(problem, silent_because=NOT_DUE)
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
        nodes=tuple(names),
        since=since,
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
            yield msgspec.structs.replace(_source(alert), silent_because=NOT_DUE)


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
    if alert.reason == MISSING_ENTRIES:
        return Problem(
            key=problem_key(alert),
            name=alert.job,
            summary=f"has lost its entry, like all adopted jobs of {alert.node}",
            detail=alert.detail,
            cause=f"{MISSING_ENTRIES}/{alert.node}",
            advice=f"croncord discover release --node {shlex.quote(alert.node)}",
            path=f"/discover?node={quote(alert.node, safe='')}",
            job_id=alert.job_id,
        )
    if alert.reason in ("changed", MISSING_ENTRY):
        response = "update" if alert.reason == "changed" else "keep"  # an update needs an entry
        return Problem(
            key=problem_key(alert),
            name=alert.job,
            summary=f"no longer matches its entry on {alert.node}",
            detail=alert.detail,
            cause=f"changed {zlib.crc32(alert.detail.encode())}",
            advice=f"croncord discover {response} {shlex.quote(alert.job)}",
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
    node = adoption.node
    is_adopted = adoption.phase == "adopted"
    if job.id in state.jobs:
        is_pinned = job.spec.target.nodes == (node,)
        applies = adoption.is_unconfirmed or (is_adopted and is_pinned and not job.spec.paused)
        summary = f"may have a disabled entry on {node}, which is no longer in the cluster"
        detail = "Join the node again, or release the entry there as root and delete the job."
        # With --job, the command releases nothing if it is run on another host.
        advice = f"croncord discover release --local --job {job.id}  # as root on {node}"
        if applies and awaited_node(state, node):
            summary = f"may have a disabled entry on {node}, which has not returned"
            detail = "Join the node again, on its old host or on a replacement."
            advice = return_command(node)
    else:
        applies = is_adopted and node in state.nodes
        summary = f"was deleted, but its entry on {node} is still disabled, so nothing runs it"
        detail = "Restore the job, or release the entry. If you need neither, purge the job."
        advice = f"croncord discover release --job {shlex.quote(job.name)}"
    if not applies:
        return None
    return Problem(
        key=f"adoption/{job.id}/unowned",
        name=job.name,
        summary=summary,
        detail=detail,
        cause=summary,
        advice=advice,
        path=_job_path(state, job.id),
        job_id=job.id,
        nodes=() if node in state.nodes else (node,),
        silent_because="a change by a user sends no alert",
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


def _lasting(alert: Notification) -> Problem:
    """Describe a check that keeps failing. It has no stages, so an acknowledgment lasts to its end."""
    problem = cluster_problem(alert)
    path = f"/jobs/{alert.job_id}" if alert.job_id else "/nodes"
    if problem.kind == LASTING["pause"].kind:
        path = "/cluster"
    if problem.kind == AWAITED_KIND and alert.cluster_problem:
        problem = msgspec.structs.replace(problem, nodes=alert.cluster_problem.subjects)
    silent = "it began before the upgrade" if is_from_before_upgrade(alert) else ""
    return msgspec.structs.replace(
        problem, cause="", path=path, job_id=alert.job_id, silent_because=silent
    )


def _redact_jobs(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    """Show a problem without a job, which stands for several, only to those who see all jobs."""
    return problem if sees_job_id(state, caller, problem.job_id) else None


def _redact_token(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    """Add the names for admins. The stored problem has none, because channels receive it."""
    if not caller.may("admin"):
        return msgspec.structs.replace(problem, advice="", path="") if sees_all(caller) else None
    stored = CLUSTER_ALERTS.of(state)[problem.key].cluster_problem
    ids = stored.subjects if stored else ()
    names = sorted(state.tokens[it].name for it in ids if it in state.tokens)
    name = f"the API token{'s' if len(names) > 1 else ''} {named(names)}"
    return msgspec.structs.replace(problem, name=name, path="/settings/tokens") if names else None


def _redact_opsgenie(state: ClusterState, caller: Caller, problem: Problem) -> Problem | None:
    of_channel = msgspec.structs.replace(problem, path="/settings/notifications")
    return _redact_channel(state, caller, of_channel)


class ProblemKind(NamedTuple):
    """Each kind has at least one of the three ways to find its problems."""

    label: str
    verdict: Verdict
    ended: str
    """Replaces the summary when the problem has ended."""
    check: str
    """Its health check, which needs a row in `CHECKS`."""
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


def _lasting_kind(check: str, rule: Lasting) -> ProblemKind:
    """Its verdict is a warning, because the check itself says whether `doctor` fails now."""
    return ProblemKind(
        rule.label,
        "warning",
        rule.ended,
        check,
        "job" if rule.scope == "job" else "problem",
        of_alert=_lasting,
        redact=_redact_jobs if rule.is_about_jobs else None,
    )


KINDS: Final[Mapping[str, ProblemKind]] = MappingProxyType(
    {
        "nodes": ProblemKind(
            "Node down", "bad", "came back", "nodes", "problem", of_cluster=_nodes
        ),
        "delay": ProblemKind(
            "Delays", "bad", "starts runs on time again", "delay", "problem", of_alert=_delay
        ),
        **{rule.kind: _lasting_kind(check, rule) for check, rule in LASTING.items()},
        "failure": ProblemKind(
            "Failed", "warning", "has no open failure", "jobs", of_job=of_jobs.failure
        ),
        "auto_pause": ProblemKind(
            "Auto-paused",
            "warning",
            "was resumed",
            "automatic pauses",
            of_job=of_jobs.auto_pause,
            action="resume",
        ),
        "deadline": ProblemKind(
            "Deadline", "warning", "has no open deadline", "deadlines", of_job=of_jobs.deadline
        ),
        "late": ProblemKind(
            "Late", "warning", "is no longer late", "late jobs", of_job=of_jobs.late
        ),
        "too_long": ProblemKind(
            "Too long",
            "warning",
            "is no longer running too long",
            "long runs",
            of_job=of_jobs.too_long,
        ),
        "channel": ProblemKind(
            "Channel",
            "warning",
            "no longer has a problem",
            "channels",
            "channel",
            of_cluster=of_channels.channels,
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
        "plain_http": ProblemKind(
            "No TLS",
            "warning",
            "is now encrypted, or unencrypted by choice",
            "TLS",
            "problem",
            of_alert=cluster_problem,
        ),
        "ca": _expiry_kind("CA", "got renewed or replaced", "CA"),
        "certificate": _expiry_kind("Certificate", "got renewed or removed", "certificates"),
        "token": _expiry_kind("API token", "got replaced or revoked", "API tokens")._replace(
            redact=_redact_token
        ),
        "opsgenie": _expiry_kind("Opsgenie", "got moved or deleted", "Opsgenie")._replace(
            redact=_redact_opsgenie
        ),
    }
)
"""In the order in which a message names them."""
JOB_STATE_KINDS: Final = tuple(
    name for name, it in KINDS.items() if it.of_job and name != "failure"
)
"""Shown and filtered like job states. A failure has the state of its run.

The API has them in a job's `problems` and leaves its `state` as it is, so a late job can also match
`--state succeeded`.
"""


def label_of(problem: Problem) -> str:
    return problem.label or KINDS[problem.kind].label


def end_summary(key: str, ended_at: datetime) -> str:
    if is_lapsed_token(key, ended_at):
        return "stayed expired for a week, so the alert ends; requests with an expired token still fail"
    return KINDS[key.partition("/")[0]].ended
