"""API operations for secrets. Values are write-only."""

from collections import Counter
from typing import Annotated, Literal

import msgspec

from croncord.domain.auth.credentials import Tags
from croncord.domain.model import Value, join_names
from croncord.operations import NO_CONTENT, Input, Json, Operation, Time, View

CHARACTERS_MAX = 32_768


class SecretBody(Value, frozen=True, kw_only=True):
    """Request to set a secret.

    Give either `value`, which the cluster stores encrypted, or `from`, a reference to an external
    secret: `vault:PATH#KEY` or `command:NAME:ARGUMENT`. Each replaces the other.

    `tags` restricts the secret to jobs with one of those tags, and `all_jobs` removes that
    restriction. If you omit both, an existing secret keeps its tags, and a new secret is available
    to all jobs.
    """

    value: Annotated[str, msgspec.Meta(max_length=CHARACTERS_MAX)] | None = None
    reference: str | None = msgspec.field(name="from", default=None)
    tags: Tags = ()
    """Restricts the secret to jobs with one of these tags. If empty, existing tags are kept."""
    all_jobs: bool = False


class SecretRef(Input, frozen=True, kw_only=True):
    secret: Annotated[str, msgspec.Meta(title="NAME", description="secret name")]


class SecretDefinition(SecretRef, frozen=True, kw_only=True):
    body: Json


class SecretDeletion(SecretRef, frozen=True, kw_only=True):
    force: bool = False
    """Delete it even if jobs use it. Their runs then fail to start."""


class SecretView(View, frozen=True, kw_only=True, omit_defaults=True):
    """A secret's metadata. The API never returns the value.

    An external secret has a `source`. Its reference, `from`, is returned only to admins. For such a
    secret, `is_readable` means only that some node is configured for its store; if none is, `warning`
    names the missing setting. When you set a secret, it also names the jobs that lack such nodes.
    """

    name: str
    tags: list[str]
    """Only the tags whose jobs the caller can see."""
    jobs: list[str]
    """Names of the jobs that use the secret."""
    is_readable: bool
    """Whether this node has the key to decrypt it. If not, the secret must be set again."""
    updated_at: Time
    updated_by: str
    source: Literal["stored", "vault", "command"] = "stored"
    reference: str = msgspec.field(name="from", default="")
    warning: str = ""


class SecretList(View, frozen=True, kw_only=True):
    """Secrets, sorted by name, without their values."""

    items: list[SecretView]


class SecretCheckBody(Value, frozen=True, kw_only=True):
    """Request to check a secret on one `node`, or by default on all nodes that could use it."""

    node: str = ""


class SecretCheck(SecretRef, frozen=True, kw_only=True):
    body: SecretCheckBody = SecretCheckBody()


class NodeSecretCheck(View, frozen=True, kw_only=True):
    """One node's result.

    `unknown` means that the node is down or did not respond. A node is not asked if it lacks the
    store's setting (`not_configured`) or runs no jobs that may use the secret (`not_allowed`).
    """

    node: str
    status: Literal["ok", "failed", "unknown", "not_configured", "not_allowed"]
    detail: str


class SecretCheckReport(View, frozen=True, kw_only=True):
    """Results of a check, failures first.

    `ok` is true if at least one node is `ok`, all others are `ok` or `not_configured`, and there are
    no `blocked_jobs`: jobs that use the secret and have no eligible node.
    """

    secret: str
    ok: bool
    nodes: list[NodeSecretCheck]
    blocked_jobs: list[str]

    @property
    def summary(self) -> str:
        counts = Counter(it.status.replace("_", " ") for it in self.nodes)
        results = ", ".join(f"{count} {status}" for status, count in counts.items())
        results = results or "no node runs jobs that may use this secret"
        if self.blocked_jobs:
            results += f". No node is eligible for these jobs: {join_names(self.blocked_jobs)}"
        return f"Check {'passed' if self.ok else 'failed'}: {results}."


class ResealReport(View, frozen=True, kw_only=True):
    """Result of re-encrypting the stored secrets, channel and calendar URLs, and passwords.

    `resealed` counts the re-encrypted values, and `current` counts those that already used the
    current cluster secret. `unreadable` lists values that could not be decrypted and must be set
    again. The keys of workers are reported separately: `resealed_worker_keys` counts the re-encrypted
    ones, and `unreadable_workers` names the workers whose key could not be decrypted.
    """

    resealed: int
    current: int
    unreadable: list[str]
    resealed_worker_keys: int
    unreadable_workers: list[str]


LIST_SECRETS = Operation(
    "GET /api/v1/secrets", Input, SecretList, "List secrets, without their values", role="operator"
)
PUT_SECRET = Operation(
    "PUT /api/v1/secrets/{secret}",
    SecretDefinition,
    SecretView,
    "Create or replace a secret",
    role="admin",
    body_schema=SecretBody,
)
CHECK_SECRET = Operation(
    "POST /api/v1/secrets/{secret}/check",
    SecretCheck,
    SecretCheckReport,
    "Check that nodes can read a secret, without returning its value",
    role="admin",
    is_idempotent=True,
    work_seconds=60,
)
RESEAL_SECRETS = Operation(
    "POST /api/v1/secrets:reseal",
    Input,
    ResealReport,
    "Re-encrypt all stored secrets after a rotation of the cluster secret. The "
    "encryption key comes from this node's current cluster secret",
    role="admin",
)
DELETE_SECRET = Operation(
    "DELETE /api/v1/secrets/{secret}",
    SecretDeletion,
    NO_CONTENT,
    "Delete a secret. Fails if a job uses the secret, unless you set `force`",
    role="admin",
    status=204,
)
