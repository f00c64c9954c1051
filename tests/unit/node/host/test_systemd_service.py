"""The result and the log of a service's run. `tests/rollout` runs the program under systemd."""

import pytest

from croncord.node.host import systemd_service
from croncord.node.host.systemd_service import Journal, Retries, outcome_of
from croncord.protocol.systemd_units import NOTHING_TO_DO, UnitState
from croncord.text.error_line import LogLine, choose_error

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
        ({"Result": "success"}, "", False, 0),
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
            journal.take(entry | {"__CURSOR": str(cursor), "__MONOTONIC_TIMESTAMP": "1"})
    assert capsysbinary.readouterr().out == b"own\n\xff\0\nexited\n"


def own(message, second=1):
    return {
        "MESSAGE": message,
        "_SYSTEMD_UNIT": "a.service",
        "__MONOTONIC_TIMESTAMP": second * 10**6,
    }


def from_systemd(message, **fields):
    return {"MESSAGE": message, "_PID": "1", "PRIORITY": "4", **fields}


def take(*entries):
    journal = Journal(UnitState({"Id": "a.service"}))
    for cursor, entry in enumerate(entries):
        journal.take(entry | {"__CURSOR": str(cursor)})
    return journal


EXITED = from_systemd("a.service: Main process exited, code=exited, status=7/NOTRUNNING")
TIMED_OUT = from_systemd("a.service: start operation timed out. Terminating.")
LIMITED = from_systemd("a.service: Start request repeated too quickly.")
SUMMARIES = (
    from_systemd("a.service: Failed with result 'exit-code'.", UNIT_RESULT="exit-code"),
    from_systemd("Failed to start a.service.", JOB_RESULT="failed"),
)


@pytest.mark.parametrize(
    ("entries", "result", "error"),
    [
        ([own("The certificate has expired"), EXITED], "exit-code", "The certificate has expired"),
        ([own("quota reached"), EXITED, LIMITED], "exit-code", "quota reached"),
        ([own("could not connect"), TIMED_OUT], "timeout", "could not connect"),
        ([own("copying"), TIMED_OUT], "timeout", "ended with the result timeout, exit code 7"),
        ([EXITED], "exit-code", "failed with the result exit-code, exit code 7"),
        ([LIMITED], "exit-code", "Start request repeated too quickly."),
    ],
)
def test_the_services_own_lines_outrank_systemds(capsys, monkeypatch, entries, result, error):
    def carry_out(_):
        take(*entries, *SUMMARIES)
        after = UnitState(BEFORE | FAILED | {"Result": result})
        return outcome_of(UnitState(BEFORE), after, "failed", has_stop=False)

    monkeypatch.setattr(systemd_service._Run, "carry_out", carry_out)
    monkeypatch.setattr(systemd_service.signal, "pthread_sigmask", lambda *_: None)
    systemd_service.main("a.service")
    out, err = map(str.splitlines, capsys.readouterr())
    lines = [*map(LogLine, out), *(LogLine(it, is_stderr=True) for it in err)]
    assert choose_error(lines).endswith(error)


def test_systemds_reason_for_a_refused_start_outranks_that_of_systemctl():
    reason = "systemd: a.service: Start request repeated too quickly."
    summary = (
        "systemd: Job for a.service failed because the control process exited with error code."
    )
    assert choose_error([LogLine(it, is_stderr=True) for it in (reason, summary)]) == reason


def test_dropped_lines_are_a_warning_unless_they_belong_to_an_earlier_run(capsys):
    dropped = {"MESSAGE_ID": "a596d6fe7bfa4994828e72309e95d61e"}
    take(dropped | {"N_DROPPED": "7"}, own("first"), dropped | {"N_DROPPED": "8"})
    first, warning = capsys.readouterr().out.splitlines()
    assert (first, warning[:35]) == ("first", "::warning journald dropped 8 lines ")


@pytest.mark.parametrize(
    ("lines_by_second", "is_at_limit"),
    [
        ({1: 2500}, False),
        ({1: 12_501}, False),
        ({1: 7500, 30: 5000}, True),
        ({1: 7500, 32: 5000}, False),
        ({1: 3, 32: 37_500}, True),
    ],
)
def test_a_log_that_ends_exactly_at_a_rate_limit_is_recognized(lines_by_second, is_at_limit):
    lines = (own("line", second) for second, count in lines_by_second.items() for _ in range(count))
    assert take(*lines)._rate.is_at_limit == is_at_limit


WORKS = {"ActiveState": "activating", "SubState": "start", "Restart": "on-failure"}
WAITS = WORKS | {"SubState": "auto-restart", "Result": "exit-code"}


@pytest.mark.parametrize(
    "states",
    [
        [(0, number, it) for number in range(6) for it in (WORKS, WAITS)],
        [(0, number, WORKS) for number in range(7)],
        [(100, 0, WAITS), (159, 0, WAITS), (160, 0, WAITS)],
        [(0, 0, WAITS), (1, 1, WORKS), (500, 1, WORKS), (501, 1, WAITS)],
    ],
    ids=["restarts", "restarts without a delay", "long delay", "long attempt"],
)
def test_retries_are_exhausted_only_in_the_last_of_these_states(states):
    retries = Retries()
    for minute, attempt, state in states:
        assert not retries.are_exhausted
        retries.observe(UnitState(state | {"InvocationID": str(attempt)}), minute * 60)
    assert retries.are_exhausted


@pytest.mark.parametrize(
    ("state", "is_retried"),
    [
        (WAITS, True),
        (WORKS | {"NRestarts": "2"}, True),
        (WORKS | {"NRestarts": "0"}, False),
        ({"ActiveState": "failed", "NRestarts": "2"}, False),
        (WAITS | {"Restart": "always", "Result": "success", "NRestarts": "2"}, False),
    ],
)
def test_a_run_follows_an_active_service_only_after_a_failure(state, is_retried):
    assert UnitState(state).is_retried == is_retried
