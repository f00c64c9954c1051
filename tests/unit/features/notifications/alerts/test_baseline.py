"""Which run is far from what is usual for its job, and what is said of it."""

from datetime import timedelta

import pytest

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import LogInfo, Run, run_id
from croncord.features.notifications.alerts.baseline import alike, find
from tests.support.builders import NOON


def run(seconds, lines=100, *, number=0, state="succeeded", **fields):
    at = NOON - timedelta(days=number)
    is_open = state == "running"
    return Run(
        **{
            "id": run_id("id-a", at),
            "job_id": "id-a",
            "job": "a",
            "job_version": 1,
            "script_sha256": "",
            "nominal_time": at,
            "due_at": at,
            "decided_at": at,
            "trigger": "schedule",
            "state": RunState(state),
            "claimed_at": at,
            "started_at": None if is_open else at,
            "finished_at": None if is_open else at + timedelta(seconds=seconds),
            "log": LogInfo(lines=lines),
            **fields,
        }
    )


def rows(*seconds, lines=100):
    return [run(each, lines, number=number) for number, each in enumerate(seconds, 1)]


STEADY = rows(*range(540, 660, 6))
"""Twenty runs of 9 to 11 minutes."""


@pytest.mark.parametrize(
    ("history", "seconds", "lines", "said"),
    [
        (STEADY, 4, 100, "took 4 s; 18 of the last 20 took 9.1 to 10.8 min"),
        (STEADY, 600, 100, ""),
        (STEADY, 300, 100, ""),
        (STEADY, 1290, 100, ""),
        (STEADY, 1500, 100, "took 25 min; 18 of the last 20 took 9.1 to 10.8 min"),
        (STEADY, 600, 0, "printed nothing; 18 of the last 20 printed 100 lines"),
        (STEADY, 600, 30, ""),
        (rows(*[600] * 19, 4), 4, 100, "took 4 s; 18 of the last 20 took 10 min"),  # one is chance
        (rows(*[600] * 18, 4, 4), 4, 100, ""),  # two are not
        (rows(*[600] * 18, 9000, 9000), 9000, 100, ""),
        (rows(*[60 * minutes for minutes in range(5, 25)]), 30, 100, ""),  # it varies
        (rows(*[5] * 20), 0, 100, ""),
        (rows(*[1] * 20), 55, 100, ""),  # not worth a word
        (rows(*[1] * 20), 90, 100, "took 90 s; 18 of the last 20 took 1 s"),
        (rows(*[1] * 20, lines=3), 1, 0, ""),
    ],
)
def test_what_is_said_of_a_run(history, seconds, lines, said):
    found = find(run(seconds, lines), history, NOON)
    assert (found.words if found else "") == said


def test_an_active_run_is_judged_only_by_its_duration():
    running = run(0, 0, state="running")
    assert find(running, STEADY, NOON + timedelta(minutes=20)) is None
    found = find(running, STEADY, NOON + timedelta(minutes=25))
    assert found.words == "ran for over 25 min; 18 of the last 20 took 9.1 to 10.8 min"


def test_a_run_is_held_against_its_like():
    known = [
        run(60, number=1),
        run(60, number=2, state="failed"),
        run(60, number=3, trigger=Trigger.BACKFILL),
        run(60, number=4, environment={"CUSTOMER": "x"}),
        run(60, number=5, target="n2"),
        run(60, number=6, started_at=None, claimed_at=None),
        run(60),
    ]
    assert alike(known, run(5)) == known[:1]
