"""The `__main__.py` of `croncord/upgrades/release_0_7.zip`. It imports release 0.7.0.

Reads the arguments of `OldLog.convert` from standard input, and prints `Converted`; see
`croncord/upgrades/old_log.py`.
"""

import sys
import traceback
from datetime import datetime

import msgspec

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.runs.record import Run
from croncord.state.apply import apply
from croncord.state.audit import audit_entries, chained
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.commands import decode_command
from croncord.state.envelope import unwrap
from croncord.state.image import decode_image, encode_image
from croncord.state.outcomes import encode_outcome
from croncord.state.requests import AppliedRequests
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState, Outcome

LEVEL = 7
Entries = list[tuple[int, bytes]]
Request = tuple[bytes, Entries, datetime | None, bool]


class ForceLevel(RaiseLevel, frozen=True, kw_only=True, tag="ForceLevel"):
    """Raise the level without asking the nodes, because only upgraded ones get this far."""

    def apply(self, state: ClusterState) -> Outcome:
        self._migrate(state)
        return Outcome(state.level)


def replay(
    state: ClusterState, requests: AppliedRequests, entries: Entries
) -> tuple[list[Run], list[AuditEntry]]:
    """Apply entries as the applier of 0.7.0 does. Return their run records and audit entries."""
    rows = []
    audited = []
    for index, entry in entries:
        request_id, body = unwrap(entry)
        if not requests.note(request_id):
            continue
        command = decode_command(body)
        outcome = apply(state, command)
        requests.remember(request_id, encode_outcome(outcome))
        rows += outcome.rows
        try:
            found = audit_entries(state, index, command, outcome)
        except Exception:  # noqa: BLE001 - the old nodes have left that entry out too
            traceback.print_exc()
            continue
        audited += [chained(state, it) for it in found]
    return rows, audited


def as_in_backup(state: ClusterState) -> tuple[int, str, bytes]:
    fields = msgspec.structs.replace(
        copy_state(state), session_key=b"", links={}, join_tokens={}, ended_sessions={}
    )
    return state.level, state.digest(), b"".join(encode_image(fields, []))


def main() -> None:
    request = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Request)
    image, entries, raise_at, with_original = request
    state, requests = decode_image([image]) if image else (ClusterState(), AppliedRequests())
    rows, audited = replay(state, requests, entries)
    original = as_in_backup(state) if with_original else None
    if raise_at is not None and state.level < LEVEL:
        # No audit entry: a restore could not store it, which would break the hash chain.
        rows += apply(state, ForceLevel(at=raise_at, term=state.term, level=LEVEL)).rows
    parts = encode_image(copy_state(state), requests.copy(), requests.copy_outcomes())
    result = state.level, b"".join(parts), rows, audited, original
    sys.stdout.buffer.write(msgspec.msgpack.encode(result))


if __name__ == "__main__":
    main()
