"""The result and the log of a service's run. `tests/rollout` runs the program under systemd."""

import pytest

from croncord.node.host.systemd_service import Journal, outcome_of
from croncord.protocol.systemd_units import NOTHING_TO_DO, UnitState

BEFORE = {"Type": "oneshot", "InvocationID": "old", "ExecMainStartTimestampMonotonic": "1"}
RAN = {"InvocationID": "new", "ExecMainStartTimestampMonotonic": "2", "Result": "success"}
FAILED = RAN | {"Result": "exit-code", "ExecMainCode": "1", "ExecMainStatus": "7"}
UNMET = {"ConditionResult": "no", "ConditionTimestamp": "Mon 2026-03-02 12:00:00 UTC"}


@pytest.mark.parametrize(
    ("after", "error", "has_stop", "expected"),
    [
        (RAN | {"ExecMainStatus": "7"}, "", False, 0),
        (RAN, "Warning! D-Bus connection terminated.", False, 0),
        (RAN, "", True, 0),
        (RAN, "Job for a.service canceled.", False, 143),
        (RAN | {"Type": "simple"}, "", True, 143),
        ({"Type": "simple", "Result": "success"}, "", False, 143),
        (FAILED, "failed", False, 7),
        (FAILED | {"ExecMainStatus": str(NOTHING_TO_DO)}, "failed", False, 1),
        (FAILED | {"ExecMainStartTimestampMonotonic": "1"}, "failed", False, 1),
        (FAILED | {"ExecMainCode": "2", "ExecMainStatus": "9"}, "failed", False, 137),
        ({"Result": "success"}, "A dependency job failed.", False, 1),
        (UNMET, "A dependency job failed.", False, 1),
        (UNMET | {"Result": "exit-code"}, "", False, NOTHING_TO_DO),
    ],
)
def test_the_exit_code_describes_this_start_and_no_earlier_one(after, error, has_stop, expected):
    states = UnitState(BEFORE), UnitState(BEFORE | after)
    assert outcome_of(*states, error, has_stop=has_stop).code == expected


def test_a_line_without_a_unit_is_attributed_by_its_stream_or_user(capsysbinary):
    journal = Journal(UnitState({"Id": "a.service", "User": "34"}))
    entries = [
        {"MESSAGE": "own", "_STREAM_ID": "1", "_SYSTEMD_UNIT": "a.service"},
        {"MESSAGE": [255, 0], "_STREAM_ID": "1"},
        {"MESSAGE": "other unit", "_STREAM_ID": "2", "_SYSTEMD_UNIT": "b.service"},
        {"MESSAGE": "other stream", "_STREAM_ID": "2", "_UID": "34"},
        {"MESSAGE": "other user", "_STREAM_ID": "3", "_UID": "35"},
        {"MESSAGE": "exited", "_STREAM_ID": "4", "_UID": "34"},
    ]
    for cursor, entry in enumerate(entries):
        for _ in range(2):
            journal.take(entry | {"__CURSOR": str(cursor)})
    assert capsysbinary.readouterr().out == b"own\n\xff\0\nexited\n"
