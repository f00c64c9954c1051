# Replicated state: CONTRIBUTING.md says how to change it.
"""Builds the audit log entry for an applied command, identically on every node.

Internal commands (scheduling decisions, claims, results) appear only in the run history. Any other
command from a user or token gets an entry, even if it has no formatter here.
"""

import re
from collections.abc import Callable, Iterator
from types import MappingProxyType
from typing import Any, Final

import msgspec

from croncord.domain.audit.entry import ADMIN_TOKEN_ACTOR, AuditEntry
from croncord.domain.audit.hash_chain import append
from croncord.domain.auth.credentials import JobAddress, Token, User
from croncord.domain.feature_level import reworded
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import Job, JobSpec, script_sha256
from croncord.state.audit_values import run_inputs, trial_access
from croncord.state.auth.sessions import EndAllSessions, EndSession, EndSessions, PutLink, UseLink
from croncord.state.auth.tokens import PutToken, RevokeToken, RotateToken
from croncord.state.auth.users import AdmitUser, ChangePassword, PutUser, RemoveUser
from croncord.state.calendars import DeleteCalendar, PutCalendar
from croncord.state.cluster.feature_level import RaiseLevel, level_hold_action
from croncord.state.cluster.join_tokens import AdmitNode, PutJoinToken, RevokeJoinToken
from croncord.state.cluster.nodes import DrainNode, FreezeNode, PutNode, RemoveNode, SetLogLevel
from croncord.state.cluster.settings import InitCluster, PauseCluster, SetLabelLimits
from croncord.state.cluster.workers import (
    AcceptLabels,
    ConfirmWorkerKey,
    ReportRetiredKey,
    RequireWorkerKeys,
    ReserveNode,
)
from croncord.state.command import Command, LeaderCommand
from croncord.state.heartbeats import AttachPingLog, RecordPing, ReportRun
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.notifications.channels import (
    DeleteChannel,
    PutChannel,
    SetNotifySettings,
    SetPublicUrl,
)
from croncord.state.notifications.deliveries import SendTest
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.backfills import Backfill, CancelBackfill
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.kills import ReportKill, RequestKill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns
from croncord.state.runs.trials import TryJob
from croncord.state.saved_views import DeleteView, PutView
from croncord.state.secrets import DeleteSecret, PutSecret, Reseal
from croncord.state.state import ClusterState, Outcome
from croncord.state.webhooks import PutJobAddress, WithdrawJobAddress
from croncord.state.workflows.reruns import ContinueFlow


class RecordEvent(Command, frozen=True, kw_only=True, tag="RecordEvent"):
    """Add an audit entry for an event that changes nothing, such as a sign-in or a download."""

    needs_level = 4

    action: str
    subject: str
    job_id: str = ""
    detail: str = ""

    def apply(self, state: ClusterState) -> Outcome:
        return Outcome()


def chained(state: ClusterState, entry: AuditEntry) -> AuditEntry:
    """Return the entry as it is stored: from feature level 4 on, as the new head of the chain."""
    if state.level >= 4:
        state.audit_head, entry = append(state.audit_head, entry)
    return entry


DIGEST_CHARACTERS: Final = 12
_TEXT_MAX: Final = 200
_DETAIL_MAX: Final = 12_000
"""From feature level 4 on: room for all parameters of a run."""
_ESCAPED_CHARACTER: Final = re.compile(
    r"\\(?:u(?!d[89a-f])([0-9a-f]{4})|U(000[1-9a-f][0-9a-f]{4}))"
)
_INTERNAL_COMMANDS = (
    LeaderCommand,
    ReportRun,
    RecordPing,
    AttachPingLog,
    ClaimRuns,
    ReconnectRuns,
    ReportKill,
)
_FIELDS_WITH_VALUES = frozenset(
    {
        *("name", "owner", "tags", "schedule", "timezone", "dst", "start_at", "end_at", "user"),
        *("overlap", "delivery", "timeout_seconds", "paused", "calendars", "locks", "secrets"),
        *("pause_after_failures", "jitter_seconds", "working_directory", "expect_within_seconds"),
        *("must_end_by", "approver", "approve_in_workflow"),
    }
)
"""Job fields whose values are logged. For the others, only the field name is logged."""


