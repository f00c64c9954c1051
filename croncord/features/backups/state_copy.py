"""The part that all backups have: a header, and the replicated state at one index.

It omits the session key, sign-in links, join tokens and request IDs. A restored cluster creates its
own.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from functools import partial
from typing import Final, NamedTuple

import msgspec

from croncord import __version__
from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.backup_format import Header
from croncord.state.image import encode_image
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState

FRAME_BYTES: Final = 256 * 1024


class StateCopy(NamedTuple):
    header: Header
    encode: Callable[[], Iterable[bytes]]
    """Returns the image of the state."""
    audit_head: ChainHead | None

    def frame_bodies(self) -> Iterator[bytes]:
        """Encode the state in parts of equal size: one job's versions can exceed a frame's limit."""
        waiting = bytearray()
        for part in self.encode():
            waiting += part
            while len(waiting) >= FRAME_BYTES:
                yield bytes(waiting[:FRAME_BYTES])
                del waiting[:FRAME_BYTES]
        if waiting:
            yield bytes(waiting)


def copy_for_backup(
    state: ClusterState,
    *,
    node: str,
    index: int,
    term: int,
    at: datetime,
    encrypted_ca: bytes,
    local: bool,
) -> StateCopy:
    """Copy the tables. Any thread can then encode the copy while the state changes."""
    header = Header(
        version=__version__,
        cluster_id=state.cluster_id,
        index=index,
        term=term,
        at=at,
        node=node,
        state_digest=state.digest(),
        jobs=len(state.jobs),
        users=len(state.users),
        tokens=len(state.tokens),
        secrets=len(state.secrets),
        calendars=len(state.calendars),
        open_runs=len(state.open_runs),
        nodes=tuple(sorted(state.nodes)),
        key_ids=tuple(sorted({it.key_id for it in state.secrets.values() if not it.reference})),
        encrypted_ca=encrypted_ca,
        local=local,
    )
    fields = msgspec.structs.replace(
        copy_state(state), session_key=b"", links={}, join_tokens={}, ended_sessions={}
    )
    return StateCopy(header, partial(encode_image, fields, []), state.audit_head)
