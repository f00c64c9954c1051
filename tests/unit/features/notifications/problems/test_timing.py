"""What a chat has never heard of waits at most ten minutes, and only repetition waits longer."""

import random
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Target
from croncord.domain.notifications.model import Notify, Route
from croncord.domain.notifications.text import text
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.node_alerts import RaiseNodeAlert, RecoverNodes, open_outages
from croncord.state.notifications.reports import REPORTED
from tests.support.builders import node
from tests.support.state.problem_cluster import REFUSED

CORRUPT = "ERROR: data is corrupt"
ERRORS = (REFUSED, CORRUPT, "ERROR: no space left on device", "ERROR: permission denied")
TEN_MINUTES = timedelta(minutes=10)


def pinned(cluster, name, *nodes, **fields):
    return cluster.job(name, target=Target(nodes=nodes), **fields)


def goes_down(cluster, name, *named):
    cluster.do(MarkNodes(at=cluster.now, term=cluster.term, down=(name,)))
    cluster.do(RaiseNodeAlert(at=cluster.now, term=cluster.term, nodes=(name,), jobs=named))


def comes_back(cluster, name):
    cluster.do(MarkNodes(at=cluster.now, term=cluster.term, up=(name,)))
    for it in open_outages(cluster.state):
        cluster.do(RecoverNodes(at=cluster.now, term=cluster.term, outage_id=it.id))


def misses(cluster, job, **fields):
    cluster.ends(job, "missed", Reason.NODE_DOWN, **fields)


async def long_outage(cluster, *named):
    goes_down(cluster, "n3", *named)
    await cluster.report()
    await cluster.passes(660, step=60)


async def minutes_until(cluster, words, channel="chat"):
    known = len(cluster.received[channel])
    await cluster.report()
    for minute in range(70):
        if any(words in text(it) for it in cluster.received[channel][known:]):
            return minute
        await cluster.passes(1)
    return None


async def test_a_down_node_hides_neither_the_miss_nor_the_recovery_of_a_job_elsewhere(cluster):
    backup, other = pinned(cluster, "backup", "n2"), pinned(cluster, "other", "n2")
    await long_outage(cluster)
    misses(cluster, backup)
    misses(cluster, other)
    assert await minutes_until(cluster, "backup missed") == 0
    assert "n3" not in cluster.last_text()
    cluster.succeeds(backup)
    assert await minutes_until(cluster, "backup recovered") == 10


async def test_a_down_node_does_not_hide_a_run_that_was_lost_on_another(cluster):
    job = cluster.job()
    await long_outage(cluster, "job")
    cluster.ends(job, "lost", Reason.NODE_DOWN, node="spot-1")
    assert await minutes_until(cluster, "spot-1") == 0


@pytest.mark.parametrize("state", ["missed", "lost"])
@pytest.mark.parametrize(("named", "minutes"), [(["job"], None), ([], 1)])
async def test_a_node_alert_covers_only_the_jobs_that_it_names(cluster, state, named, minutes):
    job = pinned(cluster, "job", "n3")
    await long_outage(cluster, *named)
    cluster.ends(job, state, Reason.NODE_DOWN, node="n3" if state == "lost" else None)
    assert await minutes_until(cluster, "job") == minutes


async def test_a_node_alert_does_not_cover_a_job_for_a_channel_that_was_added_later(cluster):
    pinned(cluster, "job", "n3", notify=Notify(channels=("team",)))
    await long_outage(cluster, "job")
    misses(cluster, pinned(cluster, "job", "n3"))
    assert await minutes_until(cluster, "job missed") == 1


async def test_a_node_alert_does_not_cover_a_job_that_a_later_rule_routes_to_the_channel(cluster):
    cluster.configure(routes=(Route(prefix="job", channels=("team",)),))
    job = pinned(cluster, "job", "n3")
    await long_outage(cluster, "job")
    cluster.configure(routes=(), updated_at=cluster.now)
    misses(cluster, job)
    assert await minutes_until(cluster, "job missed") == 1


async def test_each_of_many_node_alerts_names_its_jobs(cluster):
    names = [f"w{it}" for it in range(5)]
    for name in names:
        cluster.do(PutNode(at=cluster.now, node=node(name)))
        pinned(cluster, f"on-{name}", name)
        goes_down(cluster, name, f"on-{name}")
    await cluster.report()
    texts = "".join(map(text, cluster.received["chat"]))
    assert [it for it in names if f"can run: on-{it}" in texts] == names