class _AuditText(msgspec.Struct, frozen=True):
    """The command-specific fields of an audit entry."""

    action: str
    subject: str = ""
    detail: str = ""
    job_id: str = ""
    by: str = ""
    """Overrides the actor when the command's `by` cannot carry it."""


def audit_entry(
    state: ClusterState, index: int, command: Command, outcome: Outcome
) -> AuditEntry | None:
    """Return the audit entry for a just-applied command, or None for an internal command."""
    if isinstance(command, _INTERNAL_COMMANDS) and type(command) not in _FORMATTERS:
        return None
    is_internal = not command.by or command.by.startswith("node:")
    if is_internal and (isinstance(command, FinishRuns) or type(command) not in _FORMATTERS):
        return None
    formatter = _FORMATTERS.get(type(command), _unknown)
    if outcome.value is False and isinstance(command, ConfirmWorkerKey | ReportRetiredKey):
        return None
    description = formatter(state, command, outcome)
    names_node = command.admin_token_of and command.by == ADMIN_TOKEN_ACTOR
    token = f"admin token of {command.admin_token_of}" if names_node else ""
    detail = "; ".join(filter(None, (token, description.detail)))
    return AuditEntry(
        index=index,
        at=command.at,
        by=description.by or command.by,
        address=command.address,
        action=description.action,
        subject=description.subject,
        job_id=description.job_id,
        detail=_short(detail, _DETAIL_MAX if state.level >= 4 else 4 * _TEXT_MAX),
        outcome="" if outcome.refusal is None else _reason(state, outcome.refusal.message),
    )


def _reason(state: ClusterState, message: str) -> str:
    """Return a rejection message that is the same on every Python version.

    The hash chain depends on this, and `repr` escapes the characters that its version's Unicode
    tables do not know.
    """
    if state.level >= 4:
        message = _ESCAPED_CHARACTER.sub(lambda found: chr(int(found[1] or found[2], 16)), message)
    return _short(message)


def _job(state: ClusterState, job_id: str, action: str, detail: str = "") -> _AuditText:
    job = state.jobs.get(job_id)
    if job is None:
        kept = state.versions.get(job_id, ())
        job = kept[-1] if kept else None
    return _AuditText(action, f"job:{job.name if job else job_id}", detail, job_id)


def _put_job(state: ClusterState, command: PutJob, outcome: Outcome) -> _AuditText:
    if not isinstance(outcome.value, Job):
        action = "job.create" if command.expect_version == 0 else "job.edit"
        return _AuditText(action, f"job:{command.spec.name}", "", command.job_id)
    kept = [
        job for job in state.versions.get(command.job_id, ()) if job.version < outcome.value.version
    ]
    if outcome.value.version == 1 or not kept:
        digest = script_sha256(command.spec.script)[:DIGEST_CHARACTERS]
        detail = f"schedule {', '.join(command.spec.schedule)}; script {digest}"
        return _AuditText("job.create", f"job:{command.spec.name}", detail, command.job_id)
    detail = (
        f"version {outcome.value.version}: {_changes(kept[-1].spec, command.spec) or 'nothing'}"
    )
    return _AuditText("job.edit", f"job:{kept[-1].name}", detail, command.job_id)


def _changes(before: JobSpec, after: JobSpec) -> str:
    """Describe the changed fields, with values if not sensitive and digests for scripts."""
    description = []
    for field in msgspec.structs.fields(JobSpec):
        old, new = getattr(before, field.name), getattr(after, field.name)
        if old == new:
            continue
        if field.name == "script":
            old, new = (script_sha256(text)[:DIGEST_CHARACTERS] for text in (old, new))
        elif field.name not in _FIELDS_WITH_VALUES:
            description.append(field.name)
            continue
        description.append(f"{field.name} {_value(old)} → {_value(new)}")
    return "; ".join(description)


