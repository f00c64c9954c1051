# Replicated state: CONTRIBUTING.md says how to change it.
"""Commands about node identities: worker keys, labels, reservations and the live process."""

from croncord.domain.model import Label, Name
from croncord.domain.workers import WorkerKey
from croncord.state.command import Command


class IssueWorkerKey(Command, frozen=True, kw_only=True, tag="IssueWorkerKey"):
    """Store a worker's next key, unless it has one already. The value is its next key."""

    needs_level = 4

    name: Name
    key: WorkerKey
    replaces: str = ""
    """Id of the current key; empty for a node that has the cluster secret instead."""


class ConfirmWorkerKey(Command, frozen=True, kw_only=True, tag="ConfirmWorkerKey"):
    """The worker has used its next key, so its previous credential is no longer accepted."""

    needs_level = 4

    name: Name
    key: str


class ReportRetiredKey(Command, frozen=True, kw_only=True, tag="ReportRetiredKey"):
    """Record in the audit log that a retired key was used, and forget that key."""

    needs_level = 4

    name: Name
    key: str


class NoteClusterSecret(Command, frozen=True, kw_only=True, tag="NoteClusterSecret"):
    """Record that a worker with a key has also proved the cluster secret with that key id."""

    needs_level = 4

    name: Name
    key_id: str


class RequireWorkerKeys(Command, frozen=True, kw_only=True, tag="RequireWorkerKeys"):
    """Stop accepting the cluster secret from workers, or accept it again."""

    needs_level = 4

    is_required: bool


class AcceptLabels(Command, frozen=True, kw_only=True, tag="AcceptLabels"):
    """Give a worker the labels that it has requested, if they are still these."""

    needs_level = 4

    name: Name
    labels: dict[Label, Label]


class ReserveNode(Command, frozen=True, kw_only=True, tag="ReserveNode"):
    """Reserve a node for jobs with one of these tags; no tags end the reservation."""

    needs_level = 4

    name: Name
    only_for: tuple[Label, ...]


class TakeIdentity(Command, frozen=True, kw_only=True, tag="TakeIdentity"):
    """Make a process the only one that may start runs under a node's name."""

    needs_level = 4

    name: Name
    instance: str


WorkerCommand = (
    IssueWorkerKey
    | ConfirmWorkerKey
    | ReportRetiredKey
    | NoteClusterSecret
    | RequireWorkerKeys
    | AcceptLabels
    | ReserveNode
    | TakeIdentity
)
