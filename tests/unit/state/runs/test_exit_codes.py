"""`exit_codes` and `::warning`: results, retries, alerts and workflows."""

from datetime import timedelta
from itertools import permutations

import pytest

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import ExitCodes, Retries, Target
from croncord.domain.runs.annotations import MessageReader
from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.outcome import workflow_outcome
from croncord.domain.runs.record import Messages
from croncord.domain.runs.status import shown_state
from croncord.domain.runs.summary import summary_of, work_durations_ms
from croncord.errors import Invalid
from croncord.state.heartbeats import RecordPing
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.trials import TryJob
from croncord.state.webhooks import PutJobAddress
from croncord.text.script_outputs import NOTICES_MAX
from tests.support.state.alert_cluster import AlertCluster, after

CODES = ExitCodes(success=(0, 3), warning=(24,), nothing=(99,), no_retry=(64,))
WARNED = Messages(warnings=("disk at 91%",))


class Jobs(AlertCluster):
    def job(self, name, *upstream, **fields):
        return self.add_job(
            name, "@manual", **{"exit_codes": CODES, "after": after(*upstream), **fields}
        )

    def exit(self, name, code, target="", **fields):
        self.now += timedelta(seconds=1)
        self.decide()
        self.claim_all()
        (run,) = [it for it in self.open_runs() if it.job == name and it.target == target]
        state = fields.pop("state", RunState.FAILED if code else RunState.SUCCEEDED)
        self.finish(run, state, exit_code=code, **fields)

    def shown(self, name):
        runs = {run.id: run for run in (*self.rows, *self.open_runs()) if run.job == name}
        return [shown_state(run.state, run.reason) for run in runs.values()]

    def workflow(self):
        runs = {run.id: run for run in (*self.rows, *self.open_runs())}
        outcome = workflow_outcome(runs.values(), self.state.jobs)
        return outcome.state, outcome.text


@pytest.mark.parametrize(
    ("code", "fields", "shown"),
    [
        (3, {}, "succeeded"),
        (24, {}, "warning"),
        (99, {}, "warning"),
        (64, {}, "failed"),
        (1, {}, "pending"),
        (0, {"messages": WARNED}, "warning"),
        (64, {"messages": WARNED}, "failed"),
        (24, {"reason": Reason.LIMIT_MEMORY}, "pending"),
        (64, {"reason": Reason.LIMIT_LOG}, "pending"),
        (64, {"state": RunState.TIMED_OUT}, "pending"),
        (24, {"state": RunState.KILLED}, "killed"),
        (None, {"state": RunState.FAILED, "signal": 24}, "pending"),
    ],
)
def test_second_attempt_is_mapped_by_the_version_that_it_runs(code, fields, shown):
    jobs = Jobs()
    jobs.start(jobs.job("sync", retries=Retries(count=2, delay_seconds=0)))
    jobs.job("sync", exit_codes=ExitCodes())
    jobs.exit("sync", 1, messages=WARNED)
    jobs.exit("sync", code, **fields)
    assert jobs.shown("sync") == [shown]


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        (0, Reason.LOG_TEXT),
        (3, Reason.LOG_TEXT),
        (24, Reason.LOG_TEXT),
        (99, Reason.LOG_TEXT),
        (1, None),
    ],
)
def test_failure_text_fails_the_run_whatever_its_exit_code_means(code, reason):
    jobs = Jobs()
    shop = jobs.job("shop", fail_on_text=("Fatal",))
    jobs.job("report", "shop")
    jobs.start(shop)
    jobs.exit("shop", code, has_failure_text=True, error="Fatal error", messages=WARNED)
    run = next(it for it in jobs.rows if it.job == "shop")
    assert (run.state, run.reason, run.error) == (RunState.FAILED, reason, "Fatal error")
    assert (jobs.workflow()[0], jobs.open_runs()) == ("failed", [])


