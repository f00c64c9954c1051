"""The notifications about conflicts and unfinished handovers."""

import pytest

from croncord.domain.notifications.model import Channel, Notify
from croncord.domain.notifications.text import link_to, payload, text
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.channels import PutChannel
from tests.support.builders import NOON
from tests.support.state.adoption_records import set_adoption
from tests.support.state.alert_cluster import AlertCluster

URL = "https://cron.example"
CONFLICT = {"has_conflict": True, "alert": "cron runs the entry again"}
NO_ALERT = {"has_conflict": False, "alert": ""}


def change(cluster, key="id-job", **fields):
    assert cluster.do(set_adoption(cluster.state, key, cluster.now, **fields)).refusal is None


def test_a_conflict_sends_one_alert_and_one_recovery_whatever_events_the_job_wants():
    cluster = AlertCluster()
    cluster.add_job(notify=Notify(on=("success",)))
    change(cluster, **CONFLICT)
    change(cluster, alert="cron runs the entry in another file")
    change(cluster, **NO_ALERT)
    assert [text(it) for it in cluster.notifications()] == [
        "CronCord: job is in conflict with cron or systemd on n1.\nCron runs the entry again.",
        "CronCord: job is no longer in conflict with cron or systemd on n1.\nThe job owns the entry.",
    ]
    body = payload("d1", cluster.notifications()[0], cluster_id="c1", url=URL)
    assert (body["event"], body["node"], body["run"]) == ("adoption_problem", "n1", None)
    assert (body["job"]["name"], body["link"]) == ("job", f"{URL}/jobs/id-job")


@pytest.mark.parametrize(
    ("end", "outcome"),
    [
        ({"phase": "released"}, "the entry is not adopted"),
        ({"phase": "failed", "problem": "disk full"}, "the adoption has not succeeded: disk full"),
        ({"phase": "adopted", "problem": "disk full"}, "the release has not succeeded: disk full"),
        ({"node": "gone"}, "the node was removed from the cluster"),
    ],
)
def test_the_recovery_of_an_unfinished_handover_says_how_it_ended(end, outcome):
    cluster = AlertCluster()
    cluster.add_job()
    change(cluster, phase="releasing", alert="the node is down")
    change(cluster, alert="", **end)
    assert cluster.headlines() == [
        "the handover of job on n1 has not finished",
        "the handover of job on n1 has ended",
    ]
    assert cluster.notifications()[1].detail.startswith(outcome)


def test_the_recovery_of_a_deleted_job_reaches_the_channel_that_got_the_alert():
    cluster = AlertCluster()
    channel = Channel(name="shop", kind="webhook", shown="", updated_at=NOON, updated_by="")
    cluster.do(PutChannel(at=NOON, channel=channel))
    job = cluster.add_job(notify=Notify(channels=("shop",)))
    change(cluster, **CONFLICT)
    cluster.do(DeleteJob(at=NOON, job_id=job.id))
    change(cluster, **NO_ALERT)
    assert [it.channel for it in cluster.state.deliveries.values()] == ["shop", "shop"]
    assert cluster.notifications()[1].detail == "the job was deleted"


def test_an_entry_without_a_job_alerts_the_default_channels():
    cluster = AlertCluster()
    change(cluster, "unknown", has_job=False, phase="releasing", alert="the node is down")
    assert cluster.headlines() == ["the handover of an entry on n1 has not finished"]
    assert link_to(URL, cluster.notifications()[0]) == f"{URL}/discover?node=n1"


def test_a_muted_job_sends_nothing():
    cluster = AlertCluster()
    cluster.add_job(notify=Notify(muted=True))
    change(cluster, **CONFLICT)
    assert cluster.notifications() == []
