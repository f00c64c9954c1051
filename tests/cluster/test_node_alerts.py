"""A killed node on a real cluster: one alert, the true reason for its job's runs, one recovery."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import tuned
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

SHORT_TIMES = {"features.notifications.alerts.node_outages.DOWN_SECONDS": 2.0}


def test_a_killed_leader_is_notified_and_named_as_the_cause(tmp_path):
    with Fleet(tmp_path).running(tuned(SHORT_TIMES)) as fleet, http_sink() as sink:
        victim, other, _ = fleet.leader_first()
        channel = {"kind": "webhook", "url": sink.url, "make_default": True}
        other.change("PUT", "/api/v1/notifications/channels/ops", channel)
        job = {"name": "pinned", "script": "true", "schedule": "* * * * * *"}
        other.post("/api/v1/jobs", job | {"target": {"nodes": [victim.name]}})
        victim.kill()

        def of_victim(event):
            found = {it["id"]: it for it in sink.payloads() if it["event"] == event}
            return [it for it in found.values() if victim.name in it["outage"]["nodes"]]

        (alert,) = wait_for(lambda: of_victim("node_down"), what="the alert")
        assert alert["outage"]["jobs"] == ["pinned"]
        cause = f"{victim.name}, the only node for this job, has been down since"
        assert other.get("/api/v1/jobs/pinned/why")["summary"].startswith(cause)

        def missed():
            runs = other.get("/api/v1/runs?job=pinned&state=missed&reason=node_down")["items"]
            return [it for it in runs if it["detail"].startswith(cause)]

        wait_for(missed, what="a missed run that names the node")
        victim.start()
        (recovery,) = wait_for(lambda: of_victim("node_up"), what="the recovery")
        assert recovery["outage"]["id"] == alert["outage"]["id"]
        assert of_victim("node_down") == [alert]
