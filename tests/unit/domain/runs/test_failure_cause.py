from datetime import UTC, datetime

import pytest

from croncord.domain.notifications import text as notification_text
from croncord.domain.notifications.model import Notification
from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run

NOON = datetime(2026, 12, 17, 12, tzinfo=UTC)


def cause(job, excerpt, **fields):
    times = dict.fromkeys(("nominal_time", "due_at", "decided_at"), NOON)
    names = dict.fromkeys(("id", "job", "job_id", "script_sha256"), job)
    fields = {"state": RunState.FAILED, "exit_code": 1} | times | names | fields
    return cause_of(Run(job_version=1, trigger=Trigger.SCHEDULE, excerpt=excerpt, **fields))


@pytest.mark.parametrize(
    ("text", "first", "second"),
    [
        ("{} ERROR no connection", "2026-12-17T01:02:03.456Z", "2026-12-18 23:00:00+01:00"),
        ("ERROR {} no connection", "2026-12-17 01:02:03,456", "2027-01-01 23:00:00,001"),
        ("{}: no connection", "Thu Dec 31 23:59:59 UTC 2026", "Fri Jan  1 00:00:01 CET 2027"),
        ("Failed to connect to db port 5432 after {} ms", "7", "31,045"),
        ("timed out after {}s", "3.5", "60"),
        (
            "request {} was denied",
            "123e4567-e89b-12d3-a456-426614174000",
            "f" * 8 + "-ffff" * 4 + "f" * 8,
        ),
        ("lock held by {}", "06hb3t1fsq8v2m4k9d0c7a1e", "deadbeef12"),
        ("denied, request id={}", "a1", "zz-9x"),
        ("cannot write /tmp/tmp.{}", "aBcDeF", "Zx81"),
        ("cannot write dump-{}.sql", "2026-12-17", "2026-12-18"),
        ("cannot write /var/{}_out.log", "billing", "crm-2"),
        ("/runs/{}: psql: command not found", "a/script: line 3", "b/script: line 12"),
        ("{}\nconnection refused\nJob failed, exiting", "reading invoices", "starting sync"),
        ("Error: ECONNREFUSED\n    at {} (main.js)\nNode.js v20.1.0", "bill", "sync"),
        ("{}disk full", "\x1b[31m", "10%\r"),
    ],
)
def test_variable_parts_do_not_change_the_cause(text, first, second):
    assert cause("billing", text.format(first)).id == cause("crm-2", text.format(second)).id


@pytest.mark.parametrize(
    ("text", "first", "second"),
    [
        ("curl: (22) The requested URL returned error: {}", "404", "503"),
        ("HTTP/1.1 {}", "401", "500"),
        ("upload failed: {}", "403", "502"),
        ("query failed: ORA-{}", "00942", "01017"),
        ("cannot connect to {}", "db1", "db2"),
        ("cannot connect to {}", "db-1.internal", "db-2.internal"),
        ("cannot connect to {}", "10.0.0.1", "10.0.0.2"),
        ("cannot connect to localhost:{}", "5432", "6379"),
        ("cannot connect to localhost port {}", "5432", "6379"),
        ("KeyError: '{}'", "customer", "price"),
        ("{}\nJob failed with exit code 1", "disk full", "wrong password"),
        ("{}\nBackup failed", "disk full", "wrong password"),
        ("error: {}\ncleaning up", "disk full", "wrong password"),
        ("error: {}\nrolling back\nclosing files\nunmounting\ncleaning up", "disk full", "no key"),
        ("error, retrying\n{}", "disk full", "wrong password"),
        ("错误 {}", "磁盘", "密码"),
        ("x" * 300 + " {}", "disk", "password"),
        ("{}", "", ""),
        ("{} failed", "billing", "crm-2"),
    ],
)
def test_different_and_unknown_causes_are_not_merged(text, first, second):
    assert cause("billing", text.format(first)).id != cause("crm-2", text.format(second)).id


def test_the_exit_code_is_part_of_the_cause():
    assert cause("a", "working").id != cause("b", "working", exit_code=137).id


def test_lost_runs_are_grouped_by_node_and_not_by_their_logs():
    lost = {"state": RunState.LOST, "reason": Reason.NODE_DOWN}
    first = cause("a", "reading", node="n1", **lost)
    assert first == cause("b", "writing", node="n1", **lost) != cause("c", "", node="n2", **lost)


def test_the_message_is_the_last_error_line():
    assert cause("a", "go\n\x1b[31merror: disk full\ncleaning up\n").message == "error: disk full"
    assert cause("a", "", reason=Reason.START_FAILED, detail="no user x").message == "no user x"


def test_the_stored_error_decides_the_cause():
    first, second = (cause(job, job, error="cannot reach db1") for job in ("billing", "crm"))
    assert first == second
    assert first.message == "cannot reach db1"


@pytest.mark.parametrize("fields", [{"error": "disk full"}, {"excerpt": "disk full\ncleaning up"}])
def test_a_notification_starts_with_the_error(fields):
    notification = Notification(
        kind="failure", at=NOON, job="a", run_id="r", state="failed", **fields
    )
    assert notification_text.text(notification).splitlines()[:2] == [
        "CronCord: a failed.",
        "Cause: disk full",
    ]
