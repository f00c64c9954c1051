"""Join tokens, and the commands and settings that use them."""

import json
import shlex
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from itertools import count
from typing import Annotated, Final
from urllib.parse import urlsplit

import msgspec

from croncord.domain.fields import read_fields, write_fields
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.jobs.validation import name_errors
from croncord.domain.model import (
    JoinToken,
    Label,
    Name,
    Node,
    NodeRole,
    PositiveSeconds,
    Seconds,
    Value,
)
from croncord.errors import FieldError, Invalid, NotFound
from croncord.net.addresses import is_loopback, split_address
from croncord.operations import Json, Time, View
from croncord.protocol.join import Invitations, ca_fingerprint
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.admission import host_of, inviting
from croncord.service.schemas import Rows
from croncord.service.state_client import StateClient
from croncord.state.commands import PutJoinToken, RevokeJoinToken
from croncord.state.worker_orders import members_of

EXPIRES_SECONDS: Final = 3600
EXPIRES_SECONDS_MAX: Final = 7 * 86400
"""For a token that is not reusable."""
USES_MAX: Final = 100
URLS_SHOWN: Final = 3

Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=100)]


class NewJoinToken(Value, frozen=True, kw_only=True):
    """Request to create a join token, which lets new nodes join the cluster.

    `name` is a node name, or a pattern with one `*`; only a token with the exact name can replace an
    existing node. The nodes get `labels`, and run only jobs with one of the tags in `only_for`. A
    `reusable` token admits any number of workers, and can be valid for a year instead of 7 days. With
    `ephemeral_seconds`, a worker is removed when it shuts down or has been down for that long.
    `labels`, `reusable` and `ephemeral_seconds` imply the `worker` role.
    """

    expires_seconds: PositiveSeconds = EXPIRES_SECONDS
    uses: Annotated[int, msgspec.Meta(ge=1, le=USES_MAX)] = 1
    role: NodeRole = "auto"
    name: Name | None = None
    labels: Annotated[dict[Label, Label], msgspec.Meta(max_length=100)] = {}  # noqa: RUF012  # a struct
    only_for: Tags = ()
    reusable: bool = False
    ephemeral_seconds: Seconds = 0

    @property
    def is_for_workers(self) -> bool:
        """Whether it sets something that applies only to workers."""
        return bool(self.labels or self.reusable or self.ephemeral_seconds)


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


class JoinTokenAnswer(JoinTokenView, frozen=True, kw_only=True):
    """A new join token, which is shown only once.

    `join_command` sets up the new host as a systemd service; it is empty if the members listen on
    loopback only. `command` runs the new node in the foreground instead, and `settings` is the
    equivalent configuration file. `pins_ca` is true in a cluster with automatic TLS, where the token
    contains the fingerprint of the CA. `uses` is the number of nodes that can join, unless the token
    is reusable.
    """

    token: str
    uses: int
    pins_ca: bool
    join_command: str
    command: str
    settings: str
    """Empty if the members listen on loopback only."""


def token_view(token: JoinToken) -> JoinTokenView:
    return JoinTokenView(
        id=token.id,
        role=token.role,
        name=token.name or None,
        labels=token.labels,
        only_for=token.only_for,
        reusable=token.is_reusable,
        ephemeral_seconds=token.ephemeral_seconds,
        uses_left=None if token.is_reusable else token.uses_left,
        used_by=[use.name for use in token.uses],
        created_by=token.created_by,
        created_at=iso_utc(token.created_at),
        expires_at=iso_utc(token.expires_at),
    )


