"""API operations for join tokens."""

from typing import Annotated, Final

import msgspec

from croncord.domain.model import Label, Name, PositiveSeconds, Seconds, Value
from croncord.domain.node_model import NodeRole
from croncord.operations import NO_CONTENT, Input, Operation, Time, View

EXPIRES_SECONDS: Final = 3600
USES_MAX: Final = 100
_ROLE_NAMES: Final = {
    "auto": "a member",
    "voter": "a voter",
    "observer": "an observer",
    "worker": "a worker",
}

Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=100)]


class NewJoinToken(Value, frozen=True, kw_only=True):
    """Request to create a join token, which lets new nodes join the cluster.

    `name` is a node name, or a pattern with one `*`; only a token with the exact name can replace an
    existing node. If a listed or removed node has had that name, `labels` and `only_for` default to its
    own. With `keeps_role` true, its role replaces `auto`; with false, the commands insist on `auto`.
    The nodes get `labels`, and run only jobs with one of the tags in `only_for`. A
    `reusable` token admits any number of workers, and can be valid for a year instead of 7 days. With
    `ephemeral_seconds`, a worker is removed when it shuts down or has been down for that long.
    `labels`, `reusable` and `ephemeral_seconds` imply the `worker` role.
    """

    expires_seconds: PositiveSeconds = EXPIRES_SECONDS
    uses: Annotated[int, msgspec.Meta(ge=1, le=USES_MAX)] = 1
    role: NodeRole = "auto"
    name: Name | None = None
    keeps_role: bool | None = None
    labels: Annotated[dict[Label, Label], msgspec.Meta(max_length=100)] = {}  # noqa: RUF012  # a struct
    only_for: Tags = ()
    reusable: bool = False
    ephemeral_seconds: Seconds = 0

    @property
    def is_for_workers(self) -> bool:
        """Whether it sets something that applies only to workers."""
        return bool(self.labels) or self.is_for_pool

    @property
    def is_for_pool(self) -> bool:
        """Whether it is for interchangeable workers, which replace no particular node."""
        return self.reusable or self.ephemeral_seconds > 0


class JoinTokenCreation(Input, frozen=True, kw_only=True):
    body: NewJoinToken = NewJoinToken()


class JoinTokenRef(Input, frozen=True, kw_only=True):
    id: str


class JoinTokenView(View, frozen=True, kw_only=True):
    """A join token that has not expired, without its value.

    `uses_left` is null for a reusable token. `used_by` names the last 100 nodes that it admitted.
    """

    id: str
    role: NodeRole
    name: str | None
    labels: dict[str, str]
    only_for: tuple[str, ...]
    reusable: bool
    ephemeral_seconds: int
    uses_left: int | None
    used_by: list[str]
    created_by: str
    created_at: Time
    expires_at: Time


class ReplacedNodeView(View, frozen=True, kw_only=True):
    """The node that last had a join token's name. `service_user` is null if it is unknown."""

    role: NodeRole
    service_user: str | None
    is_up: bool

    def summary(self, token: JoinTokenView) -> str:
        """Say what the new node keeps of this one."""
        before, after = (_ROLE_NAMES[it] for it in (self.role, token.role))
        user = f"the user {self.service_user}" if self.service_user else "an unknown user"
        text = f"The token replaces {token.name}, {before} that ran as {user}."
        if (self.role == "worker") != (token.role == "worker"):
            text += f" It returns as {after}."
        if not self.service_user:
            text += " If that was root, add --run-as root to `croncord join`."
        if not (self.service_user or token.only_for or token.labels):  # all are recorded together
            text += (
                " If it had a reservation or assigned labels, pass --only-for or --label to "
                "`croncord cluster join-token`."
            )
        return text


class JoinTokenAnswer(JoinTokenView, frozen=True, kw_only=True):
    """A new join token, which is shown only once.

    `join_command` sets up the new host as a systemd service; it is empty if the members listen on
    loopback only. `command` runs the new node in the foreground instead, and `settings` is the
    equivalent configuration file. `pins_ca` is true in a cluster with automatic TLS, where the token
    contains the fingerprint of the CA. `uses` is the number of nodes that can join, unless the token
    is reusable. `replaces` is the listed or removed node with the token's name.
    """

    token: str
    uses: int
    pins_ca: bool
    join_command: str
    command: str
    settings: str
    """Empty if the members listen on loopback only."""
    replaces: ReplacedNodeView | None = None


class JoinTokenList(View, frozen=True, kw_only=True):
    """The join tokens that have not expired, newest first."""

    items: list[JoinTokenView]


CREATE_JOIN_TOKEN = Operation(
    "POST /api/v1/cluster/join-token",
    JoinTokenCreation,
    JoinTokenAnswer,
    "Create a join token for adding nodes. The token is returned only in this response",
    role="admin",
    status=201,
)
LIST_JOIN_TOKENS = Operation(
    "GET /api/v1/cluster/join-tokens",
    Input,
    JoinTokenList,
    "List the join tokens that have not expired",
    role="admin",
)
REVOKE_JOIN_TOKEN = Operation(
    "DELETE /api/v1/cluster/join-tokens/{id}",
    JoinTokenRef,
    NO_CONTENT,
    "Revoke a join token. The nodes that it admitted stay in the cluster",
    role="admin",
    status=204,
)
