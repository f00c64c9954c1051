# Replicated state: CONTRIBUTING.md says how to change it.
"""Secrets, and the re-encryption of all values that are encrypted with the cluster secret."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from croncord.domain.auth.credentials import Secret
from croncord.domain.model import Value, join_names
from croncord.domain.notifications.model import (
    CALENDAR_SEAL,
    CHANNEL_SEAL,
    HEARTBEAT_SEAL,
    SMTP_SEAL,
)
from croncord.domain.source_model import SOURCE_ACTOR
from croncord.domain.workers import WORKER_KEY_SEAL, seal_name
from croncord.state.cluster.reservations import unassign_refused
from croncord.state.command import AuditText, Command
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.tables.notify_tables import NOTIFY_KEY


class SealedValue(NamedTuple):
    """An encrypted value as it is stored in the replicated state."""

    name: str
    sealed: bytes
    key_id: str


def sealed_values(state: ClusterState) -> Iterator[SealedValue]:
    yield from (
        SealedValue(it.name, it.sealed, it.key_id)
        for it in state.secrets.values()
        if not it.reference
    )
    for channel in state.channels.values():
        if channel.sealed:
            yield SealedValue(f"{CHANNEL_SEAL}{channel.name}", channel.sealed, channel.key_id)
    for calendar in state.calendars.values():
        if (source := calendar.source) is not None:
            yield SealedValue(f"{CALENDAR_SEAL}{calendar.spec.name}", source.sealed, source.key_id)
    yield from (
        SealedValue(it.actor, it.credential.sealed, it.credential.key_id)
        for it in SOURCES.of(state).values()
        if it.credential is not None
    )
    rule = state.notify_rule
    for name, part in ((SMTP_SEAL, rule.smtp), (HEARTBEAT_SEAL, rule.heartbeat)):
        if part.sealed:
            yield SealedValue(name, part.sealed, part.key_id)
    for worker in state.workers.values():
        for key in worker.all_keys().values():
            yield SealedValue(seal_name(worker.name, key.id), key.sealed, key.key_id)


class Resealed(Value, frozen=True, kw_only=True):
    """A ciphertext before and after re-encryption.

    See `croncord.state.secrets` for the format of `name`.
    """

    name: str
    old: bytes
    new: bytes


class Reseal(Command[int], frozen=True, kw_only=True, tag="Reseal"):
    """Replace ciphertexts with re-encrypted ones, skipping values that have changed since."""

    key_id: str
    values: tuple[Resealed, ...]

    def apply(self, state: ClusterState) -> Outcome[int]:
        """Replace the ciphertexts that are unchanged since they were read; the value is the count."""
        held = {value.name: value.sealed for value in sealed_values(state)}
        wanted = [it for it in self.values if held.get(it.name) == it.old]
        for it in wanted:
            put_sealed(state, SealedValue(it.name, it.new, self.key_id))
        return Outcome(len(wanted))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("secret.reseal", "cluster", f"{len(self.values)} values")


def put_sealed(state: ClusterState, value: SealedValue) -> None:
    """Replace an existing value with its re-encrypted form."""
    name = value.name
    fields: dict[str, bytes | str] = {"sealed": value.sealed, "key_id": value.key_id}
    if name.startswith(CHANNEL_SEAL):
        channel = state.channels[name.removeprefix(CHANNEL_SEAL)]
        state.channels[channel.name] = msgspec.structs.replace(channel, **fields)
    elif name.startswith(CALENDAR_SEAL):
        calendar = state.calendars[name.removeprefix(CALENDAR_SEAL)]
        assert calendar.source is not None  # the ciphertext was found there
        source = msgspec.structs.replace(calendar.source, **fields)
        state.calendars[calendar.spec.name] = msgspec.structs.replace(calendar, source=source)
    elif name.startswith(SOURCE_ACTOR):
        old = SOURCES.of(state)[name.removeprefix(SOURCE_ACTOR)]
        assert old.credential is not None  # the ciphertext was found there
        credential = msgspec.structs.replace(old.credential, **fields)
        SOURCES.of(state)[old.name] = msgspec.structs.replace(old, credential=credential)
    elif name.startswith(WORKER_KEY_SEAL):
        worker = state.workers[name.removeprefix(WORKER_KEY_SEAL).rpartition(":")[0]]
        keys = {
            field: msgspec.structs.replace(key, **fields)
            for field, key in worker.all_keys().items()
            if seal_name(worker.name, key.id) == name
        }
        state.workers[worker.name] = msgspec.structs.replace(worker, **keys)
    elif name == SMTP_SEAL:
        rule = state.notify_rule
        smtp = msgspec.structs.replace(rule.smtp, **fields)
        state.notify_settings[NOTIFY_KEY] = msgspec.structs.replace(rule, smtp=smtp)
    elif name == HEARTBEAT_SEAL:
        rule = state.notify_rule
        beat = msgspec.structs.replace(rule.heartbeat, **fields)
        state.notify_settings[NOTIFY_KEY] = msgspec.structs.replace(rule, heartbeat=beat)
    else:
        state.secrets[name] = msgspec.structs.replace(state.secrets[name], **fields)


SECRETS_MAX = 1000


class PutSecret(Command[Secret], frozen=True, kw_only=True, tag="PutSecret"):
    """Create or replace a secret. It holds an encrypted value or a reference."""

    secret: Secret

    def apply(self, state: ClusterState) -> Outcome[Secret]:
        name = self.secret.name
        if name not in state.secrets and len(state.secrets) >= SECRETS_MAX:
            return refuse(
                "conflict", f"the limit of {SECRETS_MAX} secrets is reached; delete one first"
            )
        state.secrets[name] = self.secret
        if self.secret.reference:
            assigned = map(state.unclaimed_runs, state.nodes_with_runs())
            unassign_refused(state, [run for runs in assigned for run in runs])
        return Outcome(self.secret)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        source = f", from {self.secret.reference}" if self.secret.reference else ""
        return AuditText(
            "secret.put",
            f"secret:{self.secret.name}",
            f"for {', '.join(self.secret.tags) or 'all jobs'}{source}",
        )


class DeleteSecret(Command[Secret], frozen=True, kw_only=True, tag="DeleteSecret"):
    """Remove a secret. Rejected while a job uses it, unless forced."""

    name: str
    force: bool = False

    def apply(self, state: ClusterState) -> Outcome[Secret]:
        """Delete an unused secret. With `force`, also one in use, whose jobs then cannot start."""
        secret = state.secrets.get(self.name)
        if secret is None:
            return refuse("not_found", f"no secret is named {self.name!r}")
        users = [job.name for job in state.jobs.values() if self.name in job.spec.secrets]
        if users and not self.force:
            return refuse("conflict", f"the secret is used by {join_names(users)}")
        del state.secrets[self.name]
        return Outcome(secret)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("secret.delete", f"secret:{self.name}", "forced" if self.force else "")