async def test_a_channel_without_the_node_alert_hears_of_each_job(cluster):
    jobs = [pinned(cluster, it, "n3", notify=Notify(channels=("team",))) for it in "ab"]
    await long_outage(cluster, "a", "b")
    for job, minutes in zip(jobs, (0, 9), strict=True):
        misses(cluster, job)
        assert await minutes_until(cluster, f"{job.name} missed", "team") == minutes


async def test_the_alert_of_one_node_does_not_stand_for_that_of_another(cluster):
    job = pinned(cluster, "job", "n2", notify=Notify(channels=("chat",)))
    await long_outage(cluster)
    cluster.configure(channels=())
    goes_down(cluster, "n2", "job")
    misses(cluster, job)
    assert await minutes_until(cluster, "job missed") == 0


async def test_a_job_on_every_node_is_covered_only_for_the_node_that_is_down(cluster):
    job = cluster.job(target=Target(every_node=True))
    misses(cluster, job, target="n3")
    await long_outage(cluster)
    misses(cluster, job, target="n2")
    assert await minutes_until(cluster, "job missed") == 1


async def test_a_covered_job_that_becomes_late_is_news(cluster):
    job = pinned(cluster, "job", "n3", expect_within_seconds=690 * 60)
    await long_outage(cluster, "job")
    misses(cluster, job)
    assert await minutes_until(cluster, "is late") == 31


async def test_a_node_alert_names_its_jobs_among_many_other_causes(cluster):
    pinned(cluster, "pinned", "n3")
    for name in "abcd":
        cluster.fails(cluster.job(name), "")
    goes_down(cluster, "n3", "pinned")
    assert await minutes_until(cluster, "can run: pinned") == 0


async def test_stored_rows_in_one_group_of_nodes_continue_with_only_what_they_held_back(cluster):
    heard, covered = pinned(cluster, "heard", "n3"), pinned(cluster, "covered", "n3")
    hidden = pinned(cluster, "hidden", "n2")
    misses(cluster, heard)
    await long_outage(cluster, "heard", "covered")
    misses(cluster, covered)
    await cluster.report()
    misses(cluster, hidden)
    rows = REPORTED.of(cluster.state)
    waiting = rows[f"chat/failure/{covered.id}"]
    problem = replace(waiting.problem, key=f"failure/{hidden.id}", job_id=hidden.id, name="hidden")
    rows[f"chat/{problem.key}"] = replace(waiting, problem=problem)
    for key, row in [*rows.items()]:
        rows[key] = replace(row, group="nodes", causes=row.causes[:1])
    [(_, message)] = await cluster.passes(100, step=5)
    assert message.startswith("hidden missed")
    assert "other problems" not in message


async def test_a_new_job_error_and_deadline_do_not_wait_for_the_growing_interval(cluster):
    first, second = cluster.job("a"), cluster.job("b", must_end_by="1m")
    cluster.fails(first)
    await cluster.passes(45)
    cluster.fails(first, environment={"REGION": "eu"})
    assert await minutes_until(cluster, "in 2 runs") == 1
    cluster.fails(second)
    assert await minutes_until(cluster, "deadline") == 9
    assert "b" in {it.name for it in cluster.received["chat"][-1].problems}
    cluster.fails(first, CORRUPT)
    assert await minutes_until(cluster, CORRUPT) == 9


async def test_a_new_error_is_sent_although_the_old_one_returns(cluster):
    job = cluster.job()
    for error in (REFUSED, CORRUPT, REFUSED):
        cluster.fails(job, error)
        await cluster.report()
    assert await minutes_until(cluster, CORRUPT) == 9


@pytest.mark.parametrize("is_flapping", [False, True])
async def test_an_error_that_changes_at_each_run_becomes_repetition(cluster, is_flapping):
    job, heard = cluster.job(), []
    for minute in range(0, 300, 2):
        cluster.fails(job, f"ERROR: no route to 10.0.{minute // 2}.1", trigger=Trigger.SCHEDULE)
        heard += await cluster.passes(1)
        if is_flapping:
            cluster.succeeds(job, trigger=Trigger.SCHEDULE)
        heard += await cluster.passes(1)
    assert len(heard) == 10
    assert sum(minute > 120 for minute, _ in heard) == 3

    for error in (*ERRORS, "ERROR: 连接失败：10.0.0.1", "ERROR: 数据损坏：表3"):
        cluster.fails(job, error)
        assert await minutes_until(cluster, error) < 10


