"""Admission with the token of `worker_token_file`."""

import pytest
from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL
from croncord.errors import ConfigError, Conflict, Forbidden, Unauthenticated
from croncord.operations import Input
from croncord.operations.join_tokens import JoinTokenRef
from croncord.operations.nodes import NodeRemoval
from croncord.protocol.join import WORKER_TOKEN_ID, JoinRequest
from croncord.raft import invitation
from croncord.raft.invitation import JoinCall
from croncord.service.cluster.membership import MembershipService
from croncord.service.cluster.worker_token import without_reserved_labels
from tests.support.backend.services import ADMIN
from tests.support.backend.workers import introduce, join
from tests.support.builders import node

TOKEN = "kD3vX0qLr8TzA1mYc7NwB5hJe2UoP9sG"


@pytest.fixture(autouse=True)
def _with_token(backend):
    backend.worker_token = TOKEN


async def admit(backend, name="w1", token=TOKEN, role="worker"):
    request = JoinRequest(name=name, http="", raft="", role=role, level=LEVEL, tls_auto=True)
    call = JoinCall(request, now_ms=0, token=token)
    assert token.encode() not in call.body
    return call.read(await backend.services.admission.admit(call.body))


def change(backend, name, **fields):
    nodes = backend.replica.state.nodes
    nodes[name] = replace(nodes[name], **fields)


async def test_each_worker_gets_only_a_key_of_its_own(backend):
    answers = [await admit(backend, name) for name in ("w1", "w2")]
    assert {(it.role, it.secret, it.ca_with_key, it.is_ephemeral) for it in answers} == {
        ("worker", b"", "", True)
    }
    assert answers[0].worker_key.key != answers[1].worker_key.key
    (listed,) = (await backend.services.join_tokens.unexpired(ADMIN, Input())).items
    assert (listed.id, listed.used_by) == (WORKER_TOKEN_ID, ["w1", "w2"])


async def test_a_name_that_a_recovery_has_yet_to_remove_is_admitted_only_afterwards(
    backend, monkeypatch
):
    abandoned = ["w1"]
    monkeypatch.setattr(backend.services.admission, "_abandoned", abandoned.copy)
    with pytest.raises(Conflict, match="w1 is still being removed"):
        await admit(backend)
    abandoned.clear()
    await admit(backend)


async def test_token_admits_no_member(backend, monkeypatch):
    with pytest.raises(ConfigError) as raised:
        await admit(backend, role="auto")
    assert "--role worker" in raised.value.hint
    key = invitation._worker_token_key(TOKEN)
    monkeypatch.setattr(invitation, "_read_token", lambda _: (WORKER_TOKEN_ID, key))
    with pytest.raises(Forbidden, match="only valid for the worker role"):
        await admit(backend, role="voter")


async def test_changed_or_removed_token_applies_to_the_next_request(backend):
    await admit(backend)
    backend.worker_token = TOKEN[::-1]
    with pytest.raises(Unauthenticated, match="differs"):
        await admit(backend, "w2")
    await admit(backend, "w1", TOKEN[::-1])
    backend.worker_token = ""
    with pytest.raises(Unauthenticated, match="no usable worker_token_file"):
        await admit(backend, "w2", TOKEN[::-1])


async def test_token_replaces_only_its_own_unreserved_workers_that_are_down(backend):
    await join(backend, "permanent")
    await join(backend, "of-other-token", ephemeral_seconds=60)
    for name in ("own", "reserved"):
        await admit(backend, name)
        await introduce(backend, name)
    others = ("n2", "permanent", "of-other-token")
    for name in (*others, "own"):
        with pytest.raises(Conflict, match="is running"):
            await admit(backend, name)
        change(backend, name, up=False)
    for name in others:
        with pytest.raises(Forbidden, match="exists"):
            await admit(backend, name)
    change(backend, "reserved", up=False, only_for=("pay",))
    with pytest.raises(Conflict, match="is reserved"):
        await admit(backend, "reserved")
    assert (await admit(backend, "own")).worker_key


async def test_revocation_is_refused_while_it_would_have_no_effect(backend):
    await admit(backend)
    services, ref = backend.services, JoinTokenRef(id=WORKER_TOKEN_ID)
    with pytest.raises(Conflict, match="cannot be revoked"):
        await services.join_tokens.revoke(ADMIN, ref)
    with pytest.raises(Conflict, match="cannot be revoked"):
        await services.get(MembershipService).remove(
            ADMIN, NodeRemoval(name="w1", revoke_token=True)
        )
    backend.worker_token = ""
    await services.join_tokens.revoke(ADMIN, ref)
    assert not backend.replica.state.join_tokens


@pytest.mark.parametrize(
    ("claimed", "granted"),
    [
        ({"team": "pay", "pool": "a"}, {"pool": "a"}),
        ({" team": "pay "}, {}),
        ({"os": "linux"}, {"os": "linux"}),
        ({"team": "shop"}, {"team": "shop"}),
    ],
)
async def test_labels_that_only_reserved_nodes_have_are_withheld(backend, claimed, granted):
    change(backend, "n1", labels={"os": "linux"})
    change(backend, "n2", labels={"os": "linux", "team": "pay"}, only_for=("pay",))
    await admit(backend)
    reported = node("w1", role="worker", labels=claimed)
    assert without_reserved_labels(backend.replica.state, reported).labels == granted
