"""A run with nothing to do repairs nothing."""

from datetime import timedelta
from itertools import permutations

import pytest

from croncord.domain.model import ExitCodes, ForEach, Target
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.state.alert_cluster import AlertCluster

WORK, FAILURE, NOTHING = 0, 1, 99


class Cluster(AlertCluster):
    def job(self, schedule="@manual", **fields):
        self.add_job("job", schedule, exit_codes=ExitCodes(nothing=(NOTHING,)), **fields)

    @property
    def current(self):
        return self.state.jobs["id-job"]

    @property
    def failures(self):
        return self.state.failures.of_job("id-job")

    @property
    def succeeded_at(self):
        return self.state.result_of("id-job").succeeded_at

    def begin(self):
        self.now += timedelta(minutes=1)
        self.trigger(self.current)
        self.decide()
        self.claim_all()
        return self.open_runs()

    def exit(self, run, code):
        self.finish(run, RunState.FAILED if code else RunState.SUCCEEDED, exit_code=code)

    def runs(self, *codes):
        for code in codes:
            (run,) = self.begin()
            self.exit(run, code)

    def shares(self, **codes):
        """Run once on all nodes or for all items, which end in this order."""
        runs = {it.item or it.target: it for it in self.begin()}
        for share, code in codes.items():
            self.exit(runs[share], code)

    def lose(self):
        (run,) = self.begin()
        loss = Conclusion(
            run_id=run.id, attempt=run.attempt, state=RunState.LOST, reason=Reason.NODE_DOWN
        )
        self.do(ConcludeRuns(at=self.now, term=self.term, conclusions=(loss,)))
        return run


def test_failure_stays_open_until_a_run_does_work():
    cluster = Cluster()
    cluster.job()
    cluster.runs(WORK)
    worked_at = cluster.now
    cluster.runs(FAILURE, NOTHING, NOTHING)
    assert (len(cluster.failures), cluster.current.failures) == (1, 1)
    assert (cluster.kinds(), cluster.succeeded_at) == (["failure"], worked_at)
    cluster.runs(WORK)
    assert (cluster.failures, cluster.current.failures) == ([], 0)
    assert (cluster.kinds(), cluster.succeeded_at) == (["failure", "recovery"], cluster.now)


def test_level_7_counts_it_as_a_success():
    cluster = Cluster()
    cluster.state.level = 7
    cluster.job()
    cluster.runs(FAILURE, NOTHING)
    assert (cluster.failures, cluster.current.failures) == ([], 0)
    assert (cluster.kinds(), cluster.succeeded_at) == (["failure", "recovery"], cluster.now)


def test_missed_run_stays_open():
    cluster = Cluster()
    cluster.job()
    cluster.record(cluster.current, "missed", Reason.NO_TARGET)
    cluster.runs(NOTHING)
    assert (len(cluster.failures), cluster.kinds()) == (1, ["missed"])


def test_failures_between_idle_runs_reach_their_thresholds():
    cluster = Cluster()
    cluster.job(pause_after_failures=3, notify=Notify(after_failures=2))
    cluster.runs(FAILURE, NOTHING, FAILURE, NOTHING)
    assert (cluster.kinds(), cluster.current.is_auto_paused) == (["failure"], False)
    cluster.runs(FAILURE)
    assert cluster.current.is_auto_paused


def test_success_notification_names_the_open_failure():
    cluster = Cluster(on=("failure", "success"))
    cluster.job()
    cluster.runs(FAILURE, NOTHING)
    assert cluster.headlines()[-1] == "job had nothing to do, but still has 1 open failure"
    assert cluster.notifications()[-1].leaves_alert_open


def test_slow_success_counts_although_a_later_run_found_its_lock_held():
    cluster = Cluster()
    cluster.job(overlap="allow")
    (slow,) = cluster.begin()
    (later,) = (it for it in cluster.begin() if it.id != slow.id)
    cluster.exit(later, NOTHING)
    assert cluster.succeeded_at is None
    cluster.exit(slow, WORK)
    assert cluster.succeeded_at == cluster.now


def test_late_result_ends_the_alert_about_its_own_loss_without_a_repair():
    cluster = Cluster()
    cluster.job()
    cluster.exit(cluster.lose(), NOTHING)
    assert cluster.failures == []
    assert cluster.headlines()[1:] == ["job had nothing to do, and no longer has an open alert"]


@pytest.mark.parametrize("order", [(0,), (0, 1), (1, 0)])
def test_late_results_leave_the_failure_before_their_loss(order):
    cluster = Cluster()
    cluster.job()
    cluster.runs(FAILURE)
    lost = [cluster.lose() for _ in order]
    for index in order:
        cluster.exit(lost[index], NOTHING)
    assert len(cluster.failures) == 1
    assert "recovery" not in cluster.kinds()


@pytest.mark.parametrize("order", list(permutations(("n1", "n2", "n3"))))
def test_idle_node_keeps_its_failure_but_does_not_hide_the_work_of_others(order):
    cluster = Cluster()
    cluster.job(target=Target(every_node=True))
    cluster.shares(n1=FAILURE, n2=NOTHING, n3=NOTHING)
    cluster.shares(**dict.fromkeys(order, NOTHING))
    assert (cluster.current.failures, cluster.succeeded_at) == (1, None)
    cluster.shares(**{it: WORK if it == "n2" else NOTHING for it in order})
    assert (cluster.current.failures, cluster.succeeded_at) == (0, cluster.now)
    assert [it.work.node for it in cluster.failures] == ["n1"]
    assert cluster.kinds() == ["failure"]


def test_idle_item_keeps_its_failure_in_a_successful_group():
    cluster = Cluster()
    cluster.job(for_each=ForEach(items=("eu", "us")))
    cluster.shares(eu=FAILURE, us=WORK)
    cluster.shares(eu=NOTHING, us=WORK)
    cluster.shares(eu=NOTHING, us=NOTHING)
    assert ([it.work.item for it in cluster.failures], cluster.kinds()) == (["eu"], ["failure"])
    cluster.job(for_each=ForEach(items=("us",)))
    cluster.shares(us=WORK)
    assert (cluster.failures, cluster.kinds()) == ([], ["failure", "recovery"])


def test_it_meets_only_its_own_deadline():
    cluster = Cluster()
    cluster.job(must_end_by="10m")
    cluster.runs(NOTHING)
    cluster.wait(15)
    assert cluster.kinds() == []
    cluster.runs(FAILURE, NOTHING)
    cluster.wait(15)
    cluster.runs(NOTHING)
    assert cluster.kinds() == ["failure", "too_long"]
    assert cluster.state.watches["id-job"].missed_deadline is not None


def test_it_does_not_end_the_missed_deadline_of_a_killed_run():
    cluster = Cluster()
    cluster.job(must_end_by="10m")
    cluster.record(cluster.current, "killed", Reason.REQUESTED)
    cluster.wait(15)
    cluster.runs(NOTHING)
    assert cluster.kinds() == ["too_long"]
    cluster.runs(WORK)
    assert cluster.kinds() == ["too_long", "recovery"]