class JoinTokenService:
    """Manages join tokens."""

    def __init__(
        self,
        state_client: StateClient,
        name: str,
        invitations: Invitations | None,
        authority: Callable[[], str],
        *,
        tls_auto: bool,
    ) -> None:
        """`invitations` is None on a node without a cluster secret. `authority` returns the CA."""
        self._state_client = state_client
        self._name = name
        self._invitations = invitations
        self._authority = authority
        self._tls_auto = tls_auto

    async def create(self, caller: Caller, fields: Json) -> Json:
        """Create a join token. Only this response contains its value. Raises Invalid."""
        caller.require("admin")
        wanted = read_fields(NewJoinToken, fields)
        if errors := list(_errors(wanted)):
            raise Invalid(errors)
        drawn = inviting(self._invitations).make()

        def command(at: datetime) -> PutJoinToken:
            token = JoinToken(
                id=drawn.id,
                key=drawn.key,
                role="worker" if wanted.is_for_workers else wanted.role,
                uses_left=wanted.uses,
                is_reusable=wanted.reusable,
                name=wanted.name or "",
                labels=wanted.labels,
                only_for=tuple(dict.fromkeys(wanted.only_for)),
                ephemeral_seconds=wanted.ephemeral_seconds,
                expires_at=at + timedelta(seconds=wanted.expires_seconds),
                created_at=at,
                created_by=caller.name,
            )
            return PutJoinToken(at=at, by=caller.name, token=token)

        token: JoinToken = await self._state_client.propose(command, draws_secret=True)
        pins_ca = self._tls_auto and bool(self._authority())
        value = f"{drawn.token}.{ca_fingerprint(self._authority())}" if pins_ca else drawn.token
        created = JoinTokenAnswer(
            **msgspec.structs.asdict(token_view(token)),
            token=value,
            pins_ca=pins_ca,
            uses=token.uses_left,
            join_command=self._join_command(value, token),
            command=self._command(value, token),
            settings=self._settings(value, token),
        )
        answer: Json = write_fields(created)
        return answer

    async def unexpired(self, caller: Caller) -> Rows:
        """Return the tokens that have not expired, newest first."""
        caller.require("admin")
        state, now = await self._state_client.read(), self._state_client.now()
        tokens = [token for token in state.join_tokens.values() if token.expires_at > now]
        tokens.sort(key=lambda token: (token.created_at, token.id), reverse=True)
        rows: Rows = write_fields([token_view(token) for token in tokens])
        return rows

    async def revoke(self, caller: Caller, token_id: str) -> None:
        """Delete a token. The nodes that it admitted stay. Raises NotFound."""
        caller.require("admin")
        if token_id not in (await self._state_client.read()).join_tokens:
            # The id is not repeated: it could be a whole token that was pasted by mistake.
            raise NotFound(
                "no such join token", hint="List their IDs with `croncord cluster join-tokens`."
            )
        await self._state_client.propose(
            lambda at: RevokeJoinToken(at=at, by=caller.name, token_id=token_id)
        )

    def _join_command(self, value: str, token: JoinToken) -> str:
        if self._is_on_one_machine():
            return ""
        words = ["croncord", "join", *self._urls(), "--token", value]
        if self._needs_certificate(token):
            words += ["--tls-cert", "cert.pem", "--tls-key", "key.pem"]
        if token.role != "auto":
            words += ["--role", token.role]
        if name := _exact_name(token):
            words += ["--name", name]
        return shlex.join(words)

    def _command(self, value: str, token: JoinToken) -> str:
        words = ["croncord", "serve"]
        for url in self._urls():
            words += ["--join", url]
        if self._needs_certificate(token):
            words += ["--tls-cert", "cert.pem", "--tls-key", "key.pem"]
        if token.role == "worker":
            words += ["--role", "worker"]
        elif self._tls_auto:
            words.append("--tls-auto")
        if self._is_on_one_machine():
            words += self._options_beside_members(token)
        elif name := _exact_name(token):
            words += ["--name", name]
        return f"CRONCORD_JOIN_TOKEN={value} {shlex.join(words)}"

    def _settings(self, value: str, token: JoinToken) -> str:
        if self._is_on_one_machine():
            return ""
        lines = [f"join = {json.dumps(self._urls())}", f'join_token = "{value}"']
        if self._needs_certificate(token):
            lines += [f'tls_{name} = "/etc/croncord/{name}.pem"' for name in ("cert", "key")]
        if token.role == "worker":
            lines.append('role = "worker"')
        elif self._tls_auto:
            lines.append("tls_auto = true")
        if name := _exact_name(token):
            lines.append(f"name = {json.dumps(name, ensure_ascii=False)}")
        return "\n".join(lines)

    def _needs_certificate(self, token: JoinToken) -> bool:
        is_provided = (
            self._state_client.state.level >= 4 if token.role == "worker" else self._tls_auto
        )
        return bool(self._authority()) and not is_provided

    def _options_beside_members(self, token: JoinToken) -> list[str]:
        """Return a free name, data directory and ports for another node on the members' machine."""
        nodes = self._state_client.state.nodes
        names = ((token.name or "node-*").replace("*", str(n)) for n in count(len(nodes) + 1))
        name = _exact_name(token) or next(name for name in names if name not in nodes)
        options = ["--name", name, "--data-dir", name]
        if token.role == "worker":
            return options
        used = {split_address(node.raft, "raft")[1] for node in self._members()}
        used |= {urlsplit(node.http).port or 0 for node in self._members()}
        port = max(used) + 1
        return [*options, "--http", f"127.0.0.1:{port}", "--raft", f"127.0.0.1:{port + 1}"]

    def _urls(self) -> list[str]:
        """Return the URLs of some members, this one first."""
        members = sorted(
            self._members(), key=lambda node: (node.name != self._name, not node.up, node.name)
        )
        return [node.http for node in members[:URLS_SHOWN]]

    def _is_on_one_machine(self) -> bool:
        return any(is_loopback(host_of("raft", node.raft)) for node in self._members())

    def _members(self) -> list[Node]:
        state = self._state_client.state
        return [state.nodes[name] for name in members_of(state)]


def _exact_name(token: JoinToken) -> str:
    return "" if "*" in token.name else token.name


def _errors(wanted: NewJoinToken) -> Iterator[FieldError]:
    if wanted.name is not None:
        yield from name_errors(wanted.name)
        if wanted.name.count("*") > 1:
            yield FieldError("name", "must be a node name, or a pattern with one `*`")
    if wanted.is_for_workers and wanted.role not in ("auto", "worker"):
        yield FieldError(
            "role",
            f"must be worker, not {wanted.role}, for a token that is reusable, is ephemeral or "
            "assigns labels",
        )
    if wanted.reusable and wanted.uses != 1:
        yield FieldError("uses", "cannot be set for a reusable token, which has no limit")
    if not wanted.reusable and wanted.expires_seconds > EXPIRES_SECONDS_MAX:
        yield FieldError(
            "expires_seconds",
            f"must be at most {EXPIRES_SECONDS_MAX} (7 days), unless the token is reusable",
        )