def _value(value: object) -> str:
    if isinstance(value, tuple):
        return ", ".join(map(str, value)) or "(none)"
    return "(none)" if value is None or value == "" else _short(str(value))


def _trigger(state: ClusterState, command: TriggerRun, _outcome: Outcome) -> _AuditText:
    given = (*command.environment, *(secret.name for secret in command.secrets))
    names = ", ".join(sorted(given))
    description = [f"run {command.run_id}", f"on {command.node}" if command.node else ""]
    description.append(f"at {iso_utc(command.run_at)}" if command.run_at else "")
    inputs = run_inputs(state.jobs.get(command.job_id), command)
    description.append(reworded(state.level, inputs, before=f"with {names}" if names else ""))
    return _job(state, command.job_id, "job.run", "; ".join(filter(None, description)))


def _repeat(state: ClusterState, command: ContinueFlow, _outcome: Outcome) -> _AuditText:
    inputs = run_inputs(state.jobs.get(command.job_id), command) if state.level >= 4 else ""
    inputs = inputs and f"; {inputs}"
    if command.rerun_id:
        detail = f"run {command.rerun_id}; rerun of run {command.failed_run}{inputs}"
        return _job(state, command.job_id, "job.run", detail)
    return _job(state, command.job_id, "run.continue", f"from run {command.failed_run}{inputs}")


def _try_job(state: ClusterState, command: TryJob, _outcome: Outcome) -> _AuditText:
    digest = script_sha256(command.spec.script)[:DIGEST_CHARACTERS]
    detail = f"run {command.run_id}; script {digest}"
    if state.level >= 4:
        detail += f"; {trial_access(command.spec)}"
    return _AuditText("job.try", f"job:{command.spec.name}", detail, command.job_id)


def _backfill(state: ClusterState, command: Backfill, _outcome: Outcome) -> _AuditText:
    ticks = command.ticks
    ends = f" from {iso_utc(ticks[0])} to {iso_utc(ticks[-1])}" if ticks else ""
    unit = reworded(state.level, "scheduled times", before="ticks")
    return _job(state, command.job_id, "job.backfill", f"{len(ticks)} {unit}{ends}")


def _of_run(action: str, run_id: str, state: ClusterState) -> _AuditText:
    run = state.run(run_id)
    detail = f"of job {run.job}" if run else ""
    return _AuditText(action, f"run:{run_id}", detail, run.job_id if run else "")


def _approval(state: ClusterState, command: DecideApproval, _outcome: Outcome) -> _AuditText:
    action = "run.approve" if command.is_approved else "run.refuse"
    description = _of_run(action, command.run_id, state)
    note = f": {command.note}" if command.note else ""
    return msgspec.structs.replace(description, detail=f"{description.detail}{note}")


def _resolve(state: ClusterState, command: FinishRuns, _outcome: Outcome) -> _AuditText:
    result = command.results[0] if command.results else None
    if result is None:
        return _AuditText("run.resolve")
    description = _of_run("run.resolve", result.run_id, state)
    return msgspec.structs.replace(
        description, detail=f"{description.detail}: {result.state}".strip(": ")
    )


def _put_token(_state: ClusterState, command: PutToken, _outcome: Outcome) -> _AuditText:
    return _token("token.create", command.token)


def _token(action: str, token: Token) -> _AuditText:
    detail = _permissions(token)
    if token.scopes:
        detail += f"; scopes {', '.join(token.scopes)}"
    if token.expires_at is not None:
        detail += f"; until {iso_utc(token.expires_at)}"
    return _AuditText(action, f"token:{token.name}", detail)


