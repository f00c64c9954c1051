"""Health checks that keep failing become open problems."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.cli.doctor.command import _not_repeated
from croncord.domain.auth.credentials import Grant
from croncord.domain.divergence import foreign_check
from croncord.domain.health import DROPPING_LOGS, HealthCheck
from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.features.notifications.alerts.active import ActiveAlerts, labels_of
from croncord.features.notifications.alerts.cluster_problems import store_changes
from croncord.features.notifications.problems.missing_events import QueueSpace, missing_ends
from croncord.features.notifications.problems.scope import EVERYTHING
from croncord.operations import ReadInput
from croncord.operations import problems as ops
from croncord.operations.check_table import CALM, LASTING
from croncord.protocol.vitals import NodeReport
from croncord.service import Caller
from croncord.service.cluster.consistency import ConsistencyService
from croncord.service.cluster.job_checks import JobChecksService
from croncord.service.problems import faults, lasting
from croncord.service.problems.lasting import GAP_SECONDS, LastingChecks
from croncord.service.problems.service import ProblemService
from croncord.state.cluster.nodes import DrainNode, RemoveNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.notifications.cluster_problems import CHECKED_SINCE
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.quiet.commands import MuteJob
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.backend.absent_nodes import abandon
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.builders import NOON, vitals
from tests.support.manual_clock import ManualClock

SHOP = Caller("user:sam", "viewer", "", grants=(Grant(role="operator", tags=("shop",)),))
ON_N2 = {"target": {"nodes": ["n2"]}}
OPENED, ENDED = "cluster_problem", "cluster_recovery"
FAULTY_REPORTS = {
    "consistency": {"checks": (foreign_check(["other"]),)},
    "disks": {"disk": 96},
    "clocks": {"offset_ms": 6000},
    "copies of the state": {"behind": 61.0},
    "mounts": {"faults": {"mounts": "waiting for /srv/private"}},
    "tasks": {"checks": (HealthCheck("tasks", "warning", "a task failed"),)},
    "logs": {"checks": (HealthCheck("logs", "bad", "logs of 1 run are missing"),)},
}


class Leader:
    """n1 leads. `ops` is the default channel, and `team` is for jobs that name it."""

    def __init__(self, backend):
        self.backend, self.clock, self.state = backend, backend.clock, backend.replica.state
        self.reports, self.received = {}, []
        for name in self.state.nodes:
            self.report(name)
        self.restart()

    def restart(self):
        self.checks = LastingChecks(self.backend.services)

    def report(self, name="n2", *, disk=10, offset_ms=0, behind=0.0, **fields):
        own = replace(vitals(name, NOON), disk_bytes=disk, disk_total_bytes=100, **fields)
        self.reports[name] = NodeReport(
            vitals=own, age_seconds=0, clock_offset_ms=offset_ms, behind_seconds=behind
        )
        self.backend.node_reports = [*self.reports.values()]

    def stop(self, name="n2"):
        self.state.nodes[name] = replace(self.state.nodes[name], up=False)
        self.reports[name] = replace(self.reports[name], age_seconds=60)
        self.backend.node_reports = [*self.reports.values()]

    async def do(self, command, **fields):
        return await self.backend.do(command(at=self.clock.now(), **fields))

    async def look(self):
        await store_changes(self.backend.services, self.checks, self.state.term)
        if pending := [*self.state.deliveries.values()]:
            self.received += [(it.channel, it.notice.kind) for it in pending]
            results = [DeliveryResult(delivery_id=it.id, at=self.clock.now()) for it in pending]
            await self.do(RecordDeliveries, term=self.state.term, results=tuple(results))

    async def watches(self, **duration):
        """Return the kinds of the open problems after that time."""
        await self.look()
        for _ in range(timedelta(**duration) // timedelta(seconds=GAP_SECONDS)):
            await self.clock.advance(GAP_SECONDS)
            await self.look()
        return [it.kind for it in await self.listed()]

    async def skips(self, **duration):
        """Like `watches`, with one step of the clock."""
        await self.look()
        self.clock.suspend(timedelta(**duration).total_seconds())
        return await self.watches()

    async def listed(self, caller=ADMIN):
        service = self.backend.services.get(ProblemService)
        return (await service.list(caller, ops.ProblemsQuery())).items

    async def acknowledge(self, key):
        given = ops.AcknowledgeProblems(body=ops.ProblemAcknowledgmentBody(key=key))
        await self.backend.services.get(ProblemService).acknowledge(ADMIN, given)

    async def doctor(self, check):
        services = self.backend.services
        jobs = (await services.get(JobChecksService).checks(ADMIN, ReadInput())).items
        shown = [*_not_repeated(services.cluster.health().checks, jobs), *jobs]
        return [(it.verdict, it.message) for it in shown if it.check == check]


@pytest.fixture
async def leader():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON))
        it = Leader(backend)
        for name in ("ops", "team"):
            channel = Channel(name=name, kind="webhook", shown="", updated_at=NOON, updated_by="")
            await it.do(PutChannel, channel=channel)
        await it.do(SetNotifySettings, settings=NotifySettings(channels=("ops",)))
        yield it
        await backend.close()


async def break_check(leader, check):
    match check:
        case "pause":
            await leader.do(PauseCluster, paused=True)
        case "nodes":
            await leader.do(DrainNode, name="n2", draining=True)
            leader.stop()
        case "ticks":
            await leader.backend.job("private", schedule="* * * * *")
            await leader.clock.advance(120)
        case "runs":
            await leader.backend.job("private", **ON_N2)
            leader.report(pressure="low on memory")
            await leader.backend.run("private")
            await leader.clock.advance(120)
        case "awaited nodes":
            await abandon(leader.backend, "n2")
        case "job targets":
            await leader.backend.job("dump", **ON_N2)
            await leader.do(RemoveNode, name="n2")
        case _:
            leader.report(**FAULTY_REPORTS[check])


@pytest.mark.parametrize("check", LASTING)
async def test_a_check_that_keeps_failing_is_one_problem_and_one_line(leader, check):
    rule = LASTING[check]
    await break_check(leader, check)
    before, seconds = await leader.doctor(check), rule.after.total_seconds()
    passes = leader.skips if rule.counts_gaps else leader.watches
    if seconds:
        assert await passes(seconds=seconds - GAP_SECONDS) == []
    assert await passes(seconds=GAP_SECONDS) == [rule.kind]
    assert leader.received == [("ops", OPENED)]
    assert len(before) == 1
    assert await leader.doctor(check) == before
    assert leader.backend.services.cluster.health().verdict != "ok"
    assert "private" not in str(await leader.listed()) + str([*leader.state.delivered.values()])


async def test_a_healthy_cluster_and_a_standing_problem_write_nothing(leader):
    leader.report(disk=90, offset_ms=900, behind=20.0)  # warnings
    for kinds in ([], ["disk"]):
        await leader.skips(days=1)
        index = leader.backend.replica.status().applied_index
        assert await leader.watches(minutes=16) == await leader.skips(days=30) == kinds
        assert leader.backend.replica.status().applied_index == index
        leader.report(disk=96)


@pytest.mark.parametrize("check", ["ticks", "runs", "clocks", "copies of the state"])
async def test_steps_of_the_clock_do_not_count_for_what_they_can_cause(leader, check):
    await break_check(leader, check)
    for _ in range(3):
        assert await leader.skips(days=1) == []


async def test_a_disk_that_hovers_at_its_limit_alerts_once_and_stays_acknowledged(leader):
    leader.report(disk=96)
    await leader.skips(days=2)
    await leader.acknowledge("disk/n2")
    for percent in (94, 97, 94, 99):
        leader.report(disk=percent)
        assert await leader.skips(hours=1) == ["disk"]
    [problem] = await leader.listed()
    assert (problem.detail, problem.acknowledged_by) == ("the disk of n2 is 99 % full", ADMIN.name)
    assert await leader.doctor("disks") == [("bad", "the disk of n2 is 99 % full")]
    leader.report(disk=50)
    assert await leader.watches(minutes=4) == ["disk"]
    assert await leader.doctor("disks") == [
        ("warning", "the disk of n2 is full or cannot be written (acknowledged)")
    ]
    assert leader.backend.services.cluster.health().title == "1 acknowledged problem"
    assert await leader.watches(minutes=1) == []
    assert leader.received == [("ops", OPENED), ("ops", ENDED)]
    assert leader.backend.services.cluster.health().title == "Healthy"


async def test_an_acknowledged_disk_does_not_hide_another(leader):
    leader.report("n2", disk=96)
    await leader.skips(hours=1)
    await leader.acknowledge("disk/n2")
    leader.report("n1", checks=(HealthCheck("disks", "warning", f"{DROPPING_LOGS}: no room"),))
    await leader.skips(hours=1)
    assert [it.key for it in await leader.listed() if not it.acknowledged_by] == ["disk/n1"]


async def test_a_problem_outlasts_a_restart_and_an_outage_of_its_node(leader):
    leader.report(disk=96)
    await leader.skips(hours=1)
    leader.restart()
    leader.backend.node_reports = []
    assert await leader.skips(hours=1) == ["disk"]
    leader.stop()
    assert await leader.skips(days=2) == ["nodes", "disk"]
    await leader.do(RemoveNode, name="n2")
    assert await leader.skips(seconds=CALM.total_seconds()) == []
    assert leader.received == [("ops", OPENED), ("ops", ENDED)]


async def test_a_node_that_is_down_is_the_only_problem(leader):
    await leader.backend.job("dump", **ON_N2)
    await leader.backend.run("dump")
    leader.report("n1", checks=(HealthCheck("logs", "bad", "no reachable node has a copy"),))
    leader.report("n2", offset_ms=9000, behind=100.0, disk=99)
    leader.stop()
    assert await leader.watches(minutes=20) == await leader.skips(days=2) == ["nodes"]
    assert await leader.doctor("runs")


async def test_a_full_disk_explains_what_follows_from_it(leader):
    await leader.backend.job("dump", **ON_N2)
    await leader.backend.run("dump")
    failed = HealthCheck("tasks", "warning", "a task failed")
    leader.report(disk=99, pressure="low on disk space", behind=100.0, checks=(failed,))
    assert await leader.watches(minutes=20) == ["disk"]


async def test_a_diverged_member_stays_a_problem_while_it_cannot_be_compared(leader, monkeypatch):
    async def compare(_service):
        return [HealthCheck("consistency", verdict, "n2 has a different state digest")]

    monkeypatch.setattr(ConsistencyService, "checks", compare)
    for verdict, kinds in (("bad", ["consistency"]), ("warning", ["consistency"]), ("ok", [])):
        assert await leader.watches(minutes=7) == kinds, verdict


async def test_only_a_pause_without_an_end_is_a_problem(leader):
    end = NOON + timedelta(days=30)
    await leader.do(PauseCluster, paused=True, until=end)
    assert await leader.skips(days=3) == []
    await leader.do(PauseCluster, paused=True)
    assert await leader.skips(days=3) == ["cluster_pause"]
    await leader.do(PauseCluster, paused=True, until=end)
    assert await leader.watches() == []


async def test_a_job_without_a_node_is_a_problem_of_that_job(leader):
    await leader.backend.job("ours", tags=["shop"], notify={"channels": ["team"]}, **ON_N2)
    await leader.backend.job("theirs", **ON_N2)
    await leader.backend.job("paused", paused=True, **ON_N2)
    await leader.backend.job("setup", target={"labels": {"role": "web"}, "on_join": True})
    await leader.do(RemoveNode, name="n2")
    await leader.skips(hours=1)
    assert [it.name for it in await leader.listed()] == ["ours", "theirs"]
    [ours] = await leader.listed(SHOP)
    assert ours.detail == "n2 is not in the cluster"
    assert "theirs" not in repr(leader.backend.services.cluster.health(SHOP))
    sent = {(it.channel, it.notice.job) for it in leader.state.delivered.values()}
    assert sent == {("team", "ours"), ("ops", "theirs")}
    space = QueueSpace(leader.state)
    assert not [*missing_ends(leader.state, (), space, leader.clock.now(), scope=EVERYTHING)]
    active = ActiveAlerts(leader.backend.services.state_client.problems)
    [alert] = active.of_job(leader.state, leader.state.jobs[ours.job_id], NOON)
    assert {("job_name", "ours"), ("problem", ours.key)} < labels_of(
        leader.state, alert.notification
    )
    assert active.of_cluster(leader.state, NOON) == []
    await leader.do(DeleteJob, job_id=ours.job_id)
    assert await leader.watches() == ["no_node"]
    assert leader.received[2:] == [("team", ENDED)]


@pytest.mark.parametrize("autonomous", [False, True])
async def test_a_monthly_job_whose_only_node_was_removed_is_a_problem(leader, autonomous):
    await leader.backend.job("invoices", schedule="0 3 1 * *", autonomous=autonomous, **ON_N2)
    await leader.do(RemoveNode, name="n2")
    assert await leader.watches(minutes=15) == ["no_node"]
    assert leader.received == [("ops", OPENED)]


async def test_awaited_nodes_share_one_alert_that_ends_with_the_last(leader):
    for name in ("n2", "n3"):
        await abandon(leader.backend, name)
    await leader.look()
    await leader.do(RemoveNode, name="n2")
    await leader.look()
    assert [it.name for it in await leader.listed()] == ["node n3"]
    await leader.do(RemoveNode, name="n3")
    assert await leader.watches() == []
    assert leader.received == [("ops", OPENED), ("ops", ENDED)]


async def test_a_muted_job_without_a_node_is_listed_and_alerts_after_the_mute(leader):
    job = await leader.backend.job("dump", target={"nodes": ["gone"]})
    await leader.do(MuteJob, job_id=job.id, muted=True)
    assert await leader.skips(hours=1) == ["no_node"]
    assert leader.received == []
    await leader.do(MuteJob, job_id=job.id, muted=False)
    await leader.look()
    assert leader.received == [("ops", OPENED)]


async def test_a_job_that_had_no_node_before_the_upgrade_is_listed_without_an_alert(leader):
    old = await leader.backend.job("old", target={"nodes": ["gone"]})
    CHECKED_SINCE.of(leader.state)[""] = leader.clock.now()
    await leader.clock.advance(1)
    await leader.backend.job("new", target={"nodes": ["gone"]}, notify={"channels": ["team"]})
    assert await leader.skips(hours=1) == ["no_node"] * 2
    assert (await leader.listed())[1].notification == "Not notified: it began before the upgrade"
    await leader.do(DeleteJob, job_id=old.id)
    await leader.look()
    assert leader.received == [("team", OPENED)]


async def test_old_jobs_beyond_the_limit_send_no_alert_either(leader, monkeypatch):
    monkeypatch.setattr(faults, "JOBS_MAX", 1)
    first, *_ = [await leader.backend.job(it, target={"nodes": ["gone"]}) for it in "abc"]
    CHECKED_SINCE.of(leader.state)[""] = leader.clock.now()
    assert await leader.skips(hours=1) == ["no_node"] * 2
    await leader.do(DeleteJob, job_id=first.id)
    assert await leader.skips(hours=1) == ["no_node"] * 2
    assert leader.received == []


async def test_a_missed_run_already_says_that_its_job_has_no_node(leader):
    await leader.backend.job("dump", target={"nodes": ["gone"]})
    run = await leader.backend.run("dump")
    missed = Conclusion(run_id=run.id, attempt=1, state="missed", reason="no_target")
    await leader.do(ConcludeRuns, term=leader.state.term, conclusions=(missed,))
    assert await leader.skips(days=1) == ["failure"]


async def test_a_job_for_workers_that_have_scaled_in_is_no_problem(leader):
    leader.state.nodes["n2"] = replace(
        leader.state.nodes["n2"], role="worker", ephemeral_seconds=9, disk="d2"
    )
    await leader.backend.job("batch", target={"labels": {"disk": "n2"}})
    leader.stop()
    await leader.do(RemoveNode, name="n2", deregisters=True)
    assert await leader.skips(days=1) == []
    await leader.backend.job("dump", target={"labels": {"role": "db"}})
    assert await leader.skips(days=1) == ["no_node"]


async def test_many_jobs_without_a_node_are_read_once_and_share_a_problem(leader, monkeypatch):
    scans, scan = [], lasting.jobs_without_node
    monkeypatch.setattr(lasting, "jobs_without_node", lambda it: scans.append(it) or scan(it))
    monkeypatch.setattr(faults, "JOBS_MAX", 2)
    for name in "abcd":
        await leader.backend.job(name, target={"nodes": ["gone"]})
    await leader.watches(minutes=20)
    assert [it.name for it in await leader.listed()] == ["a", "b", "the cluster"]
    assert await leader.listed(SHOP) == []
    assert len(scans) == 1


async def test_no_check_passes_while_it_has_an_open_problem(leader):
    leader.state.delays["cluster"] = Delays(minutes=(), alerted_at=NOON)
    leader.state.nodes["n2"] = replace(leader.state.nodes["n2"], up=False)  # it reports again
    assert await leader.watches() == ["nodes", "delay"]
    health = leader.backend.services.cluster.health()
    assert (health.verdict, health.title) == ("warning", "2 problems need attention")
    assert [it for it, _ in await leader.doctor("nodes") + await leader.doctor("delay")] == [
        "warning"
    ] * 2
