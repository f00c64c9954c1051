"""What a mail server and a chat get after a worker has run a job without the cluster."""

import pytest

from tests.cluster.test_autonomous_jobs import add_worker
from tests.cluster.test_notifications import API, put
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.servers.notification_sinks import smtp_sink
from tests.support.servers.service_mocks import service

pytestmark = [pytest.mark.cluster, pytest.mark.full]

DEGRADED, HOT = "md0 is degraded", "temperature is 41 C"


def test_both_outputs_of_a_cut_off_worker_arrive(tmp_path):
    news, starts = tmp_path / "news", tmp_path / "starts"
    starts.touch()
    script = f"echo >>{starts}\nif [ -f {news} ]; then cat {news}; rm {news}; fi\n"
    job = {"name": "check-raid", "schedule": "@every 1s", "script": script, "autonomous": True}
    job |= {"target": {"nodes": ["w1"]}, "notify": {"on": ["output"], "channels": ["mail", "chat"]}}
    with GrowingFleet(tmp_path) as fleet, smtp_sink() as mail, service("slack") as chat:
        member = fleet["n1"]
        add_worker(member)
        put(member, f"{API}/channels/chat", {"kind": "slack", "url": chat.url})
        put(member, f"{API}/channels/mail", {"kind": "email", "to": ["ops@example.com"]})
        smtp = {"host": "127.0.0.1", "port": mail.port, "security": "none", "sender": "a@x.example"}
        put(member, f"{API}/settings", {"smtp": smtp})
        member.post("/api/v1/jobs", job)
        wait_for(lambda: len(starts.read_text()) >= 3, what="the first runs")

        member.kill()
        # The first is longer than the excerpt in its run record.
        for output in (f"{DEGRADED}\n" + "a disk is fine\n" * 12, f"{HOT}\n"):
            (tmp_path / "draft").write_text(output)
            (tmp_path / "draft").rename(news)
            wait_for(lambda: not news.exists(), what="a run to print it")
        enough = len(starts.read_text()) + 7
        wait_for(lambda: len(starts.read_text()) >= enough, what="their reports to be late")
        member.start()

        wait_for(lambda: mail.mails and chat.shown, what="the messages")
        for text in (mail.mails[0][2].get_content(), chat.shown[0]):
            assert "2 runs that were reported late printed output" in text
            assert text.index(DEGRADED) < text.index(HOT)
