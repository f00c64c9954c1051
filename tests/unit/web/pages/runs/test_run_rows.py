"""What a row of a run list says about its run."""

from datetime import UTC, date, datetime, timedelta

import pytest

from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.service.runs.views import run_view
from croncord.web.format import has_scheduled_second, run_marks, run_status

AT = datetime(2027, 1, 4, 4, 5, tzinfo=UTC)


def view(state="succeeded", reason=None, trigger="schedule", at=AT, **fields):
    run = Run(
        id="r",
        job_id="j",
        job="backup",
        job_version=1,
        script_sha256="",
        nominal_time=at,
        due_at=at,
        decided_at=at + timedelta(hours=26),
        trigger=Trigger(trigger),
        state=RunState(state),
        reason=reason and Reason(reason),
        **fields,
    )
    return run_view(run)


@pytest.mark.parametrize(
    ("run", "status"),
    [
        (view(exit_code=0), ""),
        (view("failed", exit_code=7, excerpt="no route to db"), ""),
        (view("failed", exit_code=7), "Exit code 7"),
        (view("failed", exit_code=127), "Exit code 127: command not found"),
        (view("failed", signal=11, excerpt="row 5"), "Terminated by SIGSEGV"),
        (view("failed", "limit_memory", signal=9), "Memory limit exceeded"),
        (view("timed_out", "timeout"), "Timed out"),
        (view("lost", "node_down", node="n2"), "Lost: n2 stopped responding"),
        (view("killed", "requested"), "Killed"),
        (view("killed", "replaced"), "Killed: replaced by a newer run"),
        (view("skipped", "paused"), "Skipped: the job was paused"),
        (view("pending", "paused"), "Queued: held until the job is resumed"),
        (view("succeeded", "nothing_to_do"), "Nothing to do"),
    ],
)
def test_status_says_what_the_icon_and_the_log_do_not(run, status):
    assert run_status(run) == status


@pytest.mark.parametrize(
    ("run", "marks"),
    [
        (view(), []),
        (view(trigger="after"), []),
        (view(trigger="backfill", by="token:bootstrap"), ["backfill"]),
        (view(trigger="trial", by="user:ada"), ["test run"]),
        (view(attempt=2), ["attempt 2"]),
        (view(trigger="manual", by="user:ada", environment={"N": "1"}), ["N=1", "started by ada"]),
        (view(trigger="manual", by="user:ada", rerun_of="q"), ["rerun today 07:05 by ada"]),
    ],
)
def test_marks_omit_routine_facts(run, marks):
    assert run_marks(run, "Europe/Berlin", date(2027, 1, 5)) == marks


def test_only_a_schedule_with_seconds_shows_them():
    later = AT + timedelta(seconds=30)
    assert has_scheduled_second(view(at=later))
    assert not has_scheduled_second(view())
    assert not has_scheduled_second(view(trigger="manual", at=later))
