"""The event `output` on real nodes, where the leader reads the logs at the time of sending."""

import pytest

from croncord.domain.notifications.text import CUT_MARK
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.servers.notification_sinks import http_sink, smtp_sink

pytestmark = pytest.mark.cluster

API = "/api/v1/notifications"


def test_each_node_sends_its_masked_output_with_a_link(tmp_path):
    with http_sink() as chat, smtp_sink() as mail, Fleet(tmp_path) as fleet:
        node = fleet["n1"]
        node.change("PUT", f"{API}/channels/chat", {"kind": "slack", "url": chat.url})
        node.change("PUT", f"{API}/channels/mail", {"kind": "email", "to": ["ops@example.com"]})
        smtp = {"host": "127.0.0.1", "port": mail.port, "security": "none", "sender": "c@x.example"}
        settings = {"channels": ["chat", "mail"], "smtp": smtp, "on": ["output"]}
        node.change("PUT", f"{API}/settings", settings)
        node.change("PUT", "/api/v1/secrets/KEY", {"value": "open-sesame-123"})
        job = {"name": "report", "script": 'echo "key $KEY"; seq 500', "secrets": ["KEY"]}
        node.post("/api/v1/jobs", job | {"target": {"every_node": True}})
        node.post("/api/v1/jobs/report/run")
        subjects = {f"CronCord: output of report on {it.name}" for it in fleet.nodes}
        wait_for(lambda: {it[2]["Subject"] for it in mail.mails} == subjects, what="three emails")
        for _, _, message in mail.mails:
            lines = message.get_content().splitlines()
            assert lines[-502:] == ["Output:", "key ***", *map(str, range(1, 501))]
            assert any(f"{it.url}/runs/" in message.get_content() for it in fleet.nodes)
        assert f"{CUT_MARK}476\n" in wait_for(chat.payloads)[0]["text"]

        node.post("/api/v1/jobs", {"name": "external", "script": "true"})
        ping = node.post("/api/v1/jobs/external/addresses", {"name": "host", "purpose": "report"})
        assert node.call("POST", ping["url"].removeprefix(node.url), b"line\n" * 50).status == 200
        (message,) = wait_for(lambda: [it for *_, it in mail.mails if "external" in it["Subject"]])
        assert message.get_content().splitlines()[-51:] == ["Output:", *["line"] * 50]
