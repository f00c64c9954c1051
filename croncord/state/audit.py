# Replicated state: CONTRIBUTING.md says how to change it.
"""Audit log entries of applied commands, identical on every node, and shared parts of their text."""

import re
from typing import Final

from msgspec.structs import replace

from croncord.domain.audit.entry import ADMIN_TOKEN_ACTOR, AuditEntry
from croncord.domain.audit.hash_chain import append
from croncord.domain.auth.credentials import Token, User
from croncord.domain.model import Container, JobSpec, script_sha256
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome

_DIGEST_CHARACTERS: Final = 12
_TEXT_MAX: Final = 200
_DETAIL_MAX: Final = 12_000
"""Room for all parameters of a run."""
_ESCAPED_CHARACTER: Final = re.compile(
    r"\\(?:u(?!d[89a-f])([0-9a-f]{4})|U(000[1-9a-f][0-9a-f]{4}))"
)


class RecordEvent(Command[None], frozen=True, kw_only=True, tag="RecordEvent"):
    """Add an audit entry for an event that changes nothing, such as a sign-in or a download."""

    action: str
    subject: str
    job_id: str = ""
    detail: str = ""

    def apply(self, state: ClusterState) -> Outcome[None]:
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(self.action, self.subject, self.detail, self.job_id)


def audit_entry(
    state: ClusterState, index: int, command: Command, outcome: Outcome
) -> AuditEntry | None:
    """Return the audit entry for a just-applied command, or None for an internal command."""
    text = command.audit(state, outcome)
    return None if text is None else _entry(index, command, outcome, text)


def audit_entries(
    state: ClusterState, index: int, command: Command, outcome: Outcome
) -> list[AuditEntry]:
    """Return the command's own entry, if it has one, and an entry for each of its steps."""
    own = audit_entry(state, index, command, outcome)
    entries = [own] if own else []
    for number, step in enumerate(outcome.steps, 1):
        entries.append(replace(_entry(index, command, outcome, step.audit), step=number))
    return entries


def _entry(index: int, command: Command, outcome: Outcome, text: AuditText) -> AuditEntry:
    names_node = command.admin_token_of and command.by == ADMIN_TOKEN_ACTOR
    token = f"admin token of {command.admin_token_of}" if names_node else ""
    detail = "; ".join(filter(None, (token, text.detail)))
    return AuditEntry(
        index=index,
        at=command.at,
        by=text.by or command.by,
        address=command.address,
        action=text.action,
        subject=text.subject,
        job_id=text.job_id,
        detail=shorten(detail, _DETAIL_MAX),
        outcome="" if outcome.refusal is None else _reason(outcome.refusal.message),
    )


def chained(state: ClusterState, entry: AuditEntry) -> AuditEntry:
    """Return the entry as it is stored, and make it the new head of the chain."""
    state.audit_head, entry = append(state.audit_head, entry)
    return entry


def _reason(message: str) -> str:
    """Return a rejection message that is the same on every Python version.

    The hash chain depends on this, and `repr` escapes the characters that its version's Unicode
    tables do not know.
    """
    message = _ESCAPED_CHARACTER.sub(lambda found: chr(int(found[1] or found[2], 16)), message)
    return shorten(message)


def job_audit(state: ClusterState, job_id: str, action: str, detail: str = "") -> AuditText:
    job = state.jobs.get(job_id)
    if job is None:
        kept = state.versions.get(job_id, ())
        job = kept[-1] if kept else None
    return AuditText(action, f"job:{job.name if job else job_id}", detail, job_id)


def run_audit(state: ClusterState, run_id: str, action: str) -> AuditText:
    run = state.run(run_id)
    detail = f"of job {run.job}" if run else ""
    return AuditText(action, f"run:{run_id}", detail, run.job_id if run else "")


def permissions_text(holder: Token | User) -> str:
    return "; ".join(grant.words() for grant in holder.grants) or f"role {holder.role}"


def labels_text(labels: dict[str, str]) -> str:
    return ", ".join(f"{name}={value}" for name, value in sorted(labels.items()))


def script_digest(script: str) -> str:
    return script_sha256(script)[:_DIGEST_CHARACTERS]


def code_text(spec: JobSpec) -> str:
    """Describe what a job runs."""
    if spec.heartbeat:
        return "heartbeat"
    has_script = not (spec.container.command or spec.runs_image_alone)
    parts = [f"script {script_digest(spec.script)}"] if has_script else []
    return "; ".join(
        [
            *parts,
            *(f"{name} {new}" for name, _, new in container_changes(Container(), spec.container)),
        ]
    )


def container_changes(before: Container, after: Container) -> list[tuple[str, str, str]]:
    """Return the name, old value and new value of each changed field."""
    old = _container_texts(before)
    new = _container_texts(after)
    return [
        ("container.user" if name == "user" else name, old[name], new[name])
        for name in old
        if getattr(before, name) != getattr(after, name)
    ]


def _container_texts(container: Container) -> dict[str, str]:
    return {
        "image": container.image or "(none)",
        "command": _arguments_digest(container.command),
        "volumes": shorten(", ".join(container.volumes)) or "(none)",
        "network": container.network,
        "pull": container.pull,
        "args": _arguments_digest(container.args),
        "use_entrypoint": "true" if container.use_entrypoint else "false",
        "user": container.user or "(none)",
        "network_name": container.network_name or "(none)",
        "shm_size": str(container.shm_size or "(none)"),
    }


def _arguments_digest(arguments: tuple[str, ...]) -> str:
    """Like a script, arguments may contain a password, so only their digest is recorded."""
    return script_digest("\0".join(arguments)) if arguments else "(none)"


def shorten(text: str, most: int = _TEXT_MAX) -> str:
    return text if len(text) <= most else text[: most - 1] + "…"
