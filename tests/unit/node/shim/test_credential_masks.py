"""Credentials among the host's variables are masked in logs, and change nothing else."""

import json

import pytest

from croncord.node.shim.credential_masks import host_credentials, log_mask
from croncord.node.shim.output_record import OutputRecorder
from croncord.protocol.log_frames import STDOUT
from croncord.text.script_outputs import IN_ITEMS, PASSES_CREDENTIAL

HOST = {
    "PGPASSWORD": "backup",
    "API_TOKEN": "Zq7hunter2Wx",
    "DATABASE_URL": "postgres://app:Xy9%40secret1@db/app",
    "APT_KEY_DONT_WARN_ON_DANGEROUS_USAGE": "1",
}
PRINTED = b"backup backups pg_backup /var/backup -pbackup\nbackup.tar 1 Xy9@secret1 backup.\nbackup"
STORED = b"*** backups pg_backup /var/backup -p***\nbackup.tar 1 *** ***.\n***"


def record_of(printed, secrets=()):
    of_host = host_credentials(HOST)
    recorder, mask = OutputRecorder(secrets, {}, of_host), log_mask(secrets, of_host)
    recorder.feed_raw(STDOUT, printed)
    recorder.feed_masked(STDOUT, mask.feed(printed) + mask.end())
    return recorder.record(is_log_complete=True)


@pytest.mark.parametrize("size", [1, 2, 3, 5, 7, 11, 1000])
def test_log_is_the_same_however_it_is_split(size):
    mask = log_mask([], host_credentials(HOST))
    pieces = [mask.feed(PRINTED[at : at + size]) for at in range(0, len(PRINTED), size)]
    assert b"".join(pieces) + mask.end() == STORED


def test_only_a_possible_credential_is_held_back():
    mask = log_mask([], host_credentials(HOST))
    assert [mask.feed(b"50% done"), mask.feed(b" backup\n")] == [b"50% done", b" ***\n"]


@pytest.mark.parametrize("secrets", [(), ("declared-1",)])
def test_outputs_and_items_keep_their_values(secrets):
    record = record_of(
        b"::output backup=12\n::output db=backup\n::item part-1\n::item backup\n"
        b"::warning bad Zq7hunter2Wx\n::output Zq7hunter2Wx",
        secrets,
    )
    assert record["outputs"] == {"backup": "12", "db": "***"}
    assert json.loads(record["unmasked"]["db"]) == {
        "values": {"db": "backup"},
        "secrets": [],
        "credentials": [["backup", "as_word"]],
    }
    assert (record["items"], record["items_error"]) == (["part-1", "backup"], "")
    assert (record["warnings"], [*record["rejected"]]) == (("bad ***",), ["***"])


@pytest.mark.parametrize("line", [b"::item db:Zq7hunter2Wx", b"::output db=Zq7hunter2Wx"])
def test_passing_on_a_credential_causes_a_warning(line):
    record = record_of(line, ())
    assert record["warnings"] == (PASSES_CREDENTIAL,)
    assert (record["rejected"], record["items_error"]) == ({}, "")


def test_declared_secret_still_voids_the_items():
    record = record_of(b"::output a=declared-1\n::item declared-1", ["declared-1"])
    assert record["items_error"] == "an item contains a secret"
    assert json.loads(record["unmasked"]["a"])["secrets"] == ["declared-1"]


def test_credentials_in_items_and_encoded_outputs_are_recorded_for_the_next_step():
    unmasked = record_of(b"::item db:Zq7hunter2Wx\n::output key=WnE3aHVudGVyMld4")["unmasked"]
    assert json.loads(unmasked[IN_ITEMS])["credentials"] == [["Zq7hunter2Wx", "anywhere"]]
    assert ["WnE3aHVudGVyMld4", "anywhere"] in json.loads(unmasked["key"])["credentials"]