def _permissions(holder: Token | User) -> str:
    return "; ".join(grant.words() for grant in holder.grants) or f"role {holder.role}"


def _of_token(action: str) -> "Teller":
    def formatter(_state: ClusterState, command: Any, outcome: Outcome) -> _AuditText:
        if isinstance(outcome.value, Token):
            return _token(action, outcome.value)
        return _AuditText(action, f"token:{command.token_id}")

    return formatter


def _withdraw_address(
    state: ClusterState, command: WithdrawJobAddress, outcome: Outcome
) -> _AuditText:
    address = outcome.value
    name = address.name if isinstance(address, JobAddress) else command.address_id
    return _job(state, command.job_id, "job.withdraw-address", name)


def _put_user(_state: ClusterState, command: PutUser, _outcome: Outcome) -> _AuditText:
    action = "user.create" if command.expect_new else "user.edit"
    return _AuditText(action, f"user:{command.user.name}", _permissions(command.user))


def _admit_user(state: ClusterState, command: AdmitUser, outcome: Outcome) -> _AuditText:
    user = outcome.value
    name, permissions = (
        (user.name, _permissions(user)) if isinstance(user, User) else (command.name, "")
    )
    label = reworded(state.level, "identity provider", before="vouched for by")
    words = filter(None, (f"{label} {command.account.issuer}", permissions))
    return _AuditText("user.admit", f"user:{name}", "; ".join(words))


def _limits(_state: ClusterState, command: SetLabelLimits, _outcome: Outcome) -> _AuditText:
    description = ", ".join(f"{label} {limit}" for label, limit in sorted(command.limits.items()))
    return _AuditText("cluster.label-limits", "cluster", description or "no limits")


def _settings(state: ClusterState, command: SetNotifySettings, _outcome: Outcome) -> _AuditText:
    settings = command.settings
    channels, host = ", ".join(settings.channels), settings.smtp.host
    description = [
        reworded(
            state.level,
            f"default channels {channels or 'none'}; SMTP server {host or 'none'}",
            before=f"to {channels or 'nobody'}; {f'mail by {host}' if host else 'no mail'}",
        )
    ]
    if (oauth := settings.smtp.oauth) is not None:
        description.append(f"SMTP OAuth client {oauth.client_id} at {oauth.token_url}")
    description.append(f"heartbeat {settings.heartbeat.shown or 'none'}")
    if settings.report.channels:
        description.append(f"weekly report to {', '.join(settings.report.channels)}")
    return _AuditText("notify.settings", "cluster", "; ".join(description))


def _public_url(_state: ClusterState, command: SetPublicUrl, _outcome: Outcome) -> _AuditText:
    return _AuditText("cluster.public-url", "cluster", command.url or "none")


def _labels(labels: dict[str, str]) -> str:
    return ", ".join(f"{name}={value}" for name, value in sorted(labels.items()))


def _put_node(_state: ClusterState, command: PutNode, _outcome: Outcome) -> _AuditText:
    node = command.node
    labels = _labels(node.labels)
    detail = f"version {node.version}; {node.http or node.role}" + (f"; {labels}" if labels else "")
    return _AuditText("node.introduce", f"node:{node.name}", detail)


def _remove_node(state: ClusterState, command: RemoveNode, outcome: Outcome) -> _AuditText:
    details = []
    if command.force and not command.deregisters:
        details.append(reworded(state.level, "forced", before="with runs in hand"))
    if outcome.refusal is None and state.level >= 4:
        details += _removal_details(state, command)
    action = "node.deregister" if command.deregisters else "node.remove"
    return _AuditText(action, f"node:{command.name}", "; ".join(details))


def _removal_details(state: ClusterState, command: RemoveNode) -> Iterator[str]:
    """Yield what an admin needs after the state has forgotten the removed node."""
    for record in state.removed.values():
        if (record.name, record.at) != (command.name, command.at):
            continue
        if record.join_token:
            yield f"join token {record.join_token}" + (" revoked" if command.revokes_token else "")
        if record.secrets is None or record.had_cluster_secret:
            yield "had the cluster secret"
        if record.secrets:
            yield f"received secrets ({len(record.secrets)}): {', '.join(record.secrets)}"


