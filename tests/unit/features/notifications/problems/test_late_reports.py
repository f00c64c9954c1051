"""What users see and hear while the node of an autonomous job is silent, and after its return."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.delegation import Entry
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Retries, Target, WaitCondition
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo
from croncord.domain.runs.wait import AwaitedDay
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.notifier import alarms
from croncord.service.jobs.search.states import JobStates
from croncord.service.jobs.views import job_state
from croncord.service.problems.listing import ProblemList
from croncord.state.cluster.nodes import PutNode
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.node_alerts import RaiseNodeAlert, RecoverNodes, open_outages
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.waiting.completeness import evidence_of
from croncord.state.waiting.date_results import date_result, store_result
from tests.support.builders import NOON, node
from tests.support.state.problem_cluster import ProblemCluster

pytestmark = pytest.mark.heavy

MINUTE = timedelta(minutes=1)
SILENCE = "has no result: n2 has not reported this job since {:%F %H:%M} UTC and may still run it"
ACTIONS = {"s": "started", "f": "started", "r": "started", "o": "overlap", "m": "late"}


class World(ProblemCluster):
    """`n2` runs autonomous jobs. Their first time is one `step` after noon."""

    step = MINUTE

    def __init__(self):
        super().__init__()
        for name in ("n1", "n2", "n3"):
            self.do(PutNode(at=self.now, node=node(name, level=LEVEL)))

    def own(self, name="job", schedule="* * * * *", **fields):
        fields.setdefault("target", Target(nodes=("n2",)))
        return self.add_job(name, schedule, autonomous=True, **fields)

    async def cut(self, steps):
        self.silent["n2"] = 999
        for _ in range(steps):
            self.now += self.step
            self.decide()
            jobs = tuple(it.name for it in self.state.jobs.values())
            self.do(RaiseNodeAlert(at=self.now, term=self.term, nodes=("n2",), jobs=jobs))
            await self.report()

    def back(self):
        self.silent.clear()
        self.decide()
        for it in open_outages(self.state):
            self.do(RecoverNodes(at=self.now, term=self.term, outage_id=it.id))

    def send(self, job, letters, first=1, *, more=False, on="n2", took=1, fields=()):
        """Report a time for each letter: success, failure, running, overlap, missed, or no entry.

        `fields` has further fields of each time's result.
        """
        extra = {NOON + n * self.step: it for n, it in enumerate(fields, first)}
        by_time = {NOON + n * self.step: it for n, it in enumerate(letters, first)}
        entries = tuple(
            Entry(time=at, at=at, action=ACTIONS[it], job_version=1, business_date=at.date())
            for at, it in by_time.items()
            if it != "-"
        )
        started = max((it.time for it in entries if it.has_started), default=None)
        report = JobReport(
            job_id=job.id,
            delegation=self.state.delegations.of_job(job.id)[on].terms.id,
            job_version=1,
            until=max(by_time),
            entries=entries,
            newest_start=self.now if more else started,
            has_backlog=more,
        )
        self.do(ReportRuns(at=self.now, node=on, instance="", member="n1", reports=(report,)))
        results = tuple(
            RunResult(
                run_id=it.id,
                attempt=1,
                state=RunState.SUCCEEDED if letter == "s" else RunState.FAILED,
                exit_code=int(letter == "f"),
                started_at=it.nominal_time,
                finished_at=it.nominal_time + timedelta(seconds=took),
                **{"log": LogInfo(bytes=3)} | extra.get(it.nominal_time, {}),
            )
            for it in self.open_runs()
            if it.job_id == job.id and (letter := by_time.get(it.nominal_time)) in ("s", "f")
        )
        self.do(FinishRuns(at=self.now, node=on, results=results))

    async def rest(self):
        self.now += timedelta(seconds=11)
        await self.report()
        await self.report()
        self.state.check()

    def problems(self, job):
        found = ProblemList().of_job(self.state, self.state.jobs[job.id], self.now)
        return [it.summary for it in found]

    def counts(self):
        return [(it.kind, it.more + 1) for it in self.received["ops"] if it.job_id]


@pytest.fixture
def world():
    return World()


async def test_silence_is_one_failure_and_one_alert_and_pauses_nothing(world):
    job = world.own(pause_after_failures=1)
    await world.cut(1)
    assert (job_state(world.state, job), world.problems(job)) == ("waiting", [])
    assert "Autonomous jobs continue" in world.last_text()
    await world.cut(5)
    states = JobStates(world.state, {}, shows_problems=False)
    assert states.counts(None) == {job_state(world.state, job): 1} == {"lost": 1}
    assert states.having(["lost"], None) == {job.id}
    assert world.counts() == [("lost", 1)]
    assert "n2 has not reported this job since" in world.heard("ops")[-1]
    world.do(PauseJob(at=world.now, by="user:ada", job_id=job.id, paused=True))
    world.succeeds(job)
    assert world.problems(job) == [SILENCE.format(NOON)]


async def test_the_jobs_of_a_node_share_the_messages_of_its_outage(world):
    jobs = [world.own(f"job{n}") for n in range(12)]
    await world.cut(7)
    world.back()
    for job in jobs:
        world.send(job, "sssssss")
        await world.report()
    await world.rest()
    await world.passes(20, step=2)
    assert world.heard("chat") == ["node n2 is down", "node n2 came back"]


@pytest.mark.parametrize(("letter", "news"), [("s", []), ("f", ["job failed (exit code 1)"])])
async def test_a_slow_backlog_is_no_new_problem_of_the_returned_node(world, letter, news):
    job = world.own()
    await world.cut(7)
    world.back()
    world.send(job, "s", more=True)
    await world.report()
    world.now += timedelta(seconds=65)
    await world.report()
    world.send(job, "sssss" + letter, 2)
    await world.rest()
    assert world.heard("chat") == ["node n2 is down", "node n2 came back", *news]


async def test_an_announced_silence_is_not_repeated_during_the_backlog(world):
    job = world.own()
    await world.cut(125)
    assert "job has no result" in world.last_text()
    world.back()
    world.send(job, "s", more=True)
    await world.report()
    world.now += timedelta(seconds=65)
    await world.report()
    assert world.heard("chat")[-1] == "node n2 came back"


async def test_a_channel_without_node_alerts_hears_the_end_of_a_silence_at_once(world):
    job = world.own(notify=Notify(channels=("team",)))
    await world.cut(4)
    world.back()
    world.send(job, "ssss", took=61)
    await world.report()
    await world.rest()
    assert world.events("team") == ["lost", "recovery"]


async def test_times_that_stay_lost_are_news_at_the_return(world):
    job = world.own()
    await world.cut(4)
    world.back()
    world.send(job, "ss--")
    await world.report()
    await world.rest()
    await world.passes(1)
    assert world.events("chat") == ["node_down", "node_up", "lost"]


async def test_successes_of_other_nodes_do_not_hide_an_unreachable_one(world):
    job = world.own(target=Target(every_node=True))
    for number in range(1, 5):
        await world.cut(1)
        for name in ("n1", "n3"):
            world.send(job, "s", number, on=name)
    assert job_state(world.state, job) == "lost"
    world.back()
    world.send(job, "ssss")
    await world.rest()
    assert job_state(world.state, job) == "succeeded"
    assert world.counts() == [("lost", 1), ("recovery", 1)]


@pytest.mark.parametrize("was_cluster_off", [False, True])
async def test_a_backlog_sends_each_event_once_with_a_count(world, was_cluster_off):
    notify = Notify(on=("failure", "missed", "recovery", "output"))
    job = world.own(notify=notify, retries=Retries(count=2), pause_after_failures=1)
    if was_cluster_off:
        world.now += 12 * MINUTE
    await world.cut(0 if was_cluster_off else 12)
    world.back()
    for first, letters in ((1, "ffs"), (4, "smf"), (7, "sfm")):
        world.send(job, letters, first, more=True)
        await world.rest()
        world.restart()
    assert world.counts() == []
    world.send(job, "sso", 10)
    await world.rest()
    assert world.counts() == [("output", 9), ("missed", 2), ("failure", 4), ("recovery", 1)]
    assert [it.kind for it in world.received["chat"] if it.job_id] == ["output", "failure"]
    assert "4 runs that were reported late failed" in world.last_text()
    assert "The problem has already ended." in world.last_text()
    assert (world.open_runs(), world.problems(job)) == ([], [])


async def test_the_last_runs_of_a_backlog_join_its_message(world):
    job = world.own()
    await world.cut(5)
    world.back()
    world.send(job, "fffff")
    await world.rest()
    assert world.counts() == [("lost", 1), ("failure", 5)]


async def test_only_the_newest_run_is_retried(world):
    job = world.own(retries=Retries(count=1))
    await world.cut(5)
    world.back()
    world.send(job, "fffoo")
    assert [(it.nominal_time, it.attempt) for it in world.open_runs()] == [(NOON + 3 * MINUTE, 2)]


@pytest.mark.parametrize("limit", [None, 5])
async def test_a_threshold_does_not_hide_a_failing_backlog(world, limit):
    job = world.own(notify=Notify(after_failures=3), pause_after_failures=limit)
    await world.cut(6)
    world.back()
    world.send(job, "ffffss")
    await world.rest()
    assert world.counts()[-2:] == [("failure", 2), ("recovery", 1)]
    assert [kind for kind, _ in world.counts()] == ["lost", "failure", "recovery"]


@pytest.mark.parametrize("has_failed", [False, True])
async def test_skips_end_the_silence_but_no_earlier_failure(world, has_failed):
    job = world.own()
    if has_failed:
        world.fails(job)
    await world.cut(4)
    world.back()
    world.send(job, "oooo")
    await world.rest()
    assert world.problems(job) == ["failed"] * has_failed
    ends = [it.reason for it in world.received["ops"] if it.kind == "recovery"]
    assert ends == ([] if has_failed else ["closed"])


@pytest.mark.parametrize("is_reclaimed", [False, True])
async def test_times_that_stay_lost_promise_no_report_and_do_not_recover(world, is_reclaimed):
    job = world.own()
    await world.cut(4)
    if is_reclaimed:
        world.do(ReclaimJob(at=world.now, job_id=job.id, nodes=("n2",)))
    else:
        world.back()
        world.send(job, "ss--")
    await world.rest()
    assert (world.problems(job), world.counts()) == (["lost"], [("lost", 1)])
    world.succeeds(job)
    assert world.problems(job) == []


async def test_a_second_outage_releases_the_failures_so_far(world):
    job = world.own()
    await world.cut(8)
    world.back()
    world.send(job, "ffs", more=True)
    await world.cut(2)
    assert world.counts() == [("lost", 1), ("failure", 2)]
    assert world.problems(job) == [SILENCE.format(NOON + 3 * MINUTE)]


async def test_a_deletion_in_the_middle_leaves_nothing_behind(world):
    job = world.own()
    await world.cut(6)
    world.back()
    world.send(job, "ff", more=True)
    world.do(DeleteJob(at=world.now, job_id=job.id))
    world.send(job, "ffss", 3)
    await world.rest()
    assert [*LATE_REPORTS.of(world.state), *world.state.failures] == []


async def test_deadlines_and_late_fire_in_a_silence_and_end_with_the_reports(world):
    job = world.own(must_end_by="30s", expect_within_seconds=100)
    await world.cut(4)
    assert {"lost", "late", "too_long"} <= {*world.events("ops")}
    known = world.counts()
    world.back()
    world.send(job, "ssss")
    await world.rest()
    assert (world.counts(), world.problems(job)) == ([*known, ("recovery", 1)], [])


@pytest.mark.parametrize(("took", "events"), [(1, []), (700, ["too_long", "recovery"])])
async def test_after_a_night_without_members_only_a_real_delay_alerts(world, took, events):
    world.step = timedelta(hours=1)
    job = world.own("job", "0 * * * *", must_end_by="10m", expect_within_seconds=5000)
    world.now += 8.5 * world.step
    world.decide()
    checks = world.state, world.now, Expectations(), world.deadlines
    assert alarms(*checks, term=1, by="", is_new_leader=True) is None
    world.send(job, "sos", more=True, took=took)
    world.now += 2 * MINUTE
    world.decide()
    await world.rest()
    world.send(job, "sssos", 4)
    await world.rest()
    assert (world.events("ops"), world.problems(job)) == (events, [])


async def test_late_records_correct_the_results_and_failures_of_their_dates(world):
    world.step = timedelta(hours=6)
    job = world.own("job", "0 */6 * * *", recovery="same_date")
    world.job("waiter", wait_for=(WaitCondition(job="job"),))
    await world.cut(10)
    world.back()
    world.send(job, "fsssosss-s")
    days = [NOON.date() + timedelta(days=it) for it in range(4)]
    results = [date_result(world.state, job.id, it) for it in days]
    assert [len(it.gaps) for it in results] == [1, 0, 1, 0]
    for day, result in zip(days, results, strict=True):
        store_result(world.state, job.id, day, replace(result, has_history=True))
    found = [evidence_of(world.state, job, AwaitedDay(date=it, ends_at=NOON)) for it in days]
    assert [it is not None for it in found] == [False, True, False, True]
    failures = world.state.failures.of_job(job.id)
    assert [(it.business_date, it.run.state) for it in failures] == [
        (days[0], "failed"),
        (days[2], "lost"),
    ]


async def test_days_that_are_lost_together_are_one_alert(world):
    world.own(schedule="0 3 * * *")
    world.now += timedelta(days=30)
    await world.cut(4)
    assert world.counts() == [("lost", 1)]


@pytest.mark.parametrize("recovery", ["any_success", "same_date"])
async def test_partly_reported_date_is_not_complete(world, recovery):
    world.step = timedelta(hours=4)
    job = world.own("job", "0 */4 * * *", recovery=recovery)
    world.job("waiter", wait_for=(WaitCondition(job="job"),))
    await world.cut(6)
    world.back()
    job = world.state.jobs[job.id]
    day = AwaitedDay(date=NOON.date(), ends_at=NOON + timedelta(hours=12))
    known = date_result(world.state, job.id, day.date)
    store_result(world.state, job.id, day.date, replace(known, has_history=True))
    world.send(job, "s", more=True)
    assert evidence_of(world.state, job, day) is None
    world.send(job, "ss", 2, more=True)
    assert evidence_of(world.state, job, day) is not None


async def test_slower_run_does_not_hide_a_missed_time_of_day(world):
    world.step = timedelta(hours=1)
    job = world.own("job", "0 * * * *", must_end_by="14:10")
    world.now += 3.5 * world.step
    world.decide()
    world.send(job, "s", more=True, took=3000)
    world.send(job, "ss", 2, took=700)
    await world.rest()
    late = [it.nominal_time for it in world.received["ops"] if it.kind == "too_long"]
    assert late == [NOON + 2 * world.step]
