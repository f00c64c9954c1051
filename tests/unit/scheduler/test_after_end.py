"""`@after-end`: each scheduled run leads to exactly one more."""

import random
from datetime import timedelta

import pytest

from croncord.domain.calendars import read_calendar
from croncord.domain.jobs.after_end import is_from_schedule
from croncord.domain.model import ForEach, Misfire, Retries, Rollout, Target, WaitCondition
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.service.jobs.next_run import next_view
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.claims import Claim
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.builders import NOON, at
from tests.support.state.alert_cluster import AlertCluster

pytestmark = pytest.mark.heavy


class Chain(AlertCluster):
    def save(self, delay="1m", **fields):
        return self.add_job("job", f"@after-end {delay}", **fields)

    @property
    def job(self):
        return self.state.jobs["id-job"]

    @property
    def due(self):
        return self.job.next_due and (self.job.next_due - NOON).total_seconds()

    def go(self, seconds):
        self.now = at(seconds)
        self.decide()
        return self.claim_all()

    def end_at(self, seconds, run, state=RunState.SUCCEEDED):
        self.now = at(seconds)
        self.finish(run, state)

    def pause(self, *, paused):
        self.do(PauseJob(at=self.now, job_id="id-job", paused=paused))

    def block(self, times):
        calendar = read_calendar({"name": "freeze", "kind": "blackout", "times": [times]})
        self.do(PutCalendar(at=self.now, calendar=calendar))

    def lose(self, run):
        lost = Conclusion(
            run_id=run.id, attempt=run.attempt, state=RunState.LOST, reason=Reason.NODE_DOWN
        )
        self.do(ConcludeRuns(at=self.now, term=self.term, conclusions=(lost,)))

    def reconnect(self, run):
        claims = (Claim(run_id=run.id, attempt=run.attempt),)
        self.do(ReconnectRuns(at=self.now, node=run.node, claims=claims))


def running(**fields):
    chain = Chain()
    assert chain.save(**fields).next_due == NOON
    return chain, *chain.go(0)


@pytest.mark.parametrize("items", [(), ("a", "b")])
def test_an_edit_replaces_the_waiting_run_without_a_new_delay(items):
    chain = Chain()

    def wait_for(path, seconds):
        chain.save("1h", wait_for=(WaitCondition(file=path),), for_each=ForEach(items=items))
        chain.go(seconds)
        return {(run.job_version, run.is_waiting) for run in chain.open_runs()}

    assert wait_for("/typo", 1) == wait_for("/typo", 2) == {(1, True)}
    assert wait_for("/in", 3) == {(2, True)}


@pytest.mark.parametrize("state", ["succeeded", "failed", "timed_out", "killed", "lost"])
def test_delay_counts_from_any_end(state):
    chain, run = running()
    assert chain.go(500) == []
    assert (
        next_view(chain.state, chain.job, chain.now).text
        == "The next run is due 60 s after the active run ends."
    )
    chain.end_at(501.5, run, RunState(state))
    chain.restart()
    assert chain.go(559) == []
    assert [it.nominal_time for it in chain.go(561.5)] == [at(561.5)]


def test_retries_come_before_the_delay():
    chain, run = running(retries=Retries(count=1, delay_seconds=100))
    chain.end_at(5, run, RunState.FAILED)
    assert chain.due is None
    chain.end_at(110, *chain.go(105))
    assert chain.due == 170


def test_manual_run_does_not_move_it_but_can_overlap():
    chain, run = running()
    chain.end_at(5, run)
    chain.end_at(30, chain.start(chain.job))
    assert chain.due == 65
    chain.start(chain.job)
    chain.go(65)
    assert (chain.rows[-1].reason, chain.due) == (Reason.OVERLAP, 125)


def test_edit_applies_the_new_delay_to_the_last_end():
    chain, run = running()
    assert chain.save("2m").next_due is None
    chain.end_at(5, run)
    assert chain.due == 125
    chain.go(50)
    assert chain.save("90s").next_due == at(95)
    assert chain.save("10s").next_due == at(50)


def test_pauses_record_nothing_and_only_resuming_the_job_skips_the_delay():
    chain, run = running(delay="1h")
    chain.end_at(5, run)
    for paused, due in ((True, None), (False, 3605)):
        chain.do(PauseCluster(at=chain.now, paused=paused))
        assert chain.due == due
    for paused, due in ((True, None), (False, 5)):
        chain.pause(paused=paused)
        assert chain.due == due
    assert len(chain.rows) == 1


def test_lost_run_holds_the_next_one_only_if_it_is_running_again():
    chain, run = running()
    chain.lose(run)
    chain.reconnect(run)
    assert chain.due is None
    chain.go(10)
    chain.lose(run)
    chain.end_at(20, run)
    assert chain.due == 70