@pytest.mark.parametrize(("code", "shown"), [(0, "pending"), (64, "failed")])
def test_failure_text_is_retried_unless_the_exit_code_forbids_it(code, shown):
    jobs = Jobs()
    jobs.start(jobs.job("shop", fail_on_text=("Fatal",), retries=Retries(count=1)))
    jobs.exit("shop", code, has_failure_text=True, error="Fatal error")
    assert jobs.shown("shop") == [shown]


def test_zero_fails_unless_it_is_listed():
    jobs = Jobs()
    jobs.start(jobs.job("grep", exit_codes=ExitCodes(success=(1,))))
    jobs.exit("grep", 0)
    assert jobs.shown("grep") == ["failed"]


def test_late_result_with_nothing_to_do_makes_the_skipped_steps_unneeded():
    jobs = Jobs()
    run = jobs.start(jobs.job("check"))
    jobs.job("load", "check")
    jobs.job("report", "load")
    lost = Conclusion(run_id=run.id, attempt=1, state=RunState.LOST, reason=Reason.NODE_DOWN)
    jobs.do(ConcludeRuns(at=jobs.now, term=1, conclusions=(lost,)))
    assert jobs.workflow()[0] == "failed"
    jobs.finish(run, RunState.FAILED, exit_code=99)
    assert jobs.workflow() == (
        "succeeded",
        (
            "1 of 3 steps succeeded, 1 with nothing to do; "
            "load, report did not run because check had nothing to do"
        ),
    )


def test_test_runs_and_pings_are_mapped():
    jobs = Jobs()
    job = jobs.job("sync")
    jobs.do(TryJob(at=jobs.now, job_id="trial", run_id="r", spec=job.spec))
    jobs.exit("sync", 24)
    url = JobAddress(
        id="a", name="a", sha256="0" * 64, created_at=jobs.now, created_by="", purpose="report"
    )
    jobs.do(PutJobAddress(at=jobs.now, job_id=job.id, made=url))
    for code in (99, -1, None):
        jobs.do(
            RecordPing(at=jobs.now, job_id=job.id, address_id="a", event="failure", exit_code=code)
        )
    assert jobs.shown("sync") == ["warning", "nothing_to_do", "failed", "failed"]
    assert work_durations_ms(map(summary_of, jobs.rows)) == [1000]


def test_nothing_to_do_passes_through_chains_of_steps_and_joins():
    jobs = Jobs()
    jobs.start(jobs.job("check"))
    jobs.job("left", "check")
    jobs.job("right", "check")
    jobs.job("join", "left", "right", after_mode="all")
    jobs.job("report", "join", must_end_by="1m")
    jobs.job("last", "report", "join", after_mode="all", must_end_by="1m")
    jobs.job("rollback", after=after("check", "join", on="failure"))
    jobs.job("unmount", after=after("check", on="always"))
    jobs.exit("check", 99)
    jobs.exit("unmount", 0)
    jobs.wait(3)
    assert [run.job for run in jobs.rows] == ["check", "join", "last", "unmount"]
    assert jobs.shown("join") == jobs.shown("last") == ["not_needed"]
    assert jobs.workflow() == (
        "succeeded",
        (
            "2 of 7 steps succeeded, 1 with nothing to do, 1 not needed; "
            "join, last, left and 2 more did not run because check had nothing to do"
        ),
    )
    assert jobs.kinds() == []


