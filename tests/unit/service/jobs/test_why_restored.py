"""Asking why about ticks between a backup and the restore."""

from datetime import timedelta
from types import MappingProxyType

from croncord.state.restoring import RestoreParameters, Restoring
from tests.support.builders import at, node
from tests.support.state.why_cluster import WhyCluster, rules_of, text_of


class NoHistory:
    """A backup without ledger and outputs."""

    rows = MappingProxyType({})

    def row(self, run_id):
        return self.rows.get(run_id)

    def newest(self, *_):
        return []

    def holds(self, run_id, attempt):
        return (run_id, attempt) in self.rows


async def test_a_scheduled_time_in_the_gap_says_that_a_restore_passed_over_it():
    cluster = WhyCluster()
    cluster.add_job()
    cluster.run_until(at(30))
    backup_at, cluster.now = cluster.now, cluster.now + timedelta(minutes=5)
    beginning = RestoreParameters(
        at=cluster.now,
        backup_at=backup_at,
        cluster_id="new",
        session_key=b"s" * 32,
        nodes=(node("m1", joining=True, up=False),),
        rows_per_job=1000,
    )
    for rows in Restoring(cluster.state, beginning, NoHistory()).steps():
        cluster.run_history.put(rows)
    told = await cluster.why(at(120))
    assert told.reason == "restored"
    assert "the old cluster may have run it" in text_of(told)
    assert "restore" in rules_of(told)