async def test_an_automatic_pause_comes_with_its_failure_although_the_cause_is_known(cluster):
    cluster.fails(cluster.job("first"))
    await cluster.report()
    cluster.fails(cluster.job(pause_after_failures=1), trigger=Trigger.SCHEDULE)
    assert await cluster.report() == ["job failed (exit code 1), and is now paused"]
    assert await cluster.passes(30) == []


async def test_a_late_job_that_recovers_before_the_update_is_not_called_late(cluster):
    job = cluster.job(expect_within_seconds=1200)
    await cluster.passes(18)
    cluster.fails(job)
    await cluster.passes(5)
    cluster.succeeds(job)
    await cluster.passes(10)
    assert "was late" in cluster.last_text()
    assert "is late" not in cluster.last_text()


async def test_the_end_of_a_deleted_job_has_its_last_name(cluster):
    job = cluster.job("old")
    cluster.fails(job)
    await cluster.report()
    cluster.do(cluster.put_job(replace(job.spec, name="new"), job.id))
    cluster.do(DeleteJob(at=cluster.now, job_id=job.id))
    assert await cluster.report() == ["new was deleted"]


class Incidents:
    """Random failures, misses and outages, and what each channel has yet to read about them."""

    def __init__(self, cluster, seed):
        self.cluster, self.random = cluster, random.Random(seed)
        self.jobs, self.down = [], set()
        self.unheard, self.heard = {}, set()

    def add_job(self):
        channels = self.random.choice(((), (), ("team",), ("chat", "team")))
        node, name = self.random.choice(("n1", "n2", "n3")), f"job{len(self.jobs):03}"
        self.jobs.append(pinned(self.cluster, name, node, notify=Notify(channels=channels)))
        return self.jobs[-1]

    def owe(self, job, words):
        for channel in job.spec.notify.channels or ("chat",):
            if (channel, job.name, words) not in self.heard:
                self.unheard.setdefault((channel, job.name, words), self.cluster.now)

    def fail(self, job):
        """A message quotes one error of a job, so the next one waits until that was sent."""
        if not any(name == job.name for _, name, _ in self.unheard):
            error = self.random.choice(ERRORS[:3])
            self.cluster.fails(job, error, trigger=Trigger.SCHEDULE)
            self.owe(job, error)

    def miss(self, job):
        if not any(name == job.name for _, name, _ in self.unheard):
            reason = self.random.choice((Reason.NODE_DOWN, Reason.NODE_DOWN, Reason.NO_QUORUM))
            self.cluster.ends(job, "missed", reason)
            self.owe(job, "")

    def succeed(self, job):
        self.cluster.succeeds(job, trigger=Trigger.SCHEDULE)

    def toggle_node(self, job):
        [node] = job.spec.target.nodes
        self.down ^= {node}
        if node not in self.down:
            comes_back(self.cluster, node)
            return
        named = [it.name for it in self.jobs if it.spec.target == job.spec.target]
        goes_down(self.cluster, node, *named[:2])

    async def flood(self):
        for _ in range(11):
            self.cluster.fails(job := self.add_job(), "")
            self.owe(job, "")
            await self.check()

    async def check(self):
        await self.cluster.report()
        for channel in ("chat", "team"):
            for notification in self.cluster.received.pop(channel, ()):
                named = notification.outage.jobs if notification.outage else ()
                self.heard |= {(channel, it, "") for it in named}
                for it in notification.problems:
                    self.heard |= {(channel, it.name, ""), (channel, it.name, it.detail)}
        for key, since in self.unheard.items():
            assert self.cluster.now - since <= TEN_MINUTES, key
        self.unheard = {key: it for key, it in self.unheard.items() if key not in self.heard}

    async def play(self):
        for _ in range(6):
            self.add_job()
        actions = (self.fail, self.miss, self.succeed, self.toggle_node)
        for step in range(400):
            if step % 25 == 0:
                self.add_job()
            if step == 300:
                await self.flood()
            if self.random.random() < 0.4:
                [action] = self.random.choices(actions, (5, 3, 3, 1))
                action(self.random.choice(self.jobs))
            await self.check()
            is_calm = not self.unheard and self.random.random() < 0.1
            self.cluster.now += timedelta(minutes=45) if is_calm else timedelta(seconds=25)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(5))
async def test_no_job_or_error_is_unheard_for_more_than_ten_minutes(cluster, seed):
    await Incidents(cluster, seed).play()