def _put_join_token(state: ClusterState, command: PutJoinToken, _outcome: Outcome) -> _AuditText:
    token, until = command.token, iso_utc(command.token.expires_at)
    detail = reworded(
        state.level,
        f"allowed uses {'unlimited' if token.is_reusable else token.uses_left}; role {token.role}; "
        f"expires {until}",
        before=f"{token.uses_left} times, as {token.role}, until {until}",
    )
    terms = {
        "name": token.name,
        "labels": _labels(token.labels),
        "only for": ", ".join(token.only_for),
        "ephemeral": f"{token.ephemeral_seconds} s" if token.ephemeral_seconds else "",
    }
    detail += "".join(f"; {term} {value}" for term, value in terms.items() if value)
    return _AuditText("node.invite", f"join-token:{token.id}", detail)


def _unknown(_state: ClusterState, command: Command, _outcome: Outcome) -> _AuditText:
    """Format a command without a formatter: `CreateJoinToken` becomes create-join-token."""
    words = re.sub(r"(?<!^)(?=[A-Z])", "-", type(command).__name__).lower()
    name = getattr(command, "name", "")
    return _AuditText(words, str(name) if isinstance(name, str) else "")


def _log_level(state: ClusterState, command: SetLogLevel, _outcome: Outcome) -> _AuditText:
    until = f" until {iso_utc(command.until)}" if command.until else ""
    reset = reworded(state.level, "reset to the configured log level", before="as in its settings")
    level = f"{command.level}{until}" if command.level else reset
    return _AuditText("node.log_level", f"node:{command.name}", level)


def _put_view(_state: ClusterState, command: PutView, _outcome: Outcome) -> _AuditText:
    view = command.view
    if asked := level_hold_action(command):
        return _AuditText(f"cluster.{asked[0]}", "cluster", by=asked[1])
    return _AuditText("view.put", f"view:{view.listing}/{view.name}", _short(view.query))


