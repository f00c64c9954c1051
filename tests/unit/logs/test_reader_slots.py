"""A finished read does not occupy one of LMDB's limited reader slots."""

from croncord.logs.store import READERS_MAX, Store


def test_finished_reads_that_are_still_referenced_hold_no_reader_slots(tmp_path):
    store = Store(tmp_path / "store", ["table"])
    finished = []
    try:
        for _ in range(READERS_MAX + 1):
            with store.read() as reading:
                assert reading.count("table") == 0
                finished.append(reading)
    finally:
        store.close()