@pytest.mark.parametrize("order", list(permutations(("check", "other"))))
@pytest.mark.parametrize(
    ("on", "code", "shown", "outcome"),
    [
        ("success", 0, "not_needed", "succeeded"),
        ("success", 1, "skipped", "failed"),
        ("always", 1, "pending", "running"),
    ],
)
def test_join_after_an_unneeded_step_and_one_that_ran(order, on, code, shown, outcome):
    jobs = Jobs()
    jobs.start(jobs.job("start"))
    jobs.job("check", "start")
    jobs.job("other", "start")
    jobs.job("load", "check")
    jobs.job("join", after=after("load", "other", on=on), after_mode="all")
    jobs.exit("start", 24)
    for name in order:
        assert jobs.shown("join") == []
        jobs.exit(name, 99 if name == "check" else code)
    assert (jobs.shown("join"), jobs.workflow()[0]) == ([shown], outcome)
    for run in jobs.open_runs():
        assert {jobs.state.run(it).job for it in (run.upstream, *run.joined)} == {"other"}


@pytest.mark.parametrize("order", list(permutations(("n1", "n2", "n3"))))
def test_only_the_nodes_with_work_continue(order):
    jobs, everywhere = Jobs(), Target(every_node=True)
    jobs.start(jobs.job("check", target=everywhere))
    jobs.job("patch", "check", target=everywhere)
    jobs.job("reboot", "patch", target=everywhere)
    jobs.job("report", "reboot", after_mode="all")
    for node in order:
        jobs.exit("check", 24 if node == "n2" else 99, node)
        for name in ("patch", "reboot") if node == "n2" else ():
            jobs.exit(name, 0, node)
    jobs.exit("report", 0)
    assert jobs.workflow() == ("succeeded", "4 of 4 steps succeeded, 1 with a warning")
    assert jobs.state.result_of("id-check").text == "succeeded with a warning in 1 of 3 runs"
    assert jobs.state.last_state("id-reboot") == "succeeded"
    assert jobs.state.result_of("id-reboot").succeeded_at is not None


def test_warning_replaces_the_success_notification_but_not_the_recovery():
    jobs = Jobs(on=("failure", "recovery", "warning", "success"))
    job = jobs.job("sync")
    for code, messages in ((24, Messages()), (1, Messages()), (0, WARNED), (99, Messages())):
        jobs.start(job)
        jobs.exit("sync", code, messages=messages)
    assert jobs.headlines() == [
        "sync succeeded with a warning (exit code 24)",
        "sync failed (exit code 1)",
        "sync recovered",
        "sync succeeded with a warning",
        "sync had nothing to do",
    ]
    assert jobs.notifications("warning")[1].detail == "disk at 91%"


def test_nothing_to_do_neither_prevents_nor_ends_a_missed_run_alert():
    jobs = Jobs()
    job = jobs.job("poll", expect_within_seconds=150)
    for code in (99, 99, 99, 99, 24):
        jobs.start(job)
        jobs.exit("poll", code)
        jobs.wait(1)
    assert jobs.timeline() == [(3, "late"), (4, "recovery")]


@pytest.mark.parametrize(
    ("code", "text"),
    [
        (3, "succeeded with exit code 3."),
        (24, "exit code 24: the job counts this exit code as a warning."),
        (64, "failed with exit code 64, which is never retried."),
    ],
)
def test_why_explains_the_exit_code(code, text):
    jobs = Jobs()
    jobs.start(job := jobs.job("sync"))
    jobs.exit("sync", code)
    assert explain_run(jobs.rows[0], job.spec)[-1].text.endswith(text)


@pytest.mark.parametrize(
    ("codes", "field"),
    [
        ({"warning": [0]}, "warning"),
        ({"nothing": [9], "no_retry": [9]}, "no_retry"),
        ({"success": []}, "success"),
    ],
)
def test_contradictory_exit_codes_are_refused(codes, field):
    with pytest.raises(Invalid) as raised:
        read_job({"name": "sync", "script": "true", "exit_codes": codes})
    assert [it.field for it in raised.value.errors] == [f"exit_codes.{field}"]


def test_warning_lines_are_bounded():
    reader = MessageReader()
    reader.feed(2, b"::warning early\n" * 50 + b"::warning \n::warning " + b"x" * 600)
    assert reader.end().warnings == ("early",) * (NOTICES_MAX - 1) + ("x" * 500,)
