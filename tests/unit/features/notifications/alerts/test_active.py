"""Alertmanager's job alerts follow the list of open problems."""

from datetime import timedelta

import pytest

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.features.notifications.alerts import active
from croncord.service.problems.listing import ProblemList
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from tests.support.backend.planner import planner_backend
from tests.support.state.alert_cluster import AlertCluster

FAILED, LATE = "CronCordJobFailed", "CronCordJobLate"
OTHER_WORK = {"environment": {"CUSTOMER": "one"}}


class Cluster(AlertCluster):
    def __init__(self, schedule="@yearly", **fields):
        super().__init__()
        self.job_id = self.add_job("job", schedule, **fields).id
        self.source = active.ActiveAlerts(ProblemList())

    def ends(self, state, reason=None, **fields):
        self.now += timedelta(seconds=1)
        return self.record(self.state.jobs[self.job_id], state, reason, **fields)

    def acknowledge(self, run):
        command = AcknowledgeFailure(at=self.now, by="user:ada", job_id=self.job_id, run_id=run.id)
        assert self.do(command).refusal is None

    def alerts(self):
        if self.job_id not in self.source.refresh(self.state, self.now):
            return {}
        found = self.source.of_job(self.state, self.state.jobs[self.job_id], self.now)
        return {
            dict(active.labels_of(self.state, it.notification))["alertname"]: it for it in found
        }

    def names(self):
        """Return the alerts that a node fires right after its start."""
        return sorted(name for name, it in self.alerts().items() if it.may_start)


@pytest.mark.parametrize(
    ("states", "names"),
    [
        (["failed"], [FAILED]),
        (["timed_out"], [FAILED]),
        (["lost"], [FAILED]),
        (["missed"], [LATE]),
        (["failed", "missed"], [FAILED, LATE]),
        (["missed", "failed"], [FAILED]),
        (["failed", "killed"], [FAILED]),
        (["killed"], []),
    ],
)
def test_alerts_have_their_released_names_until_a_success(states, names):
    cluster = Cluster()
    for state in states:
        cluster.ends(state)
    assert cluster.names() == names
    cluster.ends("succeeded")
    assert cluster.alerts() == {}


def test_a_step_that_a_pause_has_skipped_fires_until_a_success():
    cluster = Cluster()
    cluster.ends("skipped", Reason.PAUSED, trigger=Trigger.AFTER)
    assert (cluster.kinds(), cluster.names()) == (["missed"], [LATE])
    cluster.ends("succeeded")
    assert cluster.alerts() == {}


@pytest.mark.parametrize(("first", "second"), [("failed", "missed"), ("missed", "failed")])
def test_the_failure_that_stays_open_names_the_alert(first, second):
    cluster = Cluster()
    cluster.ends(first)
    cluster.ends(second, **OTHER_WORK)
    cluster.ends("succeeded", **OTHER_WORK)
    assert cluster.names() == [FAILED if first == "failed" else LATE]


def test_events_that_are_turned_off_fire_nothing():
    cluster = Cluster(notify=Notify(on=("missed",)))
    cluster.ends("failed")
    assert cluster.alerts() == {}
    cluster.ends("missed")
    assert cluster.names() == [LATE]


def test_after_failures_counts_the_same_work_and_no_missed_run_completes_it_early():
    cluster = Cluster(notify=Notify(after_failures=3))
    for _ in range(2):
        cluster.ends("failed")
        cluster.ends("succeeded", **OTHER_WORK)
        assert cluster.alerts() == {}
    cluster.ends("failed")
    assert cluster.names() == [FAILED]
    cluster.ends("succeeded")
    cluster.ends("failed")
    cluster.ends("missed")
    assert cluster.names() == [LATE]


@pytest.mark.parametrize(("state", "name"), [("failed", FAILED), ("missed", LATE)])
def test_an_acknowledged_failure_fires_without_a_gap(state, name):
    cluster = Cluster()
    cluster.acknowledge(cluster.ends(state))
    assert cluster.names() == [name]
    cluster.now += timedelta(days=2)
    assert cluster.names() == [name]


@pytest.mark.parametrize("state", ["failed", "missed"])
def test_the_alert_of_given_up_work_ends_with_its_problem(state):
    cluster = Cluster(schedule="@manual")
    cluster.acknowledge(cluster.ends(state))
    assert cluster.names()
    cluster.now += timedelta(days=2)
    assert cluster.alerts() == {}


def test_a_success_of_other_work_leaves_an_acknowledged_alert_firing():
    cluster = Cluster()
    cluster.acknowledge(cluster.ends("failed"))
    cluster.ends("succeeded", **OTHER_WORK)
    assert cluster.names() == [FAILED]


def test_an_acknowledged_failure_that_has_never_fired_starts_no_alert():
    cluster = Cluster()
    run = cluster.ends("failed")
    del cluster.state.watches[cluster.job_id]  # as if a threshold had held it back
    assert cluster.names() == [FAILED]
    cluster.acknowledge(run)
    assert (cluster.names(), [*cluster.alerts()]) == ([], [FAILED])


def test_a_deadline_that_a_failure_explains_joins_its_alert():
    cluster = Cluster(must_end_by="10m")
    cluster.ends("failed", trigger=Trigger.SCHEDULE)
    cluster.wait(12)
    assert cluster.names() == [FAILED]
    assert [it.kind for it in cluster.alerts()[FAILED].problems] == ["failure", "deadline"]


def test_an_unchanged_job_is_not_examined_again(monkeypatch):
    cluster = Cluster()
    cluster.ends("failed")
    assert cluster.names() == [FAILED]
    monkeypatch.delattr(active, "still_failing")
    assert cluster.names() == [FAILED]


@pytest.mark.parametrize(("max_failures", "count"), [(0, 1), (1, 0)])
async def test_a_rollout_fires_only_if_it_does_not_tolerate_its_failures(max_failures, count):
    async with planner_backend() as backend:
        rollout = {"max_failures": max_failures}
        await backend.job("load", for_each={"items": ["a", "b"]}, rollout=rollout)
        await backend.start("load")
        for run in backend.running():
            await backend.finish(
                run.id, "failed" if run.item == "a" else "succeeded", node=run.node
            )
        state, source = backend.replica.state, active.ActiveAlerts(ProblemList())
        assert len(state.failures) == 1
        assert len([*source.of_job(state, state.job_named("load"), backend.clock.now())]) == count
