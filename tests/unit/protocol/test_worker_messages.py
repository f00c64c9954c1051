"""What goes over a worker's connection is what was sent, in the order in which it was."""

import pytest

from croncord.errors import Conflict, Malformed, NoLeader, Unauthenticated
from croncord.protocol.worker import (
    BODY_BYTES_MAX,
    CODE_BYTES,
    MessageSigner,
    error_of,
    failure_of,
    length_of,
)

SECRET = b"a secret of the whole cluster"
NONCES = {"worker_nonce": "w", "member_nonce": "m"}


def split(message):
    length = length_of(message[:4])
    assert len(message) == 4 + CODE_BYTES + length
    return message[4 : 4 + CODE_BYTES], message[4 + CODE_BYTES :]


def test_messages_are_taken_in_their_order():
    sender, receiver = (MessageSigner(SECRET, **NONCES, of="member") for _ in range(2))
    for body in (b"one", b"", b"three"):
        code, received = split(sender.wrap(body))
        receiver.check(code, received)
        assert received == body


@pytest.mark.parametrize(
    "other",
    [
        MessageSigner(SECRET, **NONCES, of="worker"),
        MessageSigner(b"another secret of the cluster", **NONCES, of="member"),
        MessageSigner(SECRET, worker_nonce="w", member_nonce="n", of="member"),
    ],
    ids=["sent back", "another secret", "another connection"],
)
def test_a_message_of_another_kind_is_refused(other):
    receiver = MessageSigner(SECRET, **NONCES, of="member")
    with pytest.raises(Unauthenticated):
        receiver.check(*split(other.wrap(b"an order")))


def test_a_message_that_is_changed_repeated_or_left_out_is_refused():
    sender = MessageSigner(SECRET, **NONCES, of="member")
    first, second = (split(sender.wrap(body)) for body in (b"one", b"two"))
    with pytest.raises(Unauthenticated):
        MessageSigner(SECRET, **NONCES, of="member").check(first[0], b"eno")
    with pytest.raises(Unauthenticated):
        MessageSigner(SECRET, **NONCES, of="member").check(*second)
    receiver = MessageSigner(SECRET, **NONCES, of="member")
    receiver.check(*first)
    with pytest.raises(Unauthenticated):
        receiver.check(*first)


def test_a_message_that_is_too_long_is_refused_before_it_is_read():
    assert length_of(BODY_BYTES_MAX.to_bytes(4)) == BODY_BYTES_MAX
    with pytest.raises(Malformed):
        length_of((BODY_BYTES_MAX + 1).to_bytes(4))


def test_an_error_arrives_as_what_it_was():
    error = error_of(failure_of(NoLeader("nobody leads", hint="Wait.")))
    assert (type(error), error.message, error.hint) == (NoLeader, "nobody leads", "Wait.")


def test_an_error_that_only_a_newer_member_knows_is_a_conflict():
    class Newer(Conflict):
        kind = "newer"

    assert type(error_of(failure_of(Newer("later")))) is Conflict