Teller = Callable[[ClusterState, Any, Outcome], _AuditText]
_FORMATTERS: MappingProxyType[type, Teller] = MappingProxyType(
    {
        PutJob: _put_job,
        PauseJob: lambda s, m, _: _job(s, m.job_id, "job.pause" if m.paused else "job.resume"),
        DeleteJob: lambda s, m, o: (
            _AuditText(
                "job.delete", f"job:{o.value.name}", "also kills" if m.kill else "", m.job_id
            )
            if isinstance(o.value, Job)
            else _job(s, m.job_id, "job.delete")
        ),
        TriggerRun: _trigger,
        Backfill: _backfill,
        ContinueFlow: _repeat,
        TryJob: _try_job,
        CancelBackfill: lambda s, m, _: _job(s, m.job_id, "job.cancel-backfill", m.backfill_id),
        RequestKill: lambda s, m, _: _of_run("run.kill", m.run_id, s),
        DecideApproval: _approval,
        FinishRuns: _resolve,
        PutNode: _put_node,
        SetLogLevel: _log_level,
        FreezeNode: lambda _s, m, _: _AuditText("node.freeze", f"node:{m.name}", f"{m.seconds} s"),
        DrainNode: lambda _s, m, _: _AuditText(
            "node.drain" if m.draining else "node.undrain", f"node:{m.name}"
        ),
        RemoveNode: _remove_node,
        PutJoinToken: _put_join_token,
        RevokeJoinToken: lambda _s, m, _: _AuditText(
            "join-token.revoke", f"join-token:{m.token_id}"
        ),
        ConfirmWorkerKey: lambda _s, m, _: _AuditText("node.rotate-key", f"node:{m.name}"),
        ReportRetiredKey: lambda _s, m, _: _AuditText(
            "node.retired-key", f"node:{m.name}", "a copy of its disk tried to connect"
        ),
        RequireWorkerKeys: lambda _s, m, _: _AuditText(
            "cluster.require-node-keys", "cluster", "on" if m.is_required else "off"
        ),
        AcceptLabels: lambda _s, m, _: _AuditText(
            "node.accept", f"node:{m.name}", _labels(m.labels) or "no labels"
        ),
        ReserveNode: lambda _s, m, _: _AuditText(
            "node.reserve", f"node:{m.name}", f"for {', '.join(m.only_for) or 'all jobs'}"
        ),
        AdmitNode: lambda _s, m, _: _AuditText(
            "node.admit",
            f"node:{m.name}",
            f"{m.http or m.role}; by {f'token {m.token_id}' if m.token_id else 'the cluster secret'}",
        ),
        PauseCluster: lambda _s, m, _: _AuditText(
            "cluster.pause" if m.paused else "cluster.resume", "cluster"
        ),
        SetLabelLimits: _limits,
        PutCalendar: lambda _s, m, _: _AuditText("calendar.put", f"calendar:{m.calendar.name}"),
        DeleteCalendar: lambda _s, m, _: _AuditText("calendar.delete", f"calendar:{m.name}"),
        RaiseLevel: lambda _s, m, _: _AuditText(
            "cluster.raise-level", "cluster", f"level {m.level}"
        ),
        PutView: _put_view,
        DeleteView: lambda _s, m, _: _AuditText("view.delete", f"view:{m.listing}/{m.name}"),
        PutSecret: lambda _s, m, _: _AuditText(
            "secret.put", f"secret:{m.secret.name}", f"for {', '.join(m.secret.tags) or 'all jobs'}"
        ),
        DeleteSecret: lambda _s, m, _: _AuditText(
            "secret.delete", f"secret:{m.name}", "forced" if m.force else ""
        ),
        InitCluster: lambda _s, m, _: _AuditText("cluster.found", "cluster", m.cluster_id),
        PutToken: _put_token,
        RotateToken: _of_token("token.rotate"),
        RevokeToken: _of_token("token.revoke"),
        PutJobAddress: lambda s, m, _: _job(s, m.job_id, "job.address", m.made.name),
        WithdrawJobAddress: _withdraw_address,
        PutUser: _put_user,
        Reseal: lambda _s, m, _: _AuditText("secret.reseal", "cluster", f"{len(m.values)} values"),
        AdmitUser: _admit_user,
        ChangePassword: lambda _s, m, _: _AuditText("user.password", f"user:{m.name}"),
        RemoveUser: lambda _s, m, _: _AuditText("user.remove", f"user:{m.name}"),
        EndSession: lambda _s, _m, _: _AuditText("session.end", "session"),
        EndSessions: lambda _s, m, _: _AuditText("session.end-all", f"user:{m.name}"),
        EndAllSessions: lambda _s, _m, _: _AuditText("session.end-all", "cluster"),
        PutLink: lambda _s, m, _: _AuditText("link.create", f"link:{m.link.purpose}"),
        RecordEvent: lambda _s, m, _: _AuditText(m.action, m.subject, m.detail, m.job_id),
        UseLink: lambda _s, _m, _: _AuditText("link.use", "link"),
        PutChannel: lambda _s, m, _: _AuditText(
            "channel.put", f"channel:{m.channel.name}", f"{m.channel.kind} {m.channel.shown}"
        ),
        DeleteChannel: lambda _s, m, _: _AuditText("channel.delete", f"channel:{m.name}"),
        SetNotifySettings: _settings,
        SetPublicUrl: _public_url,
        SendTest: lambda _s, m, _: _AuditText("channel.test", f"channel:{m.channel}"),
    }
)


def _short(text: str, most: int = _TEXT_MAX) -> str:
    return text if len(text) <= most else text[: most - 1] + "…"