@pytest.mark.parametrize(("end_at", "due"), [(None, 3600), (at(3000), None)])
def test_calendar_postpones_it_with_one_record_and_no_alert(end_at, due):
    chain = Chain()
    chain.block("11:00-13:00")
    chain.save("1s", calendars=("freeze",), end_at=end_at, expect_within_seconds=120)
    assert next_view(chain.state, chain.job, chain.now).at == (due and "2026-11-24T13:00:00.000Z")
    chain.run_until(at(30))
    chain.wait(10)
    assert (chain.outcomes(), chain.due, chain.kinds()) == (
        [("12:00:00", "skipped", "calendar")],
        due,
        [],
    )
    chain.block("11:00-12:05")
    assert chain.due == 630


def test_start_and_end_dates_bound_it():
    chain = Chain()
    chain.save(start_at=at(100), end_at=at(170))
    assert chain.due == 100
    chain.end_at(110, *chain.go(100))
    assert chain.due is None


@pytest.mark.parametrize(("policy", "runs", "due"), [("skip", 0, 1060), ("run_all", 1, None)])
def test_outage_misses_one_run(policy, runs, due):
    chain, run = running(misfire=Misfire(policy=policy, window_seconds=3600))
    chain.end_at(5, run)
    assert (len(chain.go(1000)), len(chain.rows), chain.due) == (runs, 2 - runs, due)


def test_end_on_a_clock_that_was_ahead_does_not_delay_it():
    chain, run = running()
    chain.end_at(86400, run)
    chain.set_back(at(10))
    assert chain.due == 70


def test_hanging_run_raises_the_missed_run_alert():
    chain, _ = running(expect_within_seconds=150)
    chain.wait(5)
    assert chain.timeline() == [(3, "late")]


KINDS = [
    {"overlap": "allow", "retries": Retries(count=1, delay_seconds=5)},
    {"overlap": "replace", "pause_after_failures": 2, "jitter_seconds": 3},
    {"locks": ("db",), "delivery": "at_least_once"},
    {"target": Target(every_node=True)},
    {"target": Target(every_node=True), "rollout": Rollout(first=1, batch=1, max_failures=0)},
    {"for_each": ForEach(items=("a", "b", "c")), "rollout": Rollout(batch=1, pause_seconds=3)},
    {"wait_for": (WaitCondition(job="other"),), "wait_until": "1m"},
]


def random_event(chain, rng, fields):
    events = [
        lambda: chain.pause(paused=rng.random() < 0.2),
        lambda: chain.do(PauseCluster(at=chain.now, paused=rng.random() < 0.2)),
        lambda: chain.save(rng.choice(["1s", "20s"]), **fields),
        lambda: chain.trigger(chain.job),
        lambda: chain.block(rng.choice(["01:00-02:00", "12:05-12:10"])),
        lambda: chain.set_back(chain.now - timedelta(seconds=50)),
        lambda: chain.silent.update(n3=rng.choice([0, 0, 999])),
        chain.restart,
        *[chain.claim_all] * 4,
    ]
    for run in [*chain.open_runs(), *chain.state.lost.values()]:
        events.append(lambda run=run: chain.do(RequestKill(at=chain.now, run_id=run.id)))
        if run.claimed_at:
            end = rng.choice([RunState.SUCCEEDED, RunState.FAILED])
            events += [lambda run=run, end=end: chain.finish(run, end)] * 4
            events += [lambda run=run: chain.lose(run), lambda run=run: chain.reconnect(run)]
    rng.choice(events)()


@pytest.mark.full
@pytest.mark.parametrize("fields", KINDS)
@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(it, marks=pytest.mark.slow) for it in range(2, 20))]
)
def test_the_series_neither_ends_nor_doubles(fields, seed):
    chain, rng, fields = Chain(), random.Random(seed), fields | {"calendars": ("freeze",)}
    chain.block("01:00-02:00")
    chain.add_job("other", "@manual")
    chain.save("20s", **fields)
    for _ in range(150):
        chain.now += timedelta(seconds=rng.choice([0.001, 1, 7, 45]))
        for step in (chain.decide, lambda: random_event(chain, rng, fields)):
            step()
            active = [run for run in chain.open_runs() if is_from_schedule(run)]
            assert len({run.nominal_time for run in active if not run.reconnected}) <= 1
            assert (chain.due is None) == (
                bool(active) or chain.job.spec.paused or chain.state.paused
            )


def test_deleting_a_job_with_a_waiting_run_leaves_nothing_due():
    chain = Chain()
    chain.save(wait_for=(WaitCondition(file="/srv/in/*", new=True),))
    chain.go(1)
    chain.do(DeleteJob(at=chain.now, job_id="id-job"))
    assert chain.go(120) == []
    assert [run.reason for run in chain.rows] == [Reason.DELETED]
