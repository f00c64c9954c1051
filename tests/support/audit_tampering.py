"""Direct changes to the LMDB files of an audit log that no node has open."""

from contextlib import contextmanager

import lmdb
import msgspec
from msgspec.structs import replace

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.hash_chain import entry_hash
from croncord.domain.runs.record import milliseconds
from croncord.logs.output.keys import pack_number, with_check, without_check


@contextmanager
def stored_entries(directory):
    """Yield the entries as a list, oldest first; the list then replaces them, with valid checksums."""
    with lmdb.open(str(directory), max_dbs=4, map_size=2**30) as environment:
        table = environment.open_db(b"entry")
        with environment.begin(write=True, db=table) as transaction:
            values = transaction.cursor().iternext(keys=False)
            entries = [msgspec.msgpack.decode(without_check(it), type=AuditEntry) for it in values]
            yield entries
            transaction.drop(table, delete=False)
            for entry in entries:
                key = pack_number(milliseconds(entry.at)) + pack_number(entry.index)
                transaction.put(key, with_check(msgspec.msgpack.encode(entry)))


def rehashed(entry, **changes):
    """Return a changed entry that matches its own hash."""
    entry = replace(entry, **changes)
    return replace(entry, chain=replace(entry.chain, hash=entry_hash(entry, entry.chain)))
