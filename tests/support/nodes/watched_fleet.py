"""Real nodes whose clock moves in steps, with all that can tell a user about a problem."""

import contextlib
import json
import math
import os
import re
import time
from datetime import datetime, timedelta
from functools import partial
from http.client import HTTPConnection

from tests.support.nodes.fake_clocks import SleepyMachine
from tests.support.nodes.fleet import HANG_SECONDS, TOKEN, Fleet, free_ports, run_cli, wait_for
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.servers.alertmanager import PASSWORD_IN_URL, alertmanager
from tests.support.servers.notification_sinks import http_sink
from tests.support.web.problem_list import heading

EAGER = {
    "features.notifications.problems.reporter.CHECK_SECONDS": 0.2,
    "features.notifications.alerts.cluster_problems.CHECK_SECONDS": 0.2,
    "features.notifications.channels.alertmanager.RESEND_SECONDS": 0.2,
}


class WatchedFleet(Fleet):
    """Its default channels are `chat`, `pager`, `program` and a real Alertmanager."""

    def __init__(self, directory, start, count=1, *arguments, release=None):
        super().__init__(directory, count, *arguments)
        self._machine, self._servers = SleepyMachine(directory), contextlib.ExitStack()
        self.running(tuned(STEADY | EAGER))
        for node in self.nodes:
            node.release = release
        self.move_to(start)

    def start_cluster(self):
        self.chat, self.pager, self.program = (
            self._servers.enter_context(http_sink()) for _ in range(3)
        )
        self.pager.body = b'{"status": "success"}'
        (port,) = free_ports(1)
        self.firing = self._servers.enter_context(alertmanager(self.directory, port))
        relay = self._servers.enter_context(http_sink())
        relay.answer = partial(self._relay, port)
        super().start_cluster()
        channels = {
            "chat": {"kind": "slack", "url": self.chat.url},
            "pager": {"kind": "pagerduty", "url": self.pager.url, "key": "k" * 32},
            "program": {"kind": "webhook", "url": self.program.url},
            "am": {
                "kind": "alertmanager",
                "url": f"http://ada:{PASSWORD_IN_URL}@127.0.0.1:{relay.server.server_port}",
            },
        }
        for name, channel in channels.items():
            self.api.change("PUT", f"/api/v1/notifications/channels/{name}", channel)
        self.api.change("PUT", "/api/v1/notifications/settings", {"channels": [*channels]})

    def _relay(self, port, path, headers, body):
        """Pass alerts on in real time, because the shifted clock does not apply to Alertmanager."""
        alerts = json.loads(body)
        for alert in alerts:
            for field in alert.keys() & {"startsAt", "endsAt"}:
                real = datetime.fromisoformat(alert[field]) - timedelta(seconds=self._offset)
                alert[field] = real.isoformat()
        kept = {name: headers[name] for name in ("Authorization", "Content-Type")}
        with contextlib.closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("POST", path, json.dumps(alerts), kept)
            answer = connection.getresponse()
            return answer.status, {}, answer.read()

    def start_nodes(self):
        for node in self.nodes:
            if not node.is_alive:
                self.start(node)

    def start(self, node):
        node.start(environment=os.environ | self._machine.environment)

    def close(self):
        with self._servers:
            super().close()

    @property
    def api(self):
        return self.alive()[0]

    def move_to(self, instant):
        """Let the machines sleep until a time in UTC, such as `2031-03-03 12:00`."""
        self._offset = math.ceil(datetime.fromisoformat(f"{instant}Z").timestamp() - time.time())
        self._machine.sleep(self._offset)

    def croncord(self, *words, status=0):
        """Return all that a command prints."""
        done = run_cli(*words, env=self._environment())
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def _environment(self):
        return os.environ | {"CRONCORD_URL": self.api.url, "CRONCORD_TOKEN": TOKEN}

    def _json(self, *words):
        return json.loads(run_cli(*words, "--json", env=self._environment()).stdout)

    def run(self, job, **environment):
        run = self.api.post(f"/api/v1/jobs/{job}/run", {"environment": environment})
        return self.wait_run(run["id"], node=self.api)

    def scheduled_run(self, job, instant):
        """Move to a scheduled time of a job, and return its run."""
        self.move_to(instant)

        def find():
            runs = self.api.get(f"/api/v1/runs?job={job}")["items"]
            return next((it for it in runs if it["nominal_time"].startswith(due)), None)

        due = str(instant).replace(" ", "T")
        return self.wait_run(wait_for(find, what=f"the run of {instant}")["id"], node=self.api)

    def headlines(self, sink):
        return [it["text"].partition("\n")[0] for it in sink.payloads()]

    def incidents(self):
        """Return the number of the pager's open incidents."""
        last = {it["dedup_key"]: it["event_action"] for it in self.pager.payloads()}
        return sum(it == "trigger" for it in last.values())

    def views(self):
        """Return what each way of asking says is wrong."""
        listed = self._json("problem", "list")
        checks = self._json("doctor")
        metrics = self.api.call("GET", "/metrics").body.decode()
        counts = re.findall(r"^croncord_problems\{.*\} (\d+)", metrics, re.MULTILINE)
        overview = self.api.call("GET", "/").body.decode()
        return {
            "problem list": sorted(it["kind"] for it in listed),
            "doctor is content": all(
                it["verdict"] == "ok" or it["check"] == "spare" for it in checks
            ),
            "croncord_problems": sum(map(int, counts)),
            "croncord_healthy": "\ncroncord_healthy 1" in metrics,
            "the overview is healthy": heading(overview) in ("No problems", "No jobs yet"),
            "Alertmanager": len(self.firing(lambda it: it["fingerprint"])),
            "incidents": self.incidents(),
        }

    def expect(self, *kinds, alerts=None):
        """Wait until all views agree on these problems. `alerts`: how many of them have alerted."""
        alerts = len(kinds) if alerts is None else alerts
        expected = {
            "problem list": sorted(kinds),
            "doctor is content": not kinds,
            "croncord_problems": len(kinds),
            "croncord_healthy": not kinds,
            "the overview is healthy": not kinds,
            "Alertmanager": alerts,
            "incidents": alerts,
        }
        with contextlib.suppress(AssertionError):  # the next line says what differs
            wait_for(lambda: self.views() == expected, HANG_SECONDS / 2)
            return
        assert (found := self.views()) == expected, f"{found}\nis not\n{expected}"
