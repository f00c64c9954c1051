"""Who waits for the simulated Raft: a proposal, a question."""

import asyncio
import hashlib
from collections.abc import Iterator

from croncord.state.commands import decode_command, encode_command
from croncord.state.envelope import REQUEST_ID_BYTES, unwrap, wrap
from croncord.state.port import FollowUpPlanner
from croncord.state.runs.manual import TriggerRun


class Proposal:
    def __init__(self, entry: bytes, outcome: asyncio.Future, term: int) -> None:
        self.entry = entry
        self.outcome = outcome
        self.term = term
        """If not 0, only the leader of this term may append it."""
        self.was_sent = False


def answer(future: asyncio.Future[int], index: int) -> None:
    if not future.done():
        future.set_result(index)


def sequel_of(entry: bytes, what_follows: FollowUpPlanner) -> Iterator[bytes]:
    """Yield the entries that a leader puts behind that one in the same breath."""
    own_id, body = unwrap(entry)
    command = decode_command(body)
    for following in what_follows(command) if isinstance(command, TriggerRun) else ():
        own_id = hashlib.blake2b(own_id, digest_size=REQUEST_ID_BYTES).digest()
        yield wrap(own_id, encode_command(following))
